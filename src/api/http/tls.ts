/**
 * Serves the API on TCP, with mutual TLS only.
 *
 *   connection -> first byte 0x16 (a TLS record)? -> handshake, client certificate signed by our CA -> HTTP
 *                 anything else: Docker's error for plain HTTP clients, in plaintext
 *
 * A client without a certificate from our CA is disconnected during the handshake, before any HTTP is read.
 *
 * The listener is custom because Node's `https` listener neither exposes the first byte nor allows half-open sockets.
 */
import { readFileSync } from "node:fs";
import { createServer, type Server as HttpServer } from "node:http";
import { createServer as createTlsServer, type ServerOptions, type Server as TlsServer } from "node:https";
import { createServer as createNetServer, type Server as NetServer, type Socket } from "node:net";
import { createSecureContext, type TLSSocket } from "node:tls";
import { errnoOf, invalid, messageOf, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { keepAlive } from "../../base/net/keep-alive.ts";
import type { ApiTlsFiles } from "./endpoint.ts";

const TLS_RECORD = 0x16;
/** Timeout for the first byte and for the handshake. */
const HANDSHAKE_MS = 10_000;
const PLAIN_REFUSAL =
  "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n" +
  "Client sent an HTTP request to an HTTPS server.\n";

/** Reads the three files and verifies that they match, so that errors surface at startup. */
export function tlsOptions(files: ApiTlsFiles): ServerOptions {
  const read = (what: string, path: string): Buffer => {
    try {
      return readFileSync(path);
    } catch (error) {
      throw invalid(`failed to read the API ${what}: ${messageOf(error)}`);
    }
  };
  const ca = read("CA certificate", files.ca);
  const cert = read("certificate", files.cert);
  const key = read("key", files.key);
  try {
    createSecureContext({ ca, cert, key });
  } catch (error) {
    throw invalid(`failed to configure TLS with ${files.cert}, ${files.key} and ${files.ca}: ${messageOf(error)}`);
  }
  return { ca, cert, key, requestCert: true, rejectUnauthorized: true, minVersion: "TLSv1.2" };
}

export interface TlsFront extends AsyncDisposable {
  readonly port: number;
}

/** Listens, and hands connections that speak TLS to `server`. */
export async function listenTls(
  server: HttpServer | TlsServer,
  address: { readonly host: string; readonly port: number },
  log: Logger,
): Promise<TlsFront> {
  const open = new Set<Socket>();
  // Attach and exec keep sending output after the client has closed its input.
  const front = createNetServer({ allowHalfOpen: true, noDelay: true }, (socket) => {
    open.add(keepAlive(socket));
    socket.on("close", () => open.delete(socket));
    // The TLS socket reports connection errors once it exists.
    socket.on("error", () => socket.destroy());
    socket.setTimeout(HANDSHAKE_MS, () => socket.destroy());
    socket.once("readable", () => receive(socket));
  });
  const receive = (socket: Socket) => {
    const first: Buffer | null = socket.read();
    if (!first) {
      socket.destroy();
      return;
    }
    socket.setTimeout(0);
    if (first[0] !== TLS_RECORD) {
      log.warn("refused a client without TLS", { client: socket.remoteAddress });
      socket.end(PLAIN_REFUSAL, () => socket.destroy());
      return;
    }
    socket.unshift(first);
    server.emit("connection", socket);
  };
  server.on("tlsClientError", (error: Error, socket: TLSSocket) => {
    log.warn("API client failed the TLS handshake", { client: socket.remoteAddress, error: messageOf(error) });
    socket.destroy();
  });
  await listening(front, address);
  const bound = front.address();
  return {
    port: typeof bound === "object" && bound ? bound.port : address.port,
    async [Symbol.asyncDispose]() {
      const closed = new Promise<void>((resolve) => front.close(() => resolve()));
      for (const socket of open) socket.destroy();
      await closed;
    },
  };
}

async function listening(front: NetServer, { host, port }: { host: string; port: number }): Promise<void> {
  const ready = Promise.withResolvers<void>();
  front.once("error", ready.reject);
  front.listen({ host, port, ipv6Only: false }, ready.resolve);
  try {
    await ready.promise;
  } catch (error) {
    throw unavailable(`failed to listen on ${host}:${port}: ${errnoOf(error) ?? messageOf(error)}`);
  }
  front.off("error", ready.reject);
}

/** Creates an HTTP server, or an HTTPS server if `tls` is given. It does not listen yet. */
export function httpServer(options: ServerOptions, tls: ApiTlsFiles | undefined): HttpServer {
  return tls
    ? createTlsServer({ ...options, ...tlsOptions(tls), handshakeTimeout: HANDSHAKE_MS })
    : createServer(options);
}
