/** Lists and aborts the TCP sockets of a namespace with sock_diag. */

import { endianness } from "node:os";
import { readFileIfAny } from "../../base/storage/file.ts";
import { KernelError } from "../error.ts";
import { toBytes } from "./inet.ts";
import { AF_INET, AF_INET6 } from "../libc.ts";
import { attributes, MessageBuilder } from "../netlink/codec.ts";
import { NetlinkSocket } from "../netlink/socket.ts";
import type { NetNs, TcpConnection, TcpSocket } from "../types.ts";
import { isLoopback } from "../../base/net/address.ts";
import { fromBytes } from "../../base/net/ip-bytes.ts";

const NETLINK_SOCK_DIAG = 4;
const SOCK_DIAG_BY_FAMILY = 20;
const SOCK_DESTROY = 21;
const IPPROTO_TCP = 6;
const INET_DIAG_INFO = 2;
const ESTABLISHED = 1;
const SYN_SENT = 2;
const SYN_RECV = 3;
const FIN_WAIT1 = 4;
const FIN_WAIT2 = 5;
const CLOSE_WAIT = 8;
const LAST_ACK = 9;
const LISTEN = 10;
const CLOSING = 11;
/**
 * State bitmasks. Listing connections takes milliseconds, because the kernel walks a hash table shared by all
 * namespaces.
 */
const LISTENING = 1 << LISTEN;
const CONNECTED = (1 << ESTABLISHED) | (1 << SYN_RECV);
/** The peer's FIN has arrived, and with it all its data. */
const PEER_CLOSED = (1 << CLOSE_WAIT) | (1 << LAST_ACK) | (1 << CLOSING);
const HALF_CLOSED = PEER_CLOSED | (1 << FIN_WAIT1) | (1 << FIN_WAIT2);

/** Offsets in struct inet_diag_msg: family, state, timer, retrans, then the ports and addresses, then the queues. */
const fieldOffsets = {
  state: 1,
  localPort: 4,
  remotePort: 6,
  local: 8,
  remote: 24,
  cookie: 44,
  receiveQueue: 56,
  sendQueue: 60,
  inode: 68,
  attributes: 72,
} as const;
/** Offsets in struct tcp_info: three ages in milliseconds, then two counts of data segments. */
const infoOffsets = { sent: 44, received: 52, acked: 56, segmentsIn: 152, segmentsOut: 156 } as const;

/** Offsets of the socket's id in struct inet_diag_req_v2. */
const idOffsets = { localPort: 8, remotePort: 10, local: 12, remote: 28, cookie: 48 } as const;

const families = [AF_INET, AF_INET6] as const;

/** Listening sockets and connections of `ns`, both families. */
export function tcpSockets(ns: NetNs): TcpSocket[] {
  using socket = ns.run(() => new NetlinkSocket(NETLINK_SOCK_DIAG));
  return families.flatMap((family) => listed(socket, family, LISTENING | CONNECTED));
}

/**
 * Lists only listening sockets. It is optimized for a caller that polls for the first one, when there is usually no
 * socket at all.
 */
export function tcpListeners(ns: NetNs): TcpSocket[] {
  const used = tcpInUse(ns);
  if (used.length === 0) return [];
  using socket = ns.run(() => new NetlinkSocket(NETLINK_SOCK_DIAG));
  return used.flatMap(({ family }) => listed(socket, family, LISTENING));
}

/**
 * Lists the listening sockets, plus the open and half-closed connections of each family that has a non-loopback
 * listener.
 */
export function servingTcpSockets(ns: NetNs): TcpSocket[] {
  using socket = ns.run(() => new NetlinkSocket(NETLINK_SOCK_DIAG));
  return families.flatMap((family) => {
    const listeners = listed(socket, family, LISTENING);
    return listeners.every(({ loopback }) => loopback)
      ? listeners
      : [...listeners, ...listed(socket, family, CONNECTED | HALF_CLOSED)];
  });
}

function listed(socket: NetlinkSocket, family: number, states: number): TcpSocket[] {
  const query = new MessageBuilder(request(family, states));
  return socket.dump("list sockets", SOCK_DIAG_BY_FAMILY, query).flatMap(({ body }) => {
    if (body.length < fieldOffsets.attributes) return [];
    const info = attributes(body, fieldOffsets.attributes).get(INET_DIAG_INFO);
    const state = body.readUInt8(fieldOffsets.state);
    const field = (at: number) => (info && info.length >= at + 4 ? info.readUInt32LE(at) : 0);
    return [
      {
        state: state === LISTEN ? "listen" : (1 << state) & HALF_CLOSED ? "closing" : "connected",
        localPort: body.readUInt16BE(fieldOffsets.localPort),
        remote: addressAt(family, body, fieldOffsets.remote),
        loopback: isLocal(family, body.subarray(fieldOffsets.local, fieldOffsets.local + 16)),
        receiveQueue: body.readUInt32LE(fieldOffsets.receiveQueue),
        sendQueue: body.readUInt32LE(fieldOffsets.sendQueue),
        sentMsAgo: field(infoOffsets.sent),
        receivedMsAgo: field(infoOffsets.received),
        ackedMsAgo: field(infoOffsets.acked),
        segmentsIn: field(infoOffsets.segmentsIn),
        segmentsOut: field(infoOffsets.segmentsOut),
      } as const,
    ];
  });
}

/**
 * The number of TCP sockets (listening, outgoing and accepted) for each family that has any, from the kernel's counter.
 * Callers use it to avoid dumps, each of which walks the sockets of the whole host.
 */
function tcpInUse(ns: NetNs): { family: number; sockets: number }[] {
  // sockstat6 is missing if the kernel has no IPv6.
  const read = (family: number) =>
    readFileIfAny(`/proc/thread-self/net/sockstat${family === AF_INET ? "" : "6"}`) ?? "";
  const all = ns.run(() =>
    families.map((family) => ({ family, sockets: Number(/^TCP6?: inuse (\d+)/m.exec(read(family))?.[1] ?? 0) })),
  );
  return all.filter(({ sockets }) => sockets > 0);
}

/**
 * Lists the connections from `ns` to any of these addresses, including those in SYN_SENT, as their sockets see them.
 */
export const tcpConnectionsTo = (ns: NetNs, addresses: Pick<ReadonlySet<string>, "has">): TcpConnection[] =>
  socketsTo(ns, addresses, CONNECTED | (1 << SYN_SENT));

/** Like `tcpConnectionsTo`, but lists only the connections in SYN_SENT. */
export const tcpAttemptsTo = (ns: NetNs, addresses: ReadonlySet<string>): TcpConnection[] =>
  socketsTo(ns, addresses, 1 << SYN_SENT);

function socketsTo(ns: NetNs, addresses: Pick<ReadonlySet<string>, "has">, states: number): TcpConnection[] {
  const used = tcpInUse(ns);
  if (used.length === 0) return [];
  using socket = ns.run(() => new NetlinkSocket(NETLINK_SOCK_DIAG));
  const connected = used.filter(({ family, sockets }) => sockets > listed(socket, family, LISTENING).length);
  return connected.flatMap(({ family }) =>
    socket
      .dump("list sockets", SOCK_DIAG_BY_FAMILY, new MessageBuilder(request(family, states)))
      .flatMap(({ body }) => {
        if (body.length < fieldOffsets.attributes) return [];
        const dst = addressAt(family, body, fieldOffsets.remote);
        if (!addresses.has(dst)) return [];
        return [
          {
            src: addressAt(family, body, fieldOffsets.local),
            srcPort: body.readUInt16BE(fieldOffsets.localPort),
            dst,
            dstPort: body.readUInt16BE(fieldOffsets.remotePort),
          },
        ];
      }),
  );
}

/** An IPv4-mapped address of a dual-stack socket is returned as plain IPv4. */
function addressAt(family: number, body: Buffer, at: number): string {
  if (family === AF_INET) return fromBytes(body.subarray(at, at + 4));
  const address = body.subarray(at, at + 16);
  return fromBytes(isMapped(address) ? address.subarray(12) : address);
}

/**
 * Aborts connections in `ns`: their programs get ECONNABORTED immediately, and the peer gets a reset. Returns the
 * number aborted, which excludes those without a socket here and is 0 on kernels without INET_DIAG_DESTROY. A
 * connection that the peer has closed is skipped, because its program may still be reading a complete response.
 */
export function abortTcp(ns: NetNs, connections: readonly TcpConnection[]): number {
  if (connections.length === 0) return 0;
  using socket = ns.run(() => new NetlinkSocket(NETLINK_SOCK_DIAG));
  let aborted = 0;
  for (const { src, srcPort, dst, dstPort } of connections) {
    const local = toBytes(src);
    const remote = toBytes(dst);
    const bytes = request(local.length === 4 ? AF_INET : AF_INET6);
    bytes.writeUInt16BE(srcPort, idOffsets.localPort);
    bytes.writeUInt16BE(dstPort, idOffsets.remotePort);
    local.copy(bytes, idOffsets.local);
    remote.copy(bytes, idOffsets.remote);
    bytes.fill(0xff, idOffsets.cookie);
    try {
      const [found] = socket.request("find a connection", SOCK_DIAG_BY_FAMILY, 0, new MessageBuilder(bytes));
      // For a connection that is gone, the kernel finds the listener on its port instead.
      if (!found || (1 << found.body.readUInt8(fieldOffsets.state)) & (PEER_CLOSED | LISTENING)) continue;
      found.body.copy(bytes, idOffsets.cookie, fieldOffsets.cookie, fieldOffsets.cookie + 8);
      socket.request("abort a connection", SOCK_DESTROY, 0, new MessageBuilder(bytes));
      aborted++;
    } catch (error) {
      if (!(error instanceof KernelError)) throw error;
      if (error.code === "EOPNOTSUPP") return aborted;
      if (error.code !== "ENOENT") throw error;
    }
  }
  return aborted;
}

/** Whether `ns` has an unconnected UDP socket on a non-loopback address. */
export const hasUdpServer = (ns: NetNs): boolean =>
  unconnectedUdp(ns).some(({ family, address }) => !isLocal(family, address));

/** Lists the unconnected UDP sockets from /proc, because sock_diag for UDP is a separate kernel module. */
function unconnectedUdp(ns: NetNs): { family: number; address: Buffer; port: number; inode: number }[] {
  const tables = ns.run(() => ["udp", "udp6"].map((name) => readFileIfAny(`/proc/thread-self/net/${name}`) ?? ""));
  return [...tables.join("").matchAll(/^ *\d+: ([0-9A-F]+):([0-9A-F]{4}) 0+:0000 (?:(?: *\S+ ){6} *(\d+))?/gm)].map(
    ([, hex = "", port = "", inode = ""]) => {
      const address = Buffer.from(hex, "hex");
      // Printed as 32-bit words in host byte order.
      if (endianness() === "LE") address.swap32();
      return {
        family: address.length === 4 ? AF_INET : AF_INET6,
        address,
        port: Number.parseInt(port, 16),
        inode: Number(inode),
      };
    },
  );
}

/** The listening TCP or unconnected UDP sockets of `ns`. A wildcard address is "0.0.0.0" or "::". */
export function boundSockets(ns: NetNs, protocol: "tcp" | "udp"): { address: string; port: number }[] {
  return socketsWithInodes(ns, protocol).map(({ address, port }) => ({ address, port }));
}

/** Like `boundSockets`, with the inodes by which their processes can be found. */
export function socketsWithInodes(ns: NetNs, protocol: "tcp" | "udp"): Omit<AcceptQueue, "waiting">[] {
  if (protocol === "tcp") return acceptQueues(ns);
  return unconnectedUdp(ns).map(({ family, address, ...rest }) => ({
    ...rest,
    address: addressAt(family, address, 0),
  }));
}

export interface AcceptQueue {
  readonly address: string;
  readonly port: number;
  readonly inode: number;
  /** The number of established connections that the program has not accepted yet. */
  readonly waiting: number;
}

/** The queue of each listening TCP socket of `ns`. */
export function acceptQueues(ns: NetNs): AcceptQueue[] {
  using socket = ns.run(() => new NetlinkSocket(NETLINK_SOCK_DIAG));
  return tcpInUse(ns).flatMap(({ family }) =>
    socket
      .dump("list sockets", SOCK_DIAG_BY_FAMILY, new MessageBuilder(request(family, LISTENING)))
      .filter(({ body }) => body.length >= fieldOffsets.attributes)
      .map(({ body }) => ({
        address: addressAt(family, body, fieldOffsets.local),
        port: body.readUInt16BE(fieldOffsets.localPort),
        inode: body.readUInt32LE(fieldOffsets.inode),
        waiting: body.readUInt32LE(fieldOffsets.receiveQueue),
      })),
  );
}

/** struct inet_diag_req_v2 with an empty socket id. */
function request(family: number, states = 0): Buffer {
  const bytes = Buffer.alloc(56);
  bytes.writeUInt8(family, 0);
  bytes.writeUInt8(IPPROTO_TCP, 1);
  bytes.writeUInt8(1 << (INET_DIAG_INFO - 1), 2);
  bytes.writeUInt32LE(states, 4);
  return bytes;
}

const isLocal = (family: number, address: Buffer): boolean =>
  isLoopback(fromBytes(family === AF_INET ? address.subarray(0, 4) : address));

/** Whether an IPv6 address is IPv4-mapped (::ffff:a.b.c.d). */
const isMapped = (address: Buffer): boolean =>
  address.readUInt32BE(0) === 0 && address.readUInt32BE(4) === 0 && address.readUInt32BE(8) === 0xffff;
