/**
 * A connection that left HTTP (attach, exec): the client's bytes are stdin, ours are output.
 *
 *   client                        server
 *   POST …/attach, Upgrade: tcp →
 *                               ← 101 UPGRADED, Upgrade: tcp      (or 200 OK where no upgrade was asked for)
 *   stdin bytes, half-close     →
 *                               ← raw bytes (TTY) or stdcopy frames, close
 *
 * Only a client that sends its input as the request's body stays in HTTP, and is answered in chunks.
 */
import { once } from "node:events";
import { type IncomingMessage, type OutgoingHttpHeaders, ServerResponse } from "node:http";
import { type Duplex, Readable, type Writable } from "node:stream";
import { finished } from "node:stream/promises";

export interface Hijacked {
  /** What the client sends; ends when it half-closes. */
  readonly input: Readable;
  /** Sends bytes, in one piece; resolves when there is room for more. Rejects never: after the client has gone it does nothing. */
  write(...parts: Uint8Array[]): Promise<void>;
  /** Aborted when the connection is gone. */
  readonly signal: AbortSignal;
}

/** Wraps the two directions of a connection. `head` are bytes that were already read from it. */
export function hijackedOver(input: Readable, output: Writable, signal: AbortSignal): Hijacked {
  return {
    input,
    signal,
    async write(...parts) {
      if (signal.aborted || output.destroyed || output.writableEnded) return;
      // An answer in chunks that is corked does not tell when its connection is full.
      if (output instanceof ServerResponse) output.write(Buffer.concat(parts));
      else {
        output.cork();
        for (const part of parts) output.write(part);
        output.uncork();
      }
      if (output.writableNeedDrain) await drained(output, signal);
    },
  };
}

/** Resolves when there is room for more, or the client has gone: `signal` tells that to whoever must know. */
export async function drained(output: Writable, signal: AbortSignal): Promise<void> {
  await once(output, "drain", { signal }).catch(() => {});
}

/** The last of HTTP. `headers`: those of every answer. */
export function hijackHead(request: IncomingMessage, contentType: string, headers: OutgoingHttpHeaders): string {
  if (/^tcp$/i.test(request.headers.upgrade ?? "")) {
    return `HTTP/1.1 101 UPGRADED\r\nContent-Type: ${contentType}\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n`;
  }
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
  return `HTTP/1.1 200 OK\r\n${lines.join("")}Content-Type: ${contentType}\r\nConnection: close\r\n\r\n`;
}

/**
 * The connection of a request that Node has not handed over; undefined where its body is input. A body of JSON is none: some
 * clients repeat their options in it.
 */
export async function takeOver(request: IncomingMessage): Promise<Duplex | undefined> {
  const { headers, socket } = request;
  if (!request.readableEnded) {
    const isJson = /^application\/json\b/i.test(headers["content-type"] ?? "");
    if (headers["transfer-encoding"] || (Number(headers["content-length"]) > 0 && !isJson)) return undefined;
    await finished(request.resume());
  }
  return takenFromParser(socket);
}

/** Node's parser reads a connection itself until somebody listens to it, and is one of the listeners then. */
export const takenFromParser = (socket: Duplex): Duplex =>
  socket
    .on("data", () => {})
    .pause()
    .removeAllListeners("data");

export const noInput = (): Readable => Readable.from([]);
