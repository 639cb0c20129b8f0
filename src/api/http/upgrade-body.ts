/** Reads the body of an upgrade request, which Node leaves unparsed. Data after the body is stdin. */
import { once } from "node:events";
import type { IncomingMessage } from "node:http";
import { type Duplex, Readable } from "node:stream";
import { invalid } from "../../base/errors.ts";
import { MAX_JSON_BODY } from "./request.ts";

const NO_CHUNKS = Buffer.from("0\r\n\r\n");
/** Maximum length of a chunk size line, including extensions. */
const MAX_LINE = 4096;

/**
 * `head` is the data that arrived with the headers. Chunks are read lazily, because some clients announce chunked
 * encoding and then send stdin.
 */
export async function upgradeBody({ headers }: IncomingMessage, socket: Duplex, head: Buffer): Promise<Readable> {
  const isChunked = headers["transfer-encoding"] !== undefined;
  if (isChunked && head.equals(NO_CHUNKS)) return Readable.from([]);
  if (head.length) socket.unshift(head);
  if (isChunked) return Readable.from(chunks(socket));
  const length = Number(headers["content-length"] ?? 0);
  if (!Number.isInteger(length) || length < 0 || length > MAX_JSON_BODY) throw invalid("invalid Content-Length");
  return Readable.from([await take(socket, length)]);
}

async function* chunks(socket: Duplex): AsyncGenerator<Buffer> {
  for (;;) {
    const size = Number.parseInt(/^[0-9a-f]+(?=;|$)/i.exec(await line(socket))?.[0] ?? "", 16);
    if (!(size <= MAX_JSON_BODY)) throw invalid("invalid chunk size");
    const data = await take(socket, size);
    if ((await line(socket)) !== "") throw invalid("malformed chunked encoding");
    if (size === 0) return;
    yield data;
  }
}

async function line(socket: Duplex): Promise<string> {
  let text = "";
  while (!text.endsWith("\r\n")) {
    if (text.length > MAX_LINE) throw invalid("malformed chunked encoding");
    text += (await take(socket, 1)).toString("latin1");
  }
  return text.slice(0, -2);
}

async function take(socket: Duplex, length: number): Promise<Buffer> {
  const parts: Buffer[] = [];
  let have = 0;
  while (have < length) {
    const chunk: Buffer | null = socket.read();
    if (chunk === null) {
      if (socket.readableEnded || socket.destroyed)
        throw invalid("client disconnected before its request was complete");
      const over = new AbortController();
      const events = ["readable", "end", "close"].map((event) => once(socket, event, { signal: over.signal }));
      await Promise.race(events).finally(() => over.abort());
      continue;
    }
    const wanted = length - have;
    if (chunk.length > wanted) {
      parts.push(chunk.subarray(0, wanted));
      socket.unshift(chunk.subarray(wanted));
      have = length;
    } else {
      parts.push(chunk);
      have += chunk.length;
    }
  }
  return Buffer.concat(parts);
}
