/**
 * Arithmetic on IP addresses and subnets. Addresses are integers, so ranges are comparisons. `ipaddr.js` lacks the
 * arithmetic that the allocators need.
 */
import { isIPv4, isIPv6 } from "node:net";
import { fromBytes, ipv4Bytes, ipv6Bytes } from "./ip-bytes.ts";

export type Family = 4 | 6;

export interface Ip {
  readonly family: Family;
  readonly value: bigint;
}

/** A subnet; `base` has no host bits. */
export interface Subnet {
  readonly family: Family;
  readonly base: bigint;
  readonly prefix: number;
}

const width = (family: Family): number => (family === 4 ? 32 : 128);

/** Parses a plain address; undefined for anything else (CIDR, zone, garbage). */
export function parseIp(text: string): Ip | undefined {
  if (isIPv4(text)) return { family: 4, value: BigInt(ipv4Bytes(text).readUInt32BE()) };
  if (!isIPv6(text) || text.includes("%")) return undefined;
  const bytes = ipv6Bytes(text);
  return { family: 6, value: (bytes.readBigUInt64BE(0) << 64n) | bytes.readBigUInt64BE(8) };
}

export function formatIp(ip: Ip): string {
  const bytes = Buffer.alloc(ip.family === 4 ? 4 : 16);
  if (ip.family === 4) bytes.writeUInt32BE(Number(ip.value));
  else {
    bytes.writeBigUInt64BE(ip.value >> 64n, 0);
    bytes.writeBigUInt64BE(ip.value & 0xffff_ffff_ffff_ffffn, 8);
  }
  return fromBytes(bytes);
}

/** Returns the canonical form of an address. An IPv4-mapped address (::ffff:a.b.c.d) becomes plain IPv4. */
export function canonicalIp(text: string): string | undefined {
  const ip = parseIp(text);
  if (!ip) return undefined;
  const isMapped = ip.family === 6 && ip.value >> 32n === 0xffffn;
  return formatIp(isMapped ? { family: 4, value: ip.value & 0xffff_ffffn } : ip);
}

/** Parses "address/prefix" into the address and its subnet. */
export function parseCidr(text: string): { ip: Ip; subnet: Subnet } | undefined {
  const slash = text.indexOf("/");
  if (slash < 0) return undefined;
  const ip = parseIp(text.slice(0, slash));
  const tail = text.slice(slash + 1);
  if (!ip || !/^\d{1,3}$/.test(tail)) return undefined;
  const prefix = Number(tail);
  if (prefix > width(ip.family)) return undefined;
  return { ip, subnet: subnetOf(ip, prefix) };
}

/** The subnet of an IPv4 "address/prefix"; undefined for anything else. */
export function parseIpv4Subnet(text: string): Subnet | undefined {
  const subnet = parseCidr(text)?.subnet;
  return subnet?.family === 4 ? subnet : undefined;
}

/** An IPv4 address; undefined for anything else. */
export function parseIpv4(text: string): Ip | undefined {
  const ip = parseIp(text);
  return ip?.family === 4 ? ip : undefined;
}

/** The first host address of a subnet, which is its default gateway. */
export function firstIn(subnet: Subnet): Ip {
  return { family: subnet.family, value: subnet.base + 1n };
}

/** The subnet with this prefix length that contains the address. */
export function subnetOf(ip: Ip, prefix: number): Subnet {
  const hostBits = BigInt(width(ip.family) - prefix);
  return { family: ip.family, base: (ip.value >> hostBits) << hostBits, prefix };
}

export function formatSubnet(subnet: Subnet): string {
  return `${formatIp({ family: subnet.family, value: subnet.base })}/${subnet.prefix}`;
}

/** Number of addresses in a subnet. */
export function sizeOf(subnet: Subnet): bigint {
  return 1n << BigInt(width(subnet.family) - subnet.prefix);
}

export function lastOf(subnet: Subnet): bigint {
  return subnet.base + sizeOf(subnet) - 1n;
}

export function contains(subnet: Subnet, ip: Ip): boolean {
  return subnet.family === ip.family && ip.value >= subnet.base && ip.value <= lastOf(subnet);
}

export function containsSubnet(outer: Subnet, inner: Subnet): boolean {
  return outer.family === inner.family && inner.base >= outer.base && lastOf(inner) <= lastOf(outer);
}

export function overlaps(a: Subnet, b: Subnet): boolean {
  return a.family === b.family && a.base <= lastOf(b) && b.base <= lastOf(a);
}

/** "10.0.1.3/24" or "10.0.1.3" without its prefix. */
export function plainIp(text: string): string {
  const slash = text.indexOf("/");
  return slash < 0 ? text : text.slice(0, slash);
}

/** Docker's MAC for an IPv4 address: 02:42 and its four bytes. */
export function macOf(ipv4: Ip): string {
  const n = Number(ipv4.value);
  return formatMac([0x02, 0x42, n >>> 24, (n >>> 16) & 255, (n >>> 8) & 255, n & 255]);
}

/** 02:42 and four random bytes. */
export function randomMac(random: (size: number) => Uint8Array): string {
  return formatMac([0x02, 0x42, ...random(4)]);
}

export function isMac(text: string): boolean {
  return /^[0-9a-f]{2}(:[0-9a-f]{2}){5}$/i.test(text);
}

/** Whether a device can have this MAC address, which excludes multicast addresses and the one that is all zeros. */
export const isUnicastMac = (text: string): boolean =>
  isMac(text) && Number.parseInt(text.slice(0, 2), 16) % 2 === 0 && text !== "00:00:00:00:00:00";

/** Returns the canonical form of a MAC address. Like Docker, it also accepts 02-42-AC-11-00-02 and 0242.ac11.0002. */
export function canonicalMac(text: string): string | undefined {
  if (!/^(?:[0-9a-f]{2}([:-])[0-9a-f]{2}(?:\1[0-9a-f]{2}){4}|[0-9a-f]{4}(?:\.[0-9a-f]{4}){2})$/i.test(text))
    return undefined;
  return formatMac([...Buffer.from(text.replace(/[:.-]/g, ""), "hex")]);
}

function formatMac(bytes: number[]): string {
  return bytes.map((byte) => byte.toString(16).padStart(2, "0")).join(":");
}

/**
 * Whether a host is the name localhost or a loopback address, which may be in brackets, have a zone or be IPv4-mapped.
 */
export function isLoopback(host: string): boolean {
  const address = canonicalIp(host.replace(/^\[(.*)\]$/, "$1").replace(/%.*/, "")) ?? "";
  return host === "localhost" || address === "::1" || address.startsWith("127.");
}
