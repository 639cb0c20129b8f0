/**
 * Accepts requests with bare LF line endings, as written by hand for `nc` and `socat` and accepted by Go. Node's only
 * option for this is `insecureHTTPParser`, which disables the other checks too. Instead, when the parser rejects the
 * first request head for this reason, the connection is handed to a second parser with the head converted to CRLF. The
 * body passes through unchanged.
 */
import type { Server } from "node:http";
import { Socket } from "node:net";
import { type Duplex, duplexPair, Transform } from "node:stream";
import { takenFromParser } from "./hijack.ts";

const headEnd = /\n\r?\n/;
const taken = new WeakSet<Duplex>();

/** Handles `clientError`. Returns true if this module serves the connection, now or already. */
export function acceptLfRequest(server: Server, error: Error, socket: Duplex, maxHead: number): boolean {
  if (taken.has(socket)) return true;
  const { rawPacket } = error as Error & { rawPacket?: Buffer };
  if (!rawPacket || !(socket instanceof Socket) || socket.bytesRead !== rawPacket.length) return false;
  if (!hasBareHead(rawPacket.toString("latin1"))) return false;
  taken.add(socket);
  takenFromParser(socket).removeAllListeners("end");
  const [ours, theirs] = duplexPair();
  const normalized = normalizeHead(maxHead);
  normalized.write(rawPacket);
  ours.on("error", () => socket.destroy());
  socket.pipe(normalized).pipe(ours).pipe(socket);
  socket.once("close", () => theirs.destroy());
  theirs.once("close", () => (theirs.writableFinished ? socket.destroySoon() : socket.destroy()));
  server.emit("connection", theirs);
  return true;
}

/** Whether the first request head has a bare LF. Later data is ignored: a valid first request was already served. */
function hasBareHead(text: string): boolean {
  const end = headEnd.exec(text);
  const head = end ? text.slice(0, end.index + end[0].length) : text;
  return /^[A-Z]+ \S+ HTTP\/1\.[01]\r?\n/.test(head) && /(?<!\r)\n/.test(head);
}

/** Converts only one request, because finding the next head would require parsing the body. */
function normalizeHead(maxHead: number): Transform {
  let held: string | undefined = "";
  let searched = 0;
  return new Transform({
    transform(chunk: Buffer, _encoding, done) {
      if (held === undefined) return done(null, chunk);
      const text = held + chunk.toString("latin1");
      const end = headEnd.exec(text.slice(searched));
      if (!end && text.length <= maxHead) {
        held = text;
        searched = Math.max(0, text.length - 2);
        return done();
      }
      held = undefined;
      // A head that is too long is passed on unfinished, so that the parser rejects it.
      const cut = end ? searched + end.index + 1 : text.length;
      const rest = end ? `Connection: close\r\n\r\n${text.slice(cut + end[0].length - 1)}` : "";
      done(null, Buffer.from(text.slice(0, cut).replace(/\r?\n/g, "\r\n") + rest, "latin1"));
    },
  });
}
