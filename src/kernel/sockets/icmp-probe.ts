/**
 * Sends unfragmented ICMP echo requests of a given size, to test whether such packets reach a host. IP_PMTUDISC_PROBE
 * bypasses the kernel's path MTU cache, so that an increased MTU is detected.
 */

import { type Clock, sleep } from "../../base/time/clock.ts";
import { errnoOf } from "../../base/errors.ts";
import { backoffDelay } from "../../base/time/backoff.ts";
import { familyOf, sockaddr } from "./inet.ts";
import * as libc from "../libc.ts";
import type { NetNs } from "../types.ts";

const IPPROTO_IP = 0;
const IPPROTO_ICMP = 1;
const IPPROTO_IPV6 = 41;
const IPPROTO_ICMPV6 = 58;
const IP_MTU_DISCOVER = 10;
const IPV6_MTU_DISCOVER = 23;
const PMTUDISC_PROBE = 3;
const headers = { 4: 20, 6: 40 } as const;
const ICMP_HEADER = 8;
const MAX_IP_HEADER = 60;
/** Makes `recv` return the packet's full length. */
const MSG_TRUNC = 0x20;
const types = { 4: { request: 8, reply: 0 }, 6: { request: 128, reply: 129 } } as const;
const pollBackoff = { firstMs: 1, maxMs: 20 };

export interface EchoOptions {
  readonly from: string;
  readonly to: string;
  /** The size of the whole IP packet in bytes. */
  readonly size: number;
  readonly timeoutMs: number;
  readonly clock: Clock;
  /** The namespace to send from; by default the process's. */
  readonly ns?: NetNs;
  readonly signal?: AbortSignal;
  /** The first word of the payload, by which rules can recognize the packet. */
  readonly tag?: number | undefined;
}

let sequence = 0;

/** Resolves to true if the host replied in time, and to false if it did not or the packet is too big to send. */
export async function echo(options: EchoOptions): Promise<boolean> {
  const family = familyOf(options.to);
  const fd = options.ns ? options.ns.run(() => open(options)) : open(options);
  try {
    const packet = request(family, options.size, options.tag);
    try {
      libc.send(fd, packet);
    } catch (error) {
      if (["EMSGSIZE", "EHOSTUNREACH", "ENETUNREACH", "ENOBUFS", "EPERM"].includes(errnoOf(error) ?? "")) return false;
      throw error;
    }
    return await awaitReply(fd, family, packet, options);
  } finally {
    libc.close(fd);
  }
}

function open({ from, to }: Pick<EchoOptions, "from" | "to">): number {
  const v4 = familyOf(to) === 4;
  const type = libc.SOCK_RAW | libc.SOCK_NONBLOCK;
  const fd = libc.socket(v4 ? libc.AF_INET : libc.AF_INET6, type, v4 ? IPPROTO_ICMP : IPPROTO_ICMPV6);
  try {
    if (v4) libc.setsockopt(fd, IPPROTO_IP, IP_MTU_DISCOVER, PMTUDISC_PROBE);
    else libc.setsockopt(fd, IPPROTO_IPV6, IPV6_MTU_DISCOVER, PMTUDISC_PROBE);
    libc.bind(fd, sockaddr(from, 0), `bind ${from}`);
    // Connecting restricts the raw socket to packets from that host.
    libc.connect(fd, sockaddr(to, 0), `connect ${to}`);
    return fd;
  } catch (error) {
    libc.close(fd);
    throw error;
  }
}

/** Builds an ICMP header padded with zeros. For IPv6 the kernel fills in the checksum. */
function request(family: 4 | 6, size: number, tag = 0): Buffer {
  const packet = Buffer.alloc(Math.max(ICMP_HEADER + 4, size - headers[family]));
  packet.writeUInt32BE(tag, ICMP_HEADER);
  packet.writeUInt8(types[family].request, 0);
  packet.writeUInt16BE(process.pid & 0xffff, 4);
  sequence = (sequence + 1) & 0xffff;
  packet.writeUInt16BE(sequence, 6);
  if (family === 4) {
    let sum = 0;
    for (let at = 0; at < ICMP_HEADER + 4; at += 2) sum += packet.readUInt16BE(at);
    sum = (sum & 0xffff) + (sum >> 16);
    packet.writeUInt16BE(~((sum & 0xffff) + (sum >> 16)) & 0xffff, 2);
  }
  return packet;
}

async function awaitReply(fd: number, family: 4 | 6, sent: Buffer, options: EchoOptions): Promise<boolean> {
  const { clock, timeoutMs, signal } = options;
  const until = clock.steady() + timeoutMs;
  const buffer = Buffer.alloc(1 << 16);
  for (let attempt = 0; ; attempt++) {
    for (let length = received(fd, buffer); length >= 0; length = received(fd, buffer)) {
      // Raw IPv4 sockets include the IP header.
      const at = family === 4 ? ((buffer[0] ?? 0) & 15) * 4 : 0;
      if (length < at + ICMP_HEADER || buffer[at] !== types[family].reply) continue;
      if (buffer.compare(sent, 4, ICMP_HEADER, at + 4, at + ICMP_HEADER) === 0) return true;
    }
    const left = until - clock.steady();
    if (left <= 0) return false;
    await sleep(clock, Math.min(backoffDelay(pollBackoff, attempt), left), signal);
  }
}

/** Returns -1 if nothing is queued. An ICMP error (EMSGSIZE, unreachable) is treated as a missing reply. */
function received(fd: number, buffer: Buffer, flags = 0): number {
  try {
    return libc.recv(fd, buffer, flags);
  } catch {
    return -1;
  }
}

/** A socket that stays open for many echoes to one address. The kernel queues what arrives until it is read. */
export interface EchoSocket extends Disposable {
  /** A packet that cannot be sent counts as lost. `tag` replaces the socket's. */
  send(size: number, tag?: number): void;
  /** What arrived from the address since the last call: its own requests, and the sizes of its replies. */
  read(): { readonly requests: number; readonly replies: readonly number[] };
}

export function echoSocket(ends: Pick<EchoOptions, "from" | "to" | "ns" | "tag">): EchoSocket {
  const family = familyOf(ends.to);
  const fd = ends.ns ? ends.ns.run(() => open(ends)) : open(ends);
  return {
    send(size, tag = ends.tag) {
      try {
        libc.send(fd, request(family, size, tag));
      } catch {
        // Unreachable, too big, or dropped by a local firewall.
      }
    },
    read() {
      const head = Buffer.alloc(MAX_IP_HEADER + ICMP_HEADER);
      const seen = { requests: 0, replies: [] as number[] };
      // A pending ICMP error fails one read even if packets are queued, so reading stops only at the second failure.
      for (let failures = 0; failures < 2;) {
        const length = received(fd, head, MSG_TRUNC);
        const type = head[family === 4 ? ((head[0] ?? 0) & 15) * 4 : 0];
        if (length < 0) failures++;
        else if (type === types[family].request) seen.requests++;
        else if (type === types[family].reply) seen.replies.push(family === 4 ? length : length + headers[6]);
      }
      return seen;
    },
    [Symbol.dispose]: () => libc.close(fd),
  };
}
