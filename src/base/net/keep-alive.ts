import type { Socket } from "node:net";

/**
 * Ends a quiet connection 150 s after its other end has vanished, and keeps NATs and firewalls from forgetting it. Go does so with every
 * connection, by these numbers; Node with none.
 */
export const keepAlive = <S extends Socket>(socket: S): S =>
  socket.setKeepAlive({ enable: true, initialDelay: 15_000, interval: 15_000, count: 9 });
