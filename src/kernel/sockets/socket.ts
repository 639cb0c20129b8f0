/**
 * Creates sockets in other network namespaces and passes them to Node by descriptor. A socket stays in the namespace
 * where it was created, and Node would create its own asynchronously, after the thread has left.
 */
import dgram from "node:dgram";
import net from "node:net";
import { errnoOf } from "../../base/errors.ts";
import { BACKLOG } from "./epoll.ts";
import { KernelError } from "../error.ts";
import { familyOf, sockaddr } from "./inet.ts";
import * as libc from "../libc.ts";
import type { NetNs } from "../types.ts";

const SO_REUSEADDR = 2;
const IPPROTO_IP = 0;
const IP_FREEBIND = 15;
const IPPROTO_IPV6 = 41;
const IPV6_V6ONLY = 26;
const IPPROTO_SCTP = 132;

interface BindOptions {
  readonly reuse?: boolean;
  /** Allows an address that the namespace does not have yet (IP_FREEBIND). */
  readonly early?: boolean;
}

/** Creates a bound socket in the thread's current namespace. */
function bound(type: number, protocol: number, address: string, port: number, options: BindOptions = {}): number {
  const family = familyOf(address);
  const fd = libc.socket(family === 4 ? libc.AF_INET : libc.AF_INET6, type | libc.SOCK_NONBLOCK, protocol);
  try {
    if (family === 6) libc.setsockopt(fd, IPPROTO_IPV6, IPV6_V6ONLY, 1);
    if (options.reuse) libc.setsockopt(fd, libc.SOL_SOCKET, SO_REUSEADDR, 1);
    if (options.early) libc.setsockopt(fd, IPPROTO_IP, IP_FREEBIND, 1);
    libc.bind(fd, sockaddr(address, port), `bind ${address}:${port}`);
    return fd;
  } catch (error) {
    libc.close(fd);
    throw error;
  }
}

/**
 * Creates a UDP socket that sends immediately. By default Node resolves the address of each datagram first, and sends
 * it a tick later.
 */
export const datagramSocket = (family: 4 | 6): dgram.Socket =>
  dgram.createSocket({ type: `udp${family}`, lookup: (to, _, found) => found(null, to, family) });

/** A UDP socket of `ns`; port 0 lets the kernel choose. The caller closes it. */
export async function udpSocketIn(ns: NetNs, address: string, port: number): Promise<dgram.Socket> {
  const fd = ns.run(() => bound(libc.SOCK_DGRAM, 0, address, port));
  const socket = datagramSocket(familyOf(address));
  const ready = Promise.withResolvers<void>();
  socket.once("error", ready.reject);
  socket.bind({ fd }, ready.resolve);
  try {
    await ready.promise;
  } catch (error) {
    libc.close(fd);
    throw error;
  }
  socket.off("error", ready.reject);
  return socket;
}

/** Starts a TCP connection from `ns`. The socket emits the same events as one from `net.connect`. */
export function tcpConnectIn(
  ns: NetNs,
  address: string,
  port: number,
  options: Pick<net.SocketConstructorOpts, "allowHalfOpen"> = {},
): net.Socket {
  const fd = ns.run(() => bound(libc.SOCK_STREAM, 0, familyOf(address) === 4 ? "0.0.0.0" : "::", 0));
  return new net.Socket({ ...options, fd }).connect(port, address);
}

/**
 * Creates a listening TCP or bound UDP descriptor for Node in the thread's current namespace. It skips name resolution,
 * so EADDRINUSE is thrown synchronously. The caller closes it.
 */
export function hostSocket(
  protocol: "tcp" | "udp",
  address: string,
  port: number,
  options: Pick<BindOptions, "early"> = {},
): { fd: number; port: number } {
  const tcp = protocol === "tcp";
  const fd = bound(tcp ? libc.SOCK_STREAM : libc.SOCK_DGRAM, 0, address, port, { ...options, reuse: tcp });
  try {
    if (tcp) libc.listen(fd, BACKLOG, `listen ${address}:${port}`);
    return { fd, port: libc.getsockname(fd).readUInt16BE(2) };
  } catch (error) {
    libc.close(fd);
    throw error;
  }
}

/**
 * Binds a UDP descriptor to one address of the port that `wildcardFd` holds. The port is shared only during this call,
 * so it stays reserved. The address may still be tentative.
 */
export function bindBesideWildcard(wildcardFd: number, address: string, port: number): number {
  libc.setsockopt(wildcardFd, libc.SOL_SOCKET, SO_REUSEADDR, 1);
  try {
    const fd = bound(libc.SOCK_DGRAM, 0, address, port, { reuse: true, early: true });
    libc.setsockopt(fd, libc.SOL_SOCKET, SO_REUSEADDR, 0);
    return fd;
  } finally {
    libc.setsockopt(wildcardFd, libc.SOL_SOCKET, SO_REUSEADDR, 0);
  }
}

/** Creates a listening TCP descriptor in `ns`, on an address that need not exist yet. Port 0 lets the kernel choose. */
export function listeningSocketIn(ns: NetNs, address: string, port: number): { fd: number; port: number } {
  return ns.run(() => hostSocket("tcp", address, port, { early: true }));
}

/** A port that stays reserved until this object is disposed of. */
export interface PortReservation extends Disposable {
  readonly port: number;
}

/**
 * Reserves a port synchronously. Throws EADDRINUSE if it is taken and EADDRNOTAVAIL if the address is not local. An
 * empty `address` means all addresses of both families, and port 0 lets the kernel choose. Nothing listens, so a
 * connection that is not DNATed first is refused.
 */
export function bindHostPort(
  protocol: "tcp" | "udp" | "sctp",
  address: string,
  port: number,
  ns?: NetNs,
): PortReservation {
  const fds: number[] = [];
  const release = () => {
    for (const fd of fds.splice(0)) libc.close(fd);
  };
  const reserve = () => {
    let chosen = port;
    for (const bindAddress of address === "" ? ["0.0.0.0", "::"] : [address]) {
      try {
        const fd = reserveOne(protocol, bindAddress, chosen);
        fds.push(fd);
        chosen = libc.getsockname(fd).readUInt16BE(2);
      } catch (error) {
        // A host without IPv6 has no IPv6 port to reserve.
        if (address === "" && bindAddress === "::" && withoutIpv6(error)) continue;
        throw error;
      }
    }
    return chosen;
  };
  try {
    const chosen = ns ? ns.run(reserve) : reserve();
    return { port: chosen, [Symbol.dispose]: release };
  } catch (error) {
    release();
    throw error;
  }
}

function reserveOne(protocol: "tcp" | "udp" | "sctp", address: string, port: number): number {
  if (protocol === "udp") return bound(libc.SOCK_DGRAM, 0, address, port);
  const fd = bound(libc.SOCK_STREAM, protocol === "sctp" ? IPPROTO_SCTP : 0, address, port, { reuse: true });
  try {
    // SO_REUSEADDR lets the bind succeed despite TIME_WAIT sockets, and listen then detects a real conflict. Afterwards
    // the socket only holds the port, without reuse, and refuses connections instead of leaving them queued.
    libc.listen(fd, 1, `listen ${address}:${port}`);
    libc.shutdown(fd);
    libc.setsockopt(fd, libc.SOL_SOCKET, SO_REUSEADDR, 0);
    return fd;
  } catch (error) {
    libc.close(fd);
    throw error;
  }
}

function withoutIpv6(error: unknown): boolean {
  return error instanceof KernelError && ["EAFNOSUPPORT", "EADDRNOTAVAIL"].includes(errnoOf(error) ?? "");
}

/** The descriptor of a Node socket or server. Node has no public API for it. */
export function descriptorOf(socket: net.Socket | net.Server): number | undefined {
  const { _handle: handle } = socket as { readonly _handle?: { readonly fd?: unknown } | null };
  return typeof handle?.fd === "number" && handle.fd >= 0 ? handle.fd : undefined;
}
