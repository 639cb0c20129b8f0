/**
 * IPv6 on overlay networks. An endpoint's IPv6 address has the same offset in its subnet as its IPv4 address: 10.0.1.5
 * in 10.0.1.0/24 maps to fd00:1::5 in fd00:1::/64. One pool and one gossip record therefore serve both families,
 * Docker's records are unchanged, and every node can derive either address from the other.
 *
 * Docker nodes must see such a network as IPv4-only, or they would assign its IPv6 addresses to their load balancers.
 */
import { contains, formatIp, type Ip, lastOf, parseCidr, parseIp, plainIp, type Subnet } from "./address.ts";

/** A network's IPv4 subnet and the IPv6 range that it maps to. */
export interface DualStack {
  readonly v4: Subnet;
  readonly v6: Subnet;
  /** The part of `v6` that endpoints use: the requested IP range, or else the whole subnet. */
  readonly within: Subnet;
}

export interface DualStackPool {
  readonly subnet: string;
  readonly ipRange?: string;
}

/**
 * Returns undefined for a single-stack network, and if the IPv6 range is smaller than the IPv4 subnet. A dual-stack
 * network has one subnet per family, so only the first of each counts.
 */
export function dualStackOf(pools: readonly DualStackPool[]): DualStack | undefined {
  let v4: Subnet | undefined;
  let v6: Subnet | undefined;
  let within: Subnet | undefined;
  for (const pool of pools) {
    const subnet = parseCidr(pool.subnet)?.subnet;
    if (subnet?.family === 4) v4 ??= subnet;
    if (subnet?.family !== 6 || v6) continue;
    v6 = subnet;
    within = (pool.ipRange && parseCidr(pool.ipRange)?.subnet) || subnet;
  }
  if (!v4 || !v6 || !within || 128 - within.prefix < 32 - v4.prefix) return undefined;
  return { v4, v6, within };
}

/** Maps an IPv4 address, plain or CIDR, to its plain IPv6 address. Returns undefined if it is outside the subnet. */
export function toIpv6({ v4, within }: DualStack, address: string): string | undefined {
  const ip = parseIp(plainIp(address));
  return ip && contains(v4, ip) ? formatIp({ family: 6, value: within.base + (ip.value - v4.base) }) : undefined;
}

/** Maps an IPv6 address, plain or CIDR, to its plain IPv4 address. Returns undefined if it has none. */
export function toIpv4({ v4, within }: DualStack, address: string): string | undefined {
  const ip = parseIp(plainIp(address));
  if (ip?.family !== 6) return undefined;
  const twin: Ip = { family: 4, value: v4.base + (ip.value - within.base) };
  return ip.value >= within.base && twin.value <= lastOf(v4) ? formatIp(twin) : undefined;
}
