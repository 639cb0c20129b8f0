/**
 * Completes a user's IPAM configuration: validates it with Docker's messages, and picks a subnet and a gateway if none
 * was given.
 */
import {
  contains,
  containsSubnet,
  formatIp,
  formatSubnet,
  lastOf,
  overlaps,
  parseCidr,
  parseIp,
  type Subnet,
  sizeOf,
  subnetOf,
} from "../../base/net/address.ts";
import type { AddressPoolBlock } from "../../base/net/local-pools.ts";
import { forbidden, invalid, notFound } from "../../base/errors.ts";
import type { IpamPool } from "../types.ts";

/** A block of unique local IPv6 addresses (RFC 4193) for this host, from which networks get /64s. `seed`: 5 bytes. */
export function uniqueLocalBlock(seed: Uint8Array): AddressPoolBlock {
  const hex = Buffer.from(seed).toString("hex").padEnd(10, "0");
  return { base: `fd${hex.slice(0, 2)}:${hex.slice(2, 6)}:${hex.slice(6, 10)}::/48`, size: 64 };
}

/** A validated and parsed pool. */
export interface ParsedPool {
  readonly subnet: Subnet;
  readonly range: Subnet | undefined;
  readonly gateway: bigint | undefined;
  readonly aux: readonly bigint[];
}

/**
 * Validates one pool and throws Docker's messages. The subnet may have host bits set, because users write it that way.
 */
export function parsePool(pool: IpamPool): ParsedPool {
  const parsed = parseCidr(pool.subnet);
  if (!parsed) throw invalid(`invalid network config:\ninvalid subnet ${pool.subnet}: invalid CIDR block notation`);
  const { subnet } = parsed;
  const family = subnet.family === 4 ? "IPv4" : "IPv6";
  const shown = formatSubnet(subnet);

  const addressIn = (what: string, text: string): bigint => {
    const ip = parseIp(text) ?? parseCidr(text)?.ip;
    if (!ip) throw invalid(`invalid network config:\ninvalid ${what} ${text}: invalid address`);
    if (ip.family !== subnet.family) {
      throw invalid(`invalid network config:\ninvalid ${what} ${text}: parent subnet is an ${family} block`);
    }
    if (!contains(subnet, ip)) {
      throw invalid(
        `invalid network config:\ninvalid ${what} ${text}: parent subnet ${shown} doesn't contain this address`,
      );
    }
    return ip.value;
  };

  let range: Subnet | undefined;
  if (pool.ipRange) {
    const requested = parseCidr(pool.ipRange);
    const bad = (why: string) => invalid(`invalid network config:\ninvalid ip-range ${pool.ipRange}: ${why}`);
    if (!requested) throw bad("invalid CIDR block notation");
    range = requested.subnet;
    if (range.family !== subnet.family) throw bad(`parent subnet is an ${family} block`);
    if (range.prefix < subnet.prefix) throw bad(`CIDR block is bigger than its parent subnet ${shown}`);
    if (!containsSubnet(subnet, range)) throw bad(`parent subnet ${shown} doesn't contain ip-range`);
  }
  const gateway = pool.gateway ? addressIn("gateway", pool.gateway) : undefined;
  const aux = Object.values(pool.auxAddresses ?? {}).map((text) => addressIn("auxiliary address", text));
  const seen = new Set(gateway === undefined ? [] : [gateway]);
  for (const value of aux) {
    if (seen.has(value)) throw forbidden("Address already in use");
    seen.add(value);
  }
  return { subnet, range, gateway, aux };
}

/** Returns the first subnet of `blocks` that overlaps none of `taken`, or undefined if all are used. */
export function chooseSubnet(
  blocks: readonly AddressPoolBlock[],
  taken: readonly Subnet[],
  family: 4 | 6 = 4,
): Subnet | undefined {
  const busy = taken
    .filter((takenSubnet) => takenSubnet.family === family)
    .map((takenSubnet) => ({ first: takenSubnet.base, last: lastOf(takenSubnet) }))
    .sort((a, b) => (a.first < b.first ? -1 : a.first > b.first ? 1 : 0));
  for (const block of blocks) {
    const parsed = parseCidr(block.base);
    if (!parsed || parsed.subnet.family !== family || block.size < parsed.subnet.prefix) continue;
    const end = lastOf(parsed.subnet);
    let piece = subnetOf({ family, value: parsed.subnet.base }, block.size);
    // Both sequences ascend, so each taken subnet is visited once.
    let at = 0;
    while (piece.base <= end) {
      const last = lastOf(piece);
      let hit = busy[at];
      while (hit && hit.last < piece.base) hit = busy[++at];
      if (!hit || hit.first > last) return piece;
      // Continue after the candidate or the overlapping subnet, whichever ends later.
      const next = (hit.last > last ? hit.last : last) + 1n;
      const aligned = subnetOf({ family, value: next }, block.size);
      piece = aligned.base < next ? { ...aligned, base: aligned.base + sizeOf(aligned) } : aligned;
    }
  }
  return undefined;
}

/** The subnets to avoid when choosing a pool. */
export interface TakenSubnets {
  /** Subnets of networks that exist. */
  readonly networks: readonly Subnet[];
  /** Destinations of the host's routes. Requested subnets may overlap them; chosen ones avoid them. */
  readonly hostRoutes: readonly Subnet[];
  readonly blocks: readonly AddressPoolBlock[];
}

/**
 * Completes the pools of a local network: at least one per enabled family, each with a gateway (the first address of
 * the range or subnet) unless the driver needs none.
 */
export function completePools(
  requested: readonly IpamPool[],
  wants: { ipv4: boolean; ipv6: boolean; gateway: Record<4 | 6, boolean> },
  around: TakenSubnets,
): IpamPool[] {
  const done: IpamPool[] = [];
  const mine: Subnet[] = [];
  const add = (pool: IpamPool) => {
    const parsed = parsePool(pool);
    if ([...around.networks, ...mine].some((takenSubnet) => overlaps(takenSubnet, parsed.subnet))) {
      throw forbidden("Pool overlaps with other one on this address space");
    }
    mine.push(parsed.subnet);
    const gateway = parsed.gateway ?? (wants.gateway[parsed.subnet.family] ? firstFree(parsed) : undefined);
    done.push({
      subnet: formatSubnet(parsed.subnet),
      ...(pool.ipRange ? { ipRange: pool.ipRange } : {}),
      ...(gateway === undefined ? {} : { gateway: formatIp({ family: parsed.subnet.family, value: gateway }) }),
      ...(pool.auxAddresses && Object.keys(pool.auxAddresses).length > 0 ? { auxAddresses: pool.auxAddresses } : {}),
    });
  };
  for (const pool of requested) {
    if (pool.subnet) add(pool);
    else if (pool.ipRange || pool.gateway || Object.keys(pool.auxAddresses ?? {}).length > 0) {
      throw invalid("invalid network config:\nan ip-range, gateway or auxiliary address needs its subnet");
    }
  }
  const has = (family: 4 | 6) => mine.some((subnet) => subnet.family === family);
  for (const family of [4, 6] as const) {
    if (!(family === 4 ? wants.ipv4 : wants.ipv6) || has(family)) continue;
    const chosen = chooseSubnet(around.blocks, [...around.networks, ...around.hostRoutes, ...mine], family);
    if (!chosen) {
      throw notFound(
        `could not find an available, non-overlapping IPv${family} address pool among the defaults to assign to the network` +
          exhaustionText(around, family),
      );
    }
    add({ subnet: formatSubnet(chosen) });
  }
  return done;
}

/** Docker's message ends without a cause. A VPN's route often covers all pools. */
function exhaustionText({ blocks, networks, hostRoutes }: TakenSubnets, family: 4 | 6): string {
  const free = chooseSubnet(blocks, networks, family);
  const route = free && hostRoutes.find((candidate) => overlaps(candidate, free));
  const cause = route ? `this host's route to ${formatSubnet(route)} hides the free ones` : "none is free";
  const pruning = route ? "" : "remove unused networks, ";
  return `: ${cause}; ${pruning}give the network a subnet, or add a pool to the setting default-address-pools`;
}

function firstFree(pool: ParsedPool): bigint {
  const skip = new Set(pool.aux);
  // A range is meant for containers, but Docker still takes the gateway from its start.
  const start = pool.range?.base ?? pool.subnet.base;
  let value = start === pool.subnet.base ? start + 1n : start;
  while (skip.has(value)) value++;
  if (value > lastOf(pool.subnet)) throw forbidden("no available addresses on this pool");
  return value;
}
