/**
 * The console's server. Every request passes the same three questions: does it come from our own page (origin-check.ts), who is it
 * (roles.ts), and may that person do such a thing (routes.ts). Who listens where, and how people come in, is decided by
 * whoever starts it: `single-user.ts` for one person, `team/` for several.
 */
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { WebSocketServer } from "ws";
import type { Clock } from "../base/time/clock.ts";
import { errnoOf, invalid, messageOf, SkeinError } from "../base/errors.ts";
import { keepAlive } from "../base/net/keep-alive.ts";
import type { EngineAddress } from "./client.ts";
import { engineRoutes } from "./engine.ts";
import { fileRoutes, indexOf } from "./static-files.ts";
import { type Place, pageHeaders, refusal } from "./origin-check.ts";
import { serveTab } from "./websocket.ts";
import {
  type ConsoleRoute,
  checkRole,
  findRoute,
  type Authenticator,
  json,
  noSession,
  type PageResponse,
} from "./routes.ts";
import { Terminals } from "./terminals.ts";

const MAX_BODY = 1 << 20;
export const MAX_HEADERS = 16 << 10;
/** Whole tables go packed, their small changes as they are. */
const packing = { threshold: 16 << 10, serverNoContextTakeover: true, clientNoContextTakeover: true };

export interface ServedConsole {
  readonly target: EngineAddress;
  /** Where the page's files are. */
  readonly files: string;
  readonly gate: Authenticator;
  /** Asked for at each request: a port is known when it is open. */
  readonly place: () => Place;
  /** Where published ports are reached from the browser; undefined: at the node's own address. */
  readonly nodeAddress?: string | undefined;
  readonly clock: Clock;
}

export interface RunningConsole extends AsyncDisposable {
  readonly routes: readonly ConsoleRoute[];
}

/** Answers what comes to the server, which the caller opens. */
export function serveConsole(server: Server, options: ServedConsole): RunningConsole {
  const { clock, gate, nodeAddress = "", place, target } = options;
  const routes = [...fileRoutes(options.files), ...gate.routes, ...engineRoutes(options)];
  const terminals = new Terminals(target, clock);

  async function answer(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const gone = new AbortController();
    response.on("close", () => gone.abort());
    try {
      const refused = refusal(request.headers, place(), false);
      if (refused !== undefined) throw new SkeinError("forbidden", refused);
      const { pathname, searchParams: query } = new URL(request.url ?? "/", place().origin);
      const { route, params } = findRoute(routes, request.method ?? "", pathname);
      const isOpen = route.role === "anyone";
      const person = isOpen ? undefined : gate.personOf(request);
      if (!isOpen) {
        if (!person) throw noSession();
        checkRole(gate, person, route.role);
      }
      const body = route.method === "POST" ? await readBody(request) : undefined;
      const asked = { params, query, body, signal: gone.signal };
      if (route.role === "anyone") send(response, await route.handle({ ...asked, request }));
      else if (person) {
        const require: Parameters<typeof route.handle>[0]["require"] = (needed) => checkRole(gate, person, needed);
        send(response, await route.handle({ ...asked, person, require }));
      }
    } catch (error) {
      const status = error instanceof SkeinError ? error.status : 500;
      if (response.headersSent) response.destroy();
      // Whoever follows an old link sees the console, which says so.
      else if (status === 404 && isVisit(request)) send(response, indexOf(options.files), status);
      else send(response, json({ message: messageOf(error) }), status);
    }
  }

  server.on("connection", keepAlive);
  server.on("request", (request, response) => void answer(request, response));
  const sockets = new WebSocketServer({ noServer: true, maxPayload: 64 << 10, perMessageDeflate: packing });
  server.on("upgrade", (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on("error", () => socket.destroy());
    const refused = refusal(request.headers, place(), true) ?? (request.url === "/live" ? undefined : "no such page");
    if (refused !== undefined) {
      socket.end(`HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n${refused}\n`);
      return;
    }
    sockets.handleUpgrade(request, socket, head, (client) =>
      serveTab(client, {
        ...{ target, clock, gate, nodeAddress, terminals },
        personOf: (said) => gate.personOf(request, said),
      }),
    );
  });

  return {
    routes,
    async [Symbol.asyncDispose]() {
      terminals.close();
      for (const client of sockets.clients) client.terminate();
      server.closeAllConnections();
      await new Promise((resolve) => server.close(resolve));
    },
  };
}

/** Resolves when it is open; an address that is taken is told with what to do. */
export function listen(server: Server, host: string, port: number, hint: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", (error) => {
      if (errnoOf(error) !== "EADDRINUSE") reject(error);
      else reject(new SkeinError("conflict", `port ${port} of ${host} is in use`, { hint }));
    });
    server.listen(port, host, resolve);
  });
}

/** Somebody goes to an address, and no script of the page asks. */
const isVisit = ({ headers, method }: IncomingMessage) =>
  method === "GET" && /\btext\/html\b/.test(headers.accept ?? "");

async function readBody(request: IncomingMessage): Promise<unknown> {
  // What a form of another page can send without asking first is none of ours.
  if (!/^application\/json\b/i.test(request.headers["content-type"] ?? "")) throw invalid("expected application/json");
  const parts: Buffer[] = [];
  let size = 0;
  for await (const part of request) {
    size += part.length;
    if (size > MAX_BODY) throw invalid(`request body too large: more than ${MAX_BODY} bytes`);
    parts.push(part);
  }
  try {
    return JSON.parse(Buffer.concat(parts).toString("utf8"));
  } catch (error) {
    throw new SkeinError("invalid", `invalid JSON: ${messageOf(error)}`, { cause: error });
  }
}

function send(response: ServerResponse, answer: PageResponse, status = 200): void {
  const isRedirect = answer.kind === "redirect";
  const data =
    answer.kind === "file" ? answer.data : Buffer.from(isRedirect ? "" : JSON.stringify(answer.value ?? null));
  response.writeHead(isRedirect ? 303 : status, {
    ...pageHeaders,
    ...(isRedirect
      ? { Location: answer.to }
      : { "Content-Type": answer.kind === "file" ? answer.type : "application/json" }),
    "Content-Length": data.length,
    ...answer.headers,
  });
  response.end(data);
}
