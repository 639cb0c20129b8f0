/**
 * Attach over WebSocket, for browser clients. Messages carry raw bytes in both directions, even without a terminal.
 * WebSocket has no half-close, so a close by the client ends both its input and the session.
 */
import type { IncomingMessage } from "node:http";
import { type Duplex, Readable } from "node:stream";
import { type WebSocket, WebSocketServer } from "ws";
import { invalid } from "../../base/errors.ts";
import type { Hijacked } from "./hijack.ts";

/** Maximum size of a client message in bytes. */
const MAX_MESSAGE = 1024 * 1024;
/** High-water mark: above this many buffered bytes, backpressure is applied to the process. */
const HIGH_WATER_MARK = 64 * 1024;

const server = new WebSocketServer({ noServer: true, clientTracking: false, maxPayload: MAX_MESSAGE });

export const wantsWebSocket = (request: IncomingMessage): boolean => /^websocket$/i.test(request.headers.upgrade ?? "");

/** Performs the WebSocket handshake on an upgraded socket. An invalid handshake gets a 400. */
export async function acceptWebSocket(request: IncomingMessage, socket: Duplex | undefined): Promise<WebSocket> {
  if (!socket || !wantsWebSocket(request)) throw invalid("this endpoint requires a WebSocket upgrade");
  return await new Promise((resolve, reject) => {
    socket.once("close", () => reject(new Error("client disconnected")));
    server.handleUpgrade(request, socket, Buffer.alloc(0), resolve);
  });
}

/** Wraps a WebSocket as a `Hijacked` stream. Clients before API 1.28 expect text messages instead of `binary` ones. */
export function hijackedWebSocket(socket: WebSocket, binary: boolean, signal: AbortSignal): Hijacked {
  const input = new Readable({ read: () => socket.resume() });
  socket.on("message", (data: Buffer) => {
    if (!input.destroyed && !input.push(data)) socket.pause();
  });
  socket.on("close", () => input.push(null));
  // A close event follows every error, and readers only need that.
  socket.on("error", () => {});
  return {
    input,
    signal,
    write(...parts) {
      if (signal.aborted || socket.readyState !== socket.OPEN) return Promise.resolve();
      return new Promise((resolve) => {
        const sent = () => resolve();
        socket.send(Buffer.concat(parts), { binary }, sent);
        if (socket.bufferedAmount < HIGH_WATER_MARK) resolve();
      });
    },
  };
}
