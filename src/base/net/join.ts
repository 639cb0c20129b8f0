import type { Duplex } from "node:stream";

/**
 * Pipes two connections into each other, with half-closes. Unlike `splice`, it closes one as soon as the other breaks,
 * so that a server that streams without end does not outlast its client.
 */
export function joinConnections(first: Duplex, second: Duplex): void {
  pipeInto(first, second);
  pipeInto(second, first);
}

function pipeInto(from: Duplex, to: Duplex): void {
  // After a clean end, buffered data may still be on its way to the other side.
  const onClose = () => (from.readableEnded && !from.errored ? to.unpipe(from).resume() : to.destroy());
  from.on("error", () => {}).pipe(to);
  if (from.destroyed) onClose();
  else from.once("close", onClose);
}
