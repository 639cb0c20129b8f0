import type { Duplex } from "node:stream";

/**
 * Joins two connections, with backpressure. When one closes, the other is ended and its input discarded, so that its peer
 * still receives what was sent last, such as an error message.
 */
export function splice(a: Duplex, b: Duplex): void {
  for (const [from, to] of [
    [a, b],
    [b, a],
  ] as const) {
    const finish = () => void to.unpipe(from).resume().end();
    from.on("error", () => {}).pipe(to);
    if (from.closed) queueMicrotask(finish);
    else from.once("close", finish);
  }
}
