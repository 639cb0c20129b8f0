/**
 * Accepts connections in batches. Node accepts one per event-loop iteration, which takes 10 ms or more in a busy
 * daemon. Each `docker` command opens a new connection, so the last of a hundred would wait a second.
 */
import net from "node:net";
import { acceptConnection } from "./epoll.ts";
import { descriptorOf } from "./socket.ts";

/** The batch is limited because its requests all start in one iteration, during which no DNS query is served. */
const BATCH_SIZE = 16;

/**
 * Makes a server on a unix socket accept further pending connections whenever Node accepts one. The additional
 * connections allow half-open, and the server's `close` does not wait for them.
 */
export function acceptBatch(server: net.Server): void {
  let isAccepting = false;
  server.on("connection", () => {
    if (isAccepting) return;
    isAccepting = true;
    try {
      for (let count = 1; count < BATCH_SIZE; count++) {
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
    return listener === undefined ? undefined : acceptConnection(listener)?.fd;
  } catch {
    // Node gets the same error in its next iteration, and handles running out of descriptors.
    return undefined;
  }
}
