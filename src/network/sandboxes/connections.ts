/**
 * Analyses a sandbox's TCP sockets: whether its programs accept connections yet, and whether they can be stopped
 * without interrupting a client. Pure.
 */
import type { TcpSocket } from "../../kernel/types.ts";

/** A connection is idle after this long without data, unless a response is pending. */
const QUIET_MS = 2_000;

/** Returns the ports that have no listener on a non-loopback address. */
export function closedPorts(sockets: readonly TcpSocket[], ports: readonly number[]): number[] {
  const open = new Set(
    sockets.filter((socket) => socket.state === "listen" && !socket.loopback).map((socket) => socket.localPort),
  );
  return ports.filter((port) => !open.has(port));
}

/** Returns the client connections to this sandbox's listeners. */
function inbound(sockets: readonly TcpSocket[]): TcpSocket[] {
  const ports = new Set(sockets.filter((socket) => socket.state === "listen").map((socket) => socket.localPort));
  return sockets.filter((socket) => socket.state !== "listen" && !socket.loopback && ports.has(socket.localPort));
}

/**
 * Counts the inbound connections that are in use: one side is closing, data is queued or was exchanged just now, or a
 * request may still be waiting for its response. An idle pooled connection does not count, because its client expects
 * it to be closed at any time.
 */
export function busyConnections(sockets: readonly TcpSocket[]): number {
  return inbound(sockets).filter(
    (socket) =>
      socket.state === "closing" ||
      socket.receiveQueue > 0 ||
      socket.sendQueue > 0 ||
      Math.min(socket.sentMsAgo, socket.receivedMsAgo) < QUIET_MS ||
      mayOweResponse(socket),
  ).length;
}

/**
 * Whether the client may have sent last. Within one kernel tick the timestamps show no order: a request can follow the
 * handshake or the previous response that closely. Such a tie counts as a pending request unless something disproves
 * it.
 */
function mayOweResponse({ sentMsAgo, receivedMsAgo, ackedMsAgo, segmentsIn, segmentsOut }: TcpSocket): boolean {
  if (segmentsIn === 0) return false;
  if (segmentsOut === 0) return true;
  if (receivedMsAgo !== sentMsAgo) return receivedMsAgo < sentMsAgo;
  // Nothing is pending if the only request has a response, or if the client acknowledged data after it last sent any.
  return !(segmentsIn === 1 || ackedMsAgo < receivedMsAgo);
}

/** Returns the open connections with their direction. A connection on a listening port is inbound ("called"). */
export function connectionsOf(sockets: readonly TcpSocket[]): { way: "calls" | "called"; address: string }[] {
  const ports = new Set(sockets.filter((socket) => socket.state === "listen").map((socket) => socket.localPort));
  return sockets
    .filter((socket) => socket.state === "connected" && !socket.loopback)
    .map((socket) => ({ way: ports.has(socket.localPort) ? "called" : "calls", address: socket.remote }));
}
