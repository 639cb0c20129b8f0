/**
 * Analyses a sandbox's TCP sockets: whether its programs accept connections yet, and whether they can be stopped
 * without interrupting a client. Pure.
 */
import type { TcpSocket } from "../../kernel/types.ts";

/** A connection is idle after this long without data, unless a response is pending. */
const QUIET_MS = 2_000;

/** Whether every port has a listener on a non-loopback address. */
export function isListening(sockets: readonly TcpSocket[], ports: readonly number[]): boolean {
  const open = new Set(sockets.filter((one) => one.state === "listen" && !one.loopback).map((one) => one.localPort));
  return ports.every((port) => open.has(port));
}

/** Returns the client connections to this sandbox's listeners. */
function inbound(sockets: readonly TcpSocket[]): TcpSocket[] {
  const ports = new Set(sockets.filter((one) => one.state === "listen").map((one) => one.localPort));
  return sockets.filter((one) => one.state !== "listen" && !one.loopback && ports.has(one.localPort));
}

/**
 * Inbound connections that are in use: one side is closing, data is queued or was exchanged just now, or a request may
 * still be waiting for its response. An idle pooled connection is not: its client expects it to be closed at any time.
 */
export function busyConnections(sockets: readonly TcpSocket[]): number {
  return inbound(sockets).filter(
    (one) =>
      one.state === "closing" ||
      one.receiveQueue > 0 ||
      one.sendQueue > 0 ||
      Math.min(one.sentMsAgo, one.receivedMsAgo) < QUIET_MS ||
      mayOweResponse(one),
  ).length;
}

/**
 * Whether the client may have sent last. Within one kernel tick the timestamps show no order: a request can follow the
 * handshake or the previous response that closely. Such a tie counts as a pending request unless something disproves it.
 */
function mayOweResponse({ sentMsAgo, receivedMsAgo, ackedMsAgo, segmentsIn, segmentsOut }: TcpSocket): boolean {
  if (segmentsIn === 0) return false;
  if (segmentsOut === 0) return true;
  if (receivedMsAgo !== sentMsAgo) return receivedMsAgo < sentMsAgo;
  // The only request has a response, or the client acknowledged data after it last sent any.
  return !(segmentsIn === 1 || ackedMsAgo < receivedMsAgo);
}

/** Returns the open connections with their direction. A connection on a listening port is inbound ("called"). */
export function connectionsOf(sockets: readonly TcpSocket[]): { way: "calls" | "called"; address: string }[] {
  const ports = new Set(sockets.filter((one) => one.state === "listen").map((one) => one.localPort));
  return sockets
    .filter((one) => one.state === "connected" && !one.loopback)
    .map((one) => ({ way: ports.has(one.localPort) ? "called" : "calls", address: one.remote }));
}
