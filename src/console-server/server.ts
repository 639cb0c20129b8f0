/**
 * The console's HTTP server. Every request passes three checks: origin (origin-check.ts), authentication (roles.ts) and
 * authorization (routes.ts). The caller chooses the listener and the authentication method: see `single-user.ts` and
 * `team/`.
 */
import type { IncomingMessage, Server, ServerResponse } from "node:http";
import type { Duplex } from "node:stream";
import { WebSocketServer } from "ws";
import type { Clock } from "../base/time/clock.ts";
import { errnoOf, invalid, messageOf, SkeinError } from "../base/errors.ts";
import { keepAlive } from "../base/net/keep-alive.ts";
import type { EngineAddress } from "../base/engine-client.ts";
import { engineRoutes } from "./engine.ts";
import { describeError } from "./error-text.ts";
import { fileRoutes, indexOf } from "./static-files.ts";
import { type ConsoleOrigin, pageHeaders, originError } from "./origin-check.ts";
import { replacerFor } from "./redact.ts";
import type { ConsoleUser } from "./roles.ts";
import { serveTab } from "./websocket.ts";
import {
  type ConsoleRoute,
  checkRole,
  findRoute,
  type Authenticator,
  pageJson,
  noSession,
  type PageResponse,
} from "./routes.ts";
import { Terminals } from "./terminals.ts";
import { readLimited } from "../base/budget.ts";

const MAX_BODY = 1 << 20;
export const MAX_HEADERS = 16 << 10;
/** permessage-deflate settings. Full snapshots are compressed; small updates are not. */
const compression = { threshold: 16 << 10, serverNoContextTakeover: true, clientNoContextTakeover: true };

export interface ServedConsole {
  readonly target: EngineAddress;
  /** The directory of the page's static files. */
  readonly files: string;
  readonly gate: Authenticator;
  /** Called for each request, because the port is known only once the server listens. */
  readonly place: () => ConsoleOrigin;
  /** The address for links to published ports; undefined selects the node's address. */
  readonly nodeAddress?: string | undefined;
  readonly clock: Clock;
}

export interface RunningConsole extends AsyncDisposable {
  readonly routes: readonly ConsoleRoute[];
}

/** Attaches the console's handlers to a server. The caller makes it listen. */
export function serveConsole(server: Server, options: ServedConsole): RunningConsole {
  const { clock, gate, nodeAddress = "", place, target } = options;
  const routes = [...fileRoutes(options.files), ...gate.routes, ...engineRoutes(options)];
  const terminals = new Terminals(target, clock);

  async function reply(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const disconnected = new AbortController();
    response.on("close", () => disconnected.abort());
    let user: ConsoleUser | undefined;
    try {
      const refused = originError(request.headers, place(), false);
      if (refused !== undefined) throw new SkeinError("forbidden", refused);
      const { pathname, searchParams: query } = new URL(request.url ?? "/", place().origin);
      const { route, params } = findRoute(routes, request.method ?? "", pathname);
      const isOpen = route.role === "anyone";
      user = isOpen ? undefined : gate.userOf(request);
      if (!isOpen) {
        if (!user) throw noSession();
        checkRole(gate, user, route.role);
      }
      const body = route.method === "POST" ? await readBody(request, route.maxBodyBytes) : undefined;
      const common = { params, query, body, signal: disconnected.signal };
      if (route.role === "anyone") send(response, await route.handle({ ...common, request }));
      else if (user) {
        const require = checkRole.bind(undefined, gate, user);
        send(response, await route.handle({ ...common, user, require }), 200, user);
      }
    } catch (error) {
      const status = error instanceof SkeinError ? error.status : 500;
      if (response.headersSent) response.destroy();
      // A stale or malformed link gets the page, which shows its own "not found" message.
      else if ((status === 404 || status === 400) && isNavigation(request))
        send(response, indexOf(options.files), status);
      else if (isNavigation(request) && !user)
        send(
          response,
          { kind: "file", type: "text/plain; charset=utf-8", data: Buffer.from(messageOf(error)) },
          status,
        );
      else
        send(
          response,
          pageJson({ message: user ? await describeError(target, error) : messageOf(error) }),
          status,
          user,
        );
    }
  }

  server.on("connection", keepAlive);
  server.on("request", (request, response) => void reply(request, response));
  const sockets = new WebSocketServer({ noServer: true, maxPayload: 64 << 10, perMessageDeflate: compression });
  server.on("upgrade", (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on("error", () => socket.destroy());
    const refused =
      originError(request.headers, place(), true) ?? (request.url === "/live" ? undefined : "no such page");
    if (refused !== undefined) {
      socket.end(`HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n${refused}\n`);
      return;
    }
    sockets.handleUpgrade(request, socket, head, (client) =>
      serveTab(client, {
        target,
        clock,
        gate,
        nodeAddress,
        terminals,
        personOf: (token) => gate.userOf(request, token),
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

/** Starts listening. If the port is in use, rejects with `hint`. */
export function listenOnPort(server: Server, host: string, port: number, hint: string): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once("error", (error) => {
      if (errnoOf(error) !== "EADDRINUSE") reject(error);
      else reject(new SkeinError("conflict", `port ${port} of ${host} is in use`, { hint }));
    });
    server.listen(port, host, resolve);
  });
}

/** Reports whether the request is a browser navigation rather than a script's request. */
const isNavigation = ({ headers, method }: IncomingMessage) =>
  method === "GET" && /\btext\/html\b/.test(headers.accept ?? "");

async function readBody(request: IncomingMessage, limit = MAX_BODY): Promise<unknown> {
  // Requiring JSON blocks cross-origin forms, which a browser submits without a CORS preflight.
  if (!/^application\/json\b/i.test(request.headers["content-type"] ?? "")) throw invalid("expected application/json");
  const body = await readLimited(request, limit, `request body too large: more than ${limit} bytes`);
  try {
    return JSON.parse(body.toString("utf8"));
  } catch (error) {
    throw new SkeinError("invalid", `invalid JSON: ${messageOf(error)}`, { cause: error });
  }
}

function send(response: ServerResponse, reply: PageResponse, status = 200, user?: ConsoleUser): void {
  const isRedirect = reply.kind === "redirect";
  const data =
    reply.kind === "file"
      ? reply.data
      : Buffer.from(isRedirect ? "" : JSON.stringify(reply.value ?? null, replacerFor(user)));
  response.writeHead(isRedirect ? 303 : status, {
    ...pageHeaders,
    ...(isRedirect
      ? { Location: reply.to }
      : { "Content-Type": reply.kind === "file" ? reply.type : "application/json" }),
    "Content-Length": data.length,
    ...reply.headers,
  });
  response.end(data);
}
