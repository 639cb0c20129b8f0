/**
 * Requests whose lines end in LF alone, as people write them for `nc` and `socat`, and as Go takes them. Node's parser has no
 * switch for that but the one that lets everything pass. So a connection whose first head it has refused for it gets a second
 * one, through which that head comes mended. What follows the head is passed on as it is.
 */
import type { Server } from "node:http";
import { Socket } from "node:net";
import { type Duplex, duplexPair, Transform } from "node:stream";
import { takenFromParser } from "./hijack.ts";

const headEnd = /\n\r?\n/;
const taken = new WeakSet<Duplex>();

/** For `clientError`. True where the connection is served from here, from now on or already. */
export function acceptLfRequest(server: Server, error: Error, socket: Duplex, maxHead: number): boolean {
  if (taken.has(socket)) return true;
  const { rawPacket } = error as Error & { rawPacket?: Buffer };
  if (!rawPacket || !(socket instanceof Socket) || socket.bytesRead !== rawPacket.length) return false;
  if (!hasBareHead(rawPacket.toString("latin1"))) return false;
  taken.add(socket);
  takenFromParser(socket).removeAllListeners("end");
  const [ours, theirs] = duplexPair();
  const mended = mendHead(maxHead);
  mended.write(rawPacket);
  ours.on("error", () => socket.destroy());
  socket.pipe(mended).pipe(ours).pipe(socket);
  socket.once("close", () => theirs.destroy());
  theirs.once("close", () => (theirs.writableFinished ? socket.destroySoon() : socket.destroy()));
  server.emit("connection", theirs);
  return true;
}

/** Not a request that was understood, with nonsense behind it: that has been served. */
function hasBareHead(text: string): boolean {
  const end = headEnd.exec(text);
  const head = end ? text.slice(0, end.index + end[0].length) : text;
  return /^[A-Z]+ \S+ HTTP\/1\.[01]\r?\n/.test(head) && /(?<!\r)\n/.test(head);
}

/** One request only: to find the next head, the body would have to be understood. */
function mendHead(maxHead: number): Transform {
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
      // One that is too long is the parser's to refuse.
      const cut = end ? searched + end.index + 1 : text.length;
      const rest = end ? `Connection: close\r\n\r\n${text.slice(cut + end[0].length - 1)}` : "";
      done(null, Buffer.from(text.slice(0, cut).replace(/\r?\n/g, "\r\n") + rest, "latin1"));
    },
  });
}
