/** A legacy volume plugin that keeps its volumes in directories, records its calls, and misbehaves on request. */
import { once } from "node:events";
import { existsSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { createServer, type IncomingMessage, type Server, type ServerResponse } from "node:http";
import { dirname, join } from "node:path";
import { text } from "node:stream/consumers";

export interface PluginCall {
  /** "Mount", "Activate", … */
  readonly verb: string;
  readonly Name: string;
  readonly ID?: string;
  readonly Opts?: Record<string, string>;
}

/** Runs before a call takes effect. A result is sent instead of the usual answer; "reset" drops the connection. */
type Interceptor = (call: PluginCall) => Promise<object | "reset" | undefined> | object | "reset" | undefined;

export class MockVolumePlugin implements AsyncDisposable {
  /** In the order of their arrival. */
  readonly calls: PluginCall[] = [];
  /** Volume names by mount ID. */
  readonly mounts = new Map<string, string>();
  readonly dir: string;
  implements = ["VolumeDriver"];
  intercept: Interceptor = () => undefined;
  #server: Server | undefined;

  /** Plugins with the same directory share their volumes. */
  constructor(dir: string) {
    this.dir = dir;
    mkdirSync(dir, { recursive: true });
  }

  pathOf(name: string): string {
    return join(this.dir, encodeURIComponent(name));
  }

  count(verb: string): number {
    return this.calls.filter((call) => call.verb === verb).length;
  }

  #answer({ verb, Name, ID = "" }: PluginCall): object {
    if (verb === "Activate") return { Implements: this.implements };
    if (verb === "Capabilities") return { Capabilities: { Scope: "global" } };
    if (verb === "List") return { Volumes: readdirSync(this.dir).map((one) => ({ Name: decodeURIComponent(one) })) };
    const path = this.pathOf(Name);
    if (verb === "Create") mkdirSync(path, { recursive: true });
    if (!existsSync(path)) return { Err: `no volume ${Name}` };
    if (verb === "Remove") rmSync(path, { recursive: true });
    if (verb === "Mount") this.mounts.set(ID, Name);
    if (verb === "Unmount" && !this.mounts.delete(ID)) return { Err: `unknown mount ${ID}` };
    return { Mountpoint: path, Volume: { Name, Status: { backend: "mock" } } };
  }

  readonly handle = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const body = await text(request).catch(() => "{}");
    const call: PluginCall = { ...JSON.parse(body), verb: request.url?.split(".").at(-1) };
    this.calls.push(call);
    const answer = (await this.intercept(call)) ?? this.#answer(call);
    if (answer === "reset") request.socket.destroy();
    else response.writeHead("Err" in answer ? 500 : 200).end(JSON.stringify(answer));
  };

  async listen(socket: string): Promise<this> {
    mkdirSync(dirname(socket), { recursive: true });
    this.#server = createServer(this.handle).listen(socket);
    await once(this.#server, "listening");
    return this;
  }

  /** Also removes its socket. */
  async [Symbol.asyncDispose](): Promise<void> {
    const server = this.#server;
    this.#server = undefined;
    server?.closeAllConnections();
    await server?.[Symbol.asyncDispose]();
  }
}
