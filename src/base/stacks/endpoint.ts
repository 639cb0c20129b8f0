/** The Engine API that `docker stack deploy` talks to while its requests are recorded. It accepts no others. */
import type { RequestListener } from "node:http";
import { text } from "node:stream/consumers";
import { forbidden, messageOf, SkeinError } from "../errors.ts";
import { type EngineAddress, exchange } from "../engine-client.ts";

export interface CliRequest {
  readonly method: "GET" | "POST";
  /** The request's URL, with the API version and the query. */
  readonly url: string;
  /** The path without the API version and the query. */
  readonly path: string;
  readonly body: unknown;
  /** The credentials that `--with-registry-auth` sends. */
  readonly registryAuth?: string | undefined;
}

export interface CliResponse {
  readonly status: number;
  readonly body: string;
  /** The engine's headers that the CLI needs, for example to negotiate the API version. */
  readonly headers?: Readonly<Record<string, string>>;
}

export type CliHandler = (request: CliRequest) => Promise<CliResponse>;

const allowed =
  /^(?:GET \/(?:_ping|version|info|distribution\/.+\/json|(?:networks|secrets|configs|services)(?:\/[^/]+)?)|POST \/(?:networks\/create|(?:secrets|configs|services)\/(?:create|[^/]+\/update)))$/;

/** Whether a line of the CLI's output is empty or a notice about its command line, which the user did not type. */
export const isCliNotice = (line: string) => line.trim() === "" || /--detach/.test(line);

export const jsonResponse = (value: unknown, status = 200): CliResponse => ({ status, body: JSON.stringify(value) });

/** Passes each request on to the engine. */
export const forwardTo =
  (target: EngineAddress): CliHandler =>
  async ({ method, url, body, registryAuth }) => {
    const { response } = await exchange(target, { method, path: url, body, registryAuth });
    const passed = Object.entries(response.headers).filter(([name]) =>
      ["api-version", "ostype", "swarm"].includes(name),
    );
    const headers = Object.fromEntries(passed.map(([name, value]) => [name, String(value)]));
    return { status: response.statusCode ?? 500, body: await text(response), headers };
  };

export const listenerOf =
  (handle: CliHandler): RequestListener =>
  async (request, response) => {
    let reply: CliResponse;
    try {
      const url = request.url ?? "";
      const method = request.method === "HEAD" ? "GET" : request.method;
      const path = url.replace(/^\/v[\d.]+(?=\/)|\?.*$/g, "");
      if ((method !== "GET" && method !== "POST") || !allowed.test(`${method} ${path}`)) {
        throw forbidden(`a deploy does not pass on ${method} ${path}`);
      }
      const body = await text(request);
      const registryAuth = request.headers["x-registry-auth"]?.toString();
      reply = await handle({ method, url, path, registryAuth, body: body === "" ? undefined : JSON.parse(body) });
    } catch (error) {
      reply = jsonResponse({ message: messageOf(error) }, error instanceof SkeinError ? error.status : 500);
    }
    response.writeHead(reply.status, { "content-type": "application/json", ...reply.headers }).end(reply.body);
  };
