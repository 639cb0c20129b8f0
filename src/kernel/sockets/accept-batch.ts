/**
 * Node accepts one connection in each turn. A busy daemon's turns take ten milliseconds and more, and each command of `docker` is a
 * new connection: the last of a hundred would wait a second before it is heard.
 */
import net from "node:net";
import { accept } from "./epoll.ts";
import { descriptorOf } from "./socket.ts";

/** Not all that wait: their requests are begun in one turn, in which no name is answered. */
const IN_ONE_TURN = 16;

/** For a server that listens on a unix socket. The further connections may be half-open, and its `close` does not wait for them. */
export function acceptBatch(server: net.Server): void {
  let isAccepting = false;
  server.on("connection", () => {
    if (isAccepting) return;
    isAccepting = true;
    try {
      for (let count = 1; count < IN_ONE_TURN; count++) {
        const fd = next(server);
        if (fd === undefined) return;
        server.emit("connection", new net.Socket({ fd, allowHalfOpen: true }));
      }
    } finally {
      isAccepting = false;
    }
  });
}

function next(server: net.Server): number | undefined {
  const listener = descriptorOf(server);
  try {
    return listener === undefined ? undefined : accept(listener)?.fd;
  } catch {
    // Node meets the same in its next turn, and knows what to do when no descriptor is left.
    return undefined;
  }
}
