/**
 * Hijacked connections (attach, exec): the client sends stdin and the server sends output, without HTTP framing.
 *
 *   client                        server
 *   POST …/attach, Upgrade: tcp →
 *                               ← 101 UPGRADED, Upgrade: tcp      (or 200 OK if no upgrade was requested)
 *   stdin bytes, half-close     →
 *                               ← raw bytes (TTY) or stdcopy frames, close
 *
 * A client that sends its input as the request body stays on HTTP and gets a chunked response.
 */
import { once } from "node:events";
import { type IncomingMessage, type OutgoingHttpHeaders, ServerResponse } from "node:http";
import { type Duplex, Readable, type Writable } from "node:stream";
import { finished } from "node:stream/promises";

export interface Hijacked {
  /** Data from the client. It ends when the client half-closes, and also carries the output, so do not destroy it. */
  readonly input: Readable;
  /**
   * Sends the parts in one write and resolves when the buffer has drained. Never rejects: it is a no-op after a
   * disconnect.
   */
  write(...parts: Uint8Array[]): Promise<void>;
  /** Aborted when the connection is gone. */
  readonly signal: AbortSignal;
}

/** Wraps the two directions of a connection as a `Hijacked` stream. */
export function hijackedOver(input: Readable, output: Writable, signal: AbortSignal): Hijacked {
  return {
    input,
    signal,
    async write(...parts) {
      if (signal.aborted || output.destroyed || output.writableEnded) return;
      // Concatenate the parts instead of corking, because a corked chunked response does not signal backpressure.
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

/**
 * Resolves when the output has drained or the client has disconnected. Callers check `signal` to distinguish the two.
 */
export async function drained(output: Writable, signal: AbortSignal): Promise<void> {
  await once(output, "drain", { signal }).catch(() => {});
}

/** Returns the HTTP response head that precedes the raw stream. `headers` are the headers common to all responses. */
export function hijackHead(request: IncomingMessage, contentType: string, headers: OutgoingHttpHeaders): string {
  if (/^tcp$/i.test(request.headers.upgrade ?? "")) {
    return `HTTP/1.1 101 UPGRADED\r\nContent-Type: ${contentType}\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n`;
  }
  const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`);
  return `HTTP/1.1 200 OK\r\n${lines.join("")}Content-Type: ${contentType}\r\nConnection: close\r\n\r\n`;
}

/**
 * Takes over the socket of a request that Node did not treat as an upgrade. Returns undefined if the request body is
 * stdin. A JSON body is not stdin: some clients repeat their options there.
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

/** The connection of an upgrade request, past its body. Some clients announce chunked encoding and then send stdin. */
export async function afterBody(request: IncomingMessage, upgraded: Duplex): Promise<Duplex> {
  if (request.complete) return upgraded;
  if (request.headers["transfer-encoding"]) return takenFromParser(request.socket).removeAllListeners("end");
  await finished(request.resume());
  return upgraded;
}

/**
 * Detaches a socket from Node's HTTP parser. The parser reads the socket directly until a data listener is added. From
 * then on the parser is an ordinary listener, which can be removed.
 */
export const takenFromParser = (socket: Duplex): Duplex =>
  socket
    .on("data", () => {})
    .pause()
    .removeAllListeners("data");

export const noInput = (): Readable => Readable.from([]);
