import { Socket } from "node:net";
import type { Duplex } from "node:stream";

/** Reading pauses while this much waits to be written. */
const MAX_PENDING_BYTES = 512 * 1024;

/**
 * Joins two connections, with backpressure. When one closes, the other is ended and its input discarded, so that its
 * peer still receives what was sent last, such as an error message. No other listener may keep the chunks that the
 * connections emit, because a chunk may be freed once it is written.
 */
export function splice(a: Duplex, b: Duplex): void {
  forward(a, b);
  forward(b, a);
}

function forward(from: Duplex, to: Duplex): void {
  // Between two sockets, chunks can be freed early: a socket allocates each chunk that it reads, and is done with a
  // chunk once it is written.
  const isOwner = from instanceof Socket && to instanceof Socket;
  const onData = (chunk: Buffer) => {
    // TLS delivers 16 KiB at a time. The chunks of one turn of the event loop are written together.
    if (!to.writableCorked) {
      to.cork();
      setImmediate(() => to.uncork());
    }
    const hasRoom = to.write(chunk, isOwner ? () => free(chunk) : undefined);
    if (!hasRoom && to.writableLength >= MAX_PENDING_BYTES) from.pause();
  };
  from.on("error", () => {});
  from.on("data", onData);
  if (from.readableEnded) to.end();
  else from.once("end", () => to.end());
  to.on("drain", () => from.resume());
  const finish = () => void from.off("data", onData).resume().end();
  if (to.closed) queueMicrotask(finish);
  else to.once("close", finish);
  from.resume();
}

/**
 * Releases a chunk's memory immediately. Left to the garbage collector, the chunks of a fast stream cause several full
 * collections a second.
 */
function free({ buffer, byteLength }: Buffer): void {
  if (buffer instanceof ArrayBuffer && buffer.byteLength === byteLength) buffer.transfer(0);
}
