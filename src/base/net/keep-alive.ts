import type { Socket } from "node:net";

/**
 * Enables TCP keepalive, which closes an idle connection 150 s after its peer has vanished and keeps NAT and firewall
 * entries alive. Go enables it on every connection with these values; Node does not.
 */
export const keepAlive = <S extends Socket>(socket: S): S =>
  socket.setKeepAlive({ enable: true, initialDelay: 15_000, interval: 15_000, count: 9 });
