/**
 * Sends an unsolicited neighbour advertisement (RFC 4861, section 7.2.6) to announce an address's new MAC. For IPv4 see
 * `Rtnl.solicitNeigh`.
 */
import { macToBytes, sockaddr, toBytes } from "./inet.ts";
import * as libc from "../libc.ts";
import type { Link, NetNs } from "../types.ts";

const IPPROTO_IPV6 = 41;
const IPPROTO_ICMPV6 = 58;
const IPV6_MULTICAST_HOPS = 18;
const IPV6_MULTICAST_LOOP = 19;
/** Receivers require this hop limit, which proves that no router forwarded the packet. */
const HOPS = 255;
const ADVERTISEMENT = 136;
const OVERRIDE = 0x20;
const TARGET_MAC = 2;

/** `address` must be one of the device's. The kernel fills in the checksum. */
export function advertiseIpv6(ns: NetNs, link: Pick<Link, "index" | "mac">, address: string): void {
  const allNodes = sockaddr("ff02::1", 0);
  // sin6_scope_id
  allNodes.writeUInt32LE(link.index, 24);
  const head = Buffer.from([ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0]);
  const packet = Buffer.concat([head, toBytes(address), Buffer.from([TARGET_MAC, 1]), macToBytes(link.mac)]);
  const fd = ns.run(() => libc.socket(libc.AF_INET6, libc.SOCK_RAW | libc.SOCK_NONBLOCK, IPPROTO_ICMPV6));
  try {
    libc.setsockopt(fd, IPPROTO_IPV6, IPV6_MULTICAST_HOPS, HOPS);
    libc.setsockopt(fd, IPPROTO_IPV6, IPV6_MULTICAST_LOOP, 0);
    libc.bind(fd, sockaddr(address, 0), `bind ${address}`);
    libc.connect(fd, allNodes);
    libc.send(fd, packet);
  } finally {
    libc.close(fd);
  }
}
