/** An engine for browser tests of the console's own logic. A test sets its documents and tables while a page is open. */
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { notFound, SkeinError } from "../../src/base/errors.ts";

/** Returns a document, or a `Set` of lines for a stream that stays open. It may throw a `SkeinError`. */
type Handler = (query: URLSearchParams, body: unknown, node: string | undefined) => unknown;

export class MockEngine implements AsyncDisposable {
  readonly #dir = mkdtempSync(join(tmpdir(), "skein-mock-"));
  readonly socket = join(this.#dir, "engine.sock");
  /** By "METHOD /path". A request through a node's tunnel has the same handler, which gets the node's ID. */
  readonly routes = new Map<string, Handler>();
  /** The connection of each exec that was started, and what was typed into it. */
  readonly shells: { readonly connection: Duplex; input: string }[] = [];
  readonly #tables = new Map<string, readonly object[]>();
  readonly #watchers = new Map<ServerResponse, string>();
  readonly #tunnels = new WeakMap<Duplex, string | undefined>();
  readonly #server = createServer((request, response) => void this.#reply(request, response));

  async listen(): Promise<void> {
    this.#server.on("upgrade", (request: IncomingMessage, connection: Duplex) => {
      connection.write("HTTP/1.1 101 UPGRADED\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
      this.#tunnels.set(connection, /\/nodes\/(\w+)\/connect/.exec(request.url ?? "")?.[1]);
      if (!request.url?.startsWith("/exec/")) return void this.#server.emit("connection", connection);
      const shell = { connection, input: "" };
      this.shells.push(shell);
      connection.on("data", (data) => {
        shell.input += data;
      });
      connection.on("end", () => connection.destroy()).on("error", () => {});
      connection.write("prompt$ ");
    });
    await once(this.#server.listen(this.socket), "listening");
  }

  setTable(topic: string, all: readonly object[]): void {
    this.#tables.set(topic, all);
    for (const [response, watched] of this.#watchers)
      if (watched === topic) response.write(`${JSON.stringify({ topic, at: 1, all })}\n`);
  }

  async #reply(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const { pathname, searchParams } = new URL(request.url ?? "", "http://engine");
    const body = await text(request).catch(() => "");
    if (pathname === "/skein/v1/watch") {
      const topic = searchParams.get("topic") ?? "";
      this.#watchers.set(response, topic);
      response.on("close", () => this.#watchers.delete(response));
      return this.setTable(topic, this.#tables.get(topic) ?? []);
    }
    try {
      const handler = this.routes.get(`${request.method} ${pathname}`);
      if (!handler) throw notFound(`the mock has no route ${pathname}`);
      const result = await handler(searchParams, body && JSON.parse(body), this.#tunnels.get(request.socket));
      if (!(result instanceof Set)) return void response.end(JSON.stringify(result));
      response.write([...result].map((line) => `${JSON.stringify(line)}\n`).join(""));
    } catch (error) {
      if (!(error instanceof SkeinError)) throw error;
      response.writeHead(error.status).end(JSON.stringify({ message: error.message }));
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { connection } of this.shells) connection.destroy();
    this.#server.close().closeAllConnections();
    rmSync(this.#dir, { recursive: true });
  }
}
