/**
 * The HTTP server. It handles routing, API versions, errors, streaming and hijacking, and knows nothing about
 * containers. Requests with `Upgrade: tcp` arrive through Node's upgrade event with their body unparsed.
 */
import { type IncomingMessage, type Server, ServerResponse } from "node:http";
import { type Duplex, Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { paced } from "../../base/bulk.ts";
import { firstFailure, invalid, messageOf, notFound, SkeinError, unavailable } from "../../base/errors.ts";
import { grpcCodeOf, status as grpcStatus } from "../../base/grpc/grpc.ts";
import { rpcErrorText } from "../../base/grpc/rpc-error.ts";
import type { Logger } from "../../base/log.ts";
import { type ClientDisconnect, clientDisconnectOf } from "./client-disconnect.ts";
import type { ApiTlsFiles } from "./endpoint.ts";
import { afterBody, drained, hijackedOver, hijackHead, noInput, takenFromParser, takeOver } from "./hijack.ts";
import { jsonBytes } from "./json.ts";
import { acceptLfRequest } from "./lf-requests.ts";
import { refuseForeignPages } from "./origin.ts";
import { JsonBatch, type Reply } from "./reply.ts";
import { ApiRequest } from "./request.ts";
import type { ApiRoute, Match, Router } from "./router.ts";
import { httpServer } from "./tls.ts";
import { checkVersion, MAX_API, splitVersion } from "./version.ts";
import { acceptWebSocket, hijackedWebSocket, wantsWebSocket } from "./websocket.ts";

export interface HttpOptions {
  readonly router: Router;
  readonly log: Logger;
  /** Headers added to every response, computed per request (swarm state). */
  readonly headers?: () => Record<string, string>;
  /** Runs before each request's handler and throws to refuse the request. */
  readonly admit?: (request: ApiRequest, route: ApiRoute) => void;
  /** Enables TLS and requires client certificates signed by this CA. */
  readonly tls?: ApiTlsFiles | undefined;
}

/** Limit for the URL and headers together, as in Go. A build sends its arguments and all registry credentials there. */
const MAX_URL = 1024 * 1024;
/** How long a client may take to close a connection whose output has ended. */
const LINGER_MS = 5_000;

export function createHttpServer(options: HttpOptions): Server {
  const server = httpServer(
    {
      // Only attach, exec and BuildKit upgrade the connection; any other h2c request is served as plain HTTP.
      shouldUpgradeCallback: (request) =>
        /^tcp$/i.test(request.headers.upgrade ?? "") ||
        wantsWebSocket(request) ||
        (request.headers.upgrade === "h2c" && /\/(?:grpc|session)(?:\?|$)/.test(request.url ?? "")),
      maxHeaderSize: MAX_URL,
      requestTimeout: 0,
      headersTimeout: 60_000,
      keepAliveTimeout: 120_000,
    },
    options.tls,
  );
  server.timeout = 0;
  // A client that half-closes still gets its response, as `nc` and `socat` expect. Node has no public option for this.
  Object.assign(server, { httpAllowHalfOpen: true });
  server.on("request", (request: IncomingMessage, response: ServerResponse) => {
    // Node discards the rest of a body only if the handler read none of it. A client that is still sending would hang.
    const { socket } = request;
    response.once("finish", () => {
      if (request.readableDidRead && !request.complete) finish(takenFromParser(socket));
    });
    void serve(options, request, response, undefined);
  });
  server.on("upgrade", (request: IncomingMessage, socket: Duplex, head: Buffer) => {
    socket.on("error", () => socket.destroy());
    const response = new ServerResponse(request);
    response.shouldKeepAlive = false;
    // Node closes the connection if the body is malformed or cut off, but leaves its reader waiting.
    socket.once("close", () => request.complete || request.destroy());
    if (head.length > 0) socket.unshift(head);
    void serve(options, request, response, socket);
  });
  server.on("clientError", (error, socket) => {
    if (!options.tls && acceptLfRequest(server, error, socket, MAX_URL)) return;
    if (socket.writable) socket.end(badRequest(error));
  });
  return server;
}

const badRequest = (error: unknown): string =>
  `HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n${messageOf(error)}\n`;

/** Serves one request until its response is complete. Never rejects. */
async function serve(
  options: HttpOptions,
  message: IncomingMessage,
  response: ServerResponse,
  socket: Duplex | undefined,
): Promise<void> {
  const leaving = clientDisconnectOf(message, response, socket);
  const method = message.method ?? "GET";
  try {
    for (const [name, value] of Object.entries(options.headers?.() ?? {})) response.setHeader(name, value);
    response.setHeader("Api-Version", MAX_API);
    refuseForeignPages(message);
    const { request, match } = parseRequest(options.router, message, leaving.left);
    options.admit?.(request, match.route);
    await send(await match.route.handle(request), response, message, socket, leaving);
  } catch (thrown) {
    const error = classifyUnreachable(firstFailure(thrown));
    if (leaving.closed.aborted || (leaving.left.aborted && !(error instanceof SkeinError))) {
      response.destroy();
      return;
    }
    if (!(error instanceof SkeinError)) {
      options.log.error("request failed", { method, path: message.url, error: stackOf(error) });
    }
    sendError(error, response, socket);
  }
}

/** An unreachable engine component is neither a client error nor a bug. */
const classifyUnreachable = (error: unknown): unknown =>
  grpcCodeOf(error) === grpcStatus.UNAVAILABLE ? unavailable(rpcErrorText(error)) : error;

function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}

function parseRequest(
  router: Router,
  message: IncomingMessage,
  signal: AbortSignal,
): { request: ApiRequest; match: Match } {
  const method = message.method ?? "GET";
  // Proxies may send an absolute URL.
  const target = (message.url ?? "/").replace(/^https?:\/\/[^/?]*/i, "");
  const mark = target.indexOf("?");
  const { version, path, versioned } = splitVersion(mark < 0 ? target : target.slice(0, mark));
  checkVersion(version);
  const match = router.match(method, path);
  if (!match) throw notFound("page not found");
  const request = new ApiRequest({
    method,
    path,
    version,
    versioned,
    params: match.params,
    query: new URLSearchParams(mark < 0 ? "" : target.slice(mark + 1)),
    headers: message.headers,
    body: message,
    signal,
  });
  return { request, match };
}

/** Attaches the response object to an upgraded socket. This is only done when the reply is plain HTTP. */
function bind(response: ServerResponse, socket: Duplex | undefined): void {
  if (!socket) return;
  // @types/node wants a net.Socket; the code uses only what every Duplex has.
  response.assignSocket(socket as Parameters<ServerResponse["assignSocket"]>[0]);
  response.setHeader("Connection", "close");
  response.on("finish", () => socket.end());
}

async function send(
  reply: Reply,
  response: ServerResponse,
  message: IncomingMessage,
  socket: Duplex | undefined,
  leaving: ClientDisconnect,
): Promise<void> {
  const { left: signal, closed } = leaving;
  if (reply.kind !== "hijack" && reply.kind !== "webSocket" && reply.kind !== "upgrade") bind(response, socket);
  switch (reply.kind) {
    case "upgrade":
      if (!socket) throw invalid("no upgrade proto in request");
      if (message.headers.upgrade !== reply.protocol) {
        throw invalid(`protocol ${message.headers.upgrade} not supported`);
      }
      socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: ${reply.protocol}\r\n\r\n`);
      // HTTP/2 has no use for a half-closed connection, and `docker system dial-stdio` waits until both sides close.
      if (reply.protocol === "h2c") socket.once("end", () => socket.destroy());
      await reply.run(socket);
      return;
    case "empty":
      response.writeHead(reply.status).end();
      return;
    case "json": {
      const parts = await jsonBytes(reply.value, closed);
      response.writeHead(reply.status, {
        "Content-Type": "application/json",
        "Content-Length": parts.reduce((sum, part) => sum + part.length, 0),
      });
      for (const part of parts) response.write(part);
      response.end();
      return;
    }
    case "text":
      response.writeHead(reply.status, { "Content-Type": "text/plain; charset=utf-8" });
      response.end(message.method === "HEAD" ? undefined : reply.text);
      return;
    case "jsonStream":
      await sendJsonStream(reply, response, signal);
      return;
    case "bytes":
      response.writeHead(200, { "Content-Type": reply.contentType, ...reply.headers });
      response.flushHeaders();
      if (message.method === "HEAD") {
        response.end();
        return;
      }
      await pipeline(Readable.from(paced(reply.body)), response, { signal });
      return;
    case "hijack":
      await sendHijack(reply, response, message, socket, leaving);
      return;
    case "webSocket": {
      const client = await acceptWebSocket(message, socket).catch(async (error) => {
        // Run the handler with an aborted signal, so that it releases whatever waits for the client.
        await reply.run({ input: noInput(), signal: AbortSignal.abort(), write: async () => {} });
        throw error;
      });
      try {
        await reply.run(hijackedWebSocket(client, reply.binary, signal));
      } finally {
        client.close(1000);
      }
      return;
    }
  }
}

async function sendJsonStream(
  reply: Extract<Reply, { kind: "jsonStream" }>,
  response: ServerResponse,
  signal: AbortSignal,
): Promise<void> {
  // RFC 7464 puts a record separator before each document.
  const [before, after] = reply.contentType === "application/json-seq" ? ["\x1e", "\n"] : ["", "\r\n"];
  const write = (item: unknown) =>
    response.write(
      `${before}${item instanceof JsonBatch ? item.texts.join(after + before) : JSON.stringify(item)}${after}`,
    );
  const begin = () => {
    response.writeHead(200, { "Content-Type": reply.contentType, ...reply.headers });
    response.flushHeaders();
  };
  if (!reply.patient) begin();
  try {
    for await (const item of reply.items) {
      signal.throwIfAborted();
      if (!response.headersSent) begin();
      if (!write(item)) await drained(response, signal);
    }
  } catch (error) {
    if (signal.aborted || !response.headersSent) throw error;
    const message = messageOf(error);
    write({ errorDetail: { message }, error: message });
  }
  if (!response.headersSent) begin();
  response.end();
}

async function sendHijack(
  reply: Extract<Reply, { kind: "hijack" }>,
  response: ServerResponse,
  message: IncomingMessage,
  upgraded: Duplex | undefined,
  { left, closed }: ClientDisconnect,
): Promise<void> {
  // A failure here means that the client disconnected; the handler is released below.
  const socket = await (upgraded ? afterBody(message, upgraded) : takeOver(message)).catch(() => undefined);
  if (socket) {
    socket.write(hijackHead(message, reply.contentType, response.getHeaders()));
    // On a Unix socket, an empty write fails if the client closed the connection rather than half-closed it.
    socket.once("end", () => socket.writable && socket.write(Buffer.alloc(0)));
    try {
      await reply.run(hijackedOver(socket, socket, closed));
    } finally {
      finish(socket);
    }
    return;
  }
  response.writeHead(200, { "Content-Type": reply.contentType, Connection: "close" });
  response.flushHeaders();
  await reply.run(hijackedOver(message, response, left));
  response.end();
}

/**
 * Lingering close: flushes the output and discards input until the client closes too. Closing with unread data resets
 * the connection, which the client treats as a failure. A timeout covers clients that never close.
 */
function finish(socket: Duplex): void {
  socket.resume();
  socket.end(() => {
    const tooLong = setTimeout(() => socket.destroy(), LINGER_MS);
    socket.once("close", () => clearTimeout(tooLong));
  });
}

function sendError(error: unknown, response: ServerResponse, socket: Duplex | undefined): void {
  if (response.headersSent) {
    response.destroy();
    return;
  }
  bind(response, socket);
  const status = error instanceof SkeinError ? error.status : 500;
  if (status === 304) {
    response.writeHead(304).end();
    return;
  }
  const message = error instanceof SkeinError && error.hint ? `${error.message}\n${error.hint}` : messageOf(error);
  const text = `${JSON.stringify({ message })}\n`;
  response.writeHead(status, { "Content-Type": "application/json", "Content-Length": Buffer.byteLength(text) });
  response.end(text);
}
