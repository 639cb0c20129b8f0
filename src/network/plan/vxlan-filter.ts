/**
 * Who may speak VXLAN to this host: table `inet skein-tunnels`. The kernel's device takes any frame with its network's
 * number, whoever sends it; here only the swarm's hosts are heard, on this host's end of the tunnels and the interface
 * that has it, so that a container cannot speak for a host. This keeps strangers on the same segment out, not forgers
 * of addresses there: against those only encryption helps.
 *
 * An address on the loopback device or on a dummy, as hosts have it that tell their routers of it, belongs to no wire:
 * packets for it may come by any, but not from containers.
 *
 * Tunnels are not tracked as connections: the source port differs in both directions, so that nothing could ever be said
 * of an answer, and each packet would pay for it.
 */
import type { ClusterNetworking } from "../types.ts";
import { baseChain, counter, FILTER, filledSet, namedSet, type PlannedTable, RAW, tableOf } from "./nft-table.ts";

/** This host's end of its tunnels. */
export interface TunnelEnd {
  /** Its own address: behind address translation another than the one that the others are told. */
  readonly address: string;
  /** Packets for it come by the device that has it. */
  readonly wired: boolean;
  /** That device, as far as known. */
  readonly device?: string;
  /** What that device takes of TCP at once, where that is more than usual and tunnels can use it. */
  readonly gsoMax?: number;
}

export const TUNNEL_TABLE_NAME = "skein-tunnels";
/** How long it is remembered which strangers spoke. */
const REMEMBERED = "1h";

/**
 * `hosts`: data path addresses told in peer records and addresses of gossip members, in any order; `inner`: devices behind
 * which containers are.
 */
export function tunnelTable(
  cluster: Pick<ClusterNetworking, "dataPathAddress" | "dataPathPort">,
  hosts: readonly string[],
  end: TunnelEnd,
  inner: readonly string[],
): PlannedTable {
  const known = [...new Set([...hosts, cluster.dataPathAddress])].sort();
  const senders = (family: 4 | 6) =>
    filledSet(`strangers${family}`, `ipv${family}_addr`, "size 1024", "flags dynamic,timeout", `timeout ${REMEMBERED}`);
  const six = end.address.includes(":");
  const ip = six ? "ip6" : "ip";
  const here = `${ip} daddr ${end.address} ${ip} saddr @hosts${six ? 6 : 4} accept`;
  // A field of the header is read in line; `meta l4proto`, which nft would put there, is a call. IPv6 may have headers in between.
  const tunnel = `${six ? "" : "ip protocol udp "}udp dport ${cluster.dataPathPort}`;
  const untracked = (hook: string, side: string) =>
    baseChain(hook, "filter", hook, RAW, [`${ip} ${side} ${end.address} ${tunnel} notrack`]);
  const elsewhere = end.wired
    ? "fib daddr . iif type != local"
    : `iifname { ${inner.map((n) => `"${n}"`).join(", ")} }`;
  return tableOf("inet", TUNNEL_TABLE_NAME, [
    namedSet(
      "hosts4",
      "ipv4_addr",
      known.filter((host) => !host.includes(":")),
    ),
    namedSet(
      "hosts6",
      "ipv6_addr",
      known.filter((host) => host.includes(":")),
    ),
    counter("strangers"),
    counter("elsewhere"),
    senders(4),
    senders(6),
    untracked("prerouting", "daddr"),
    untracked("output", "saddr"),
    baseChain("input", "filter", "input", FILTER, [
      // Nearly all packets of tunnels end here. What follows asks the routing table, and comes to the same.
      ...(end.wired && end.device !== undefined ? [`iifname "${end.device}" ${here}`] : []),
      "meta l4proto != udp accept",
      `udp dport != ${cluster.dataPathPort} accept`,
      ...(end.wired || inner.length > 0 ? [`${elsewhere} counter name elsewhere drop`] : []),
      here,
      "counter name strangers",
      "update @strangers4 { ip saddr counter }",
      "update @strangers6 { ip6 saddr counter }",
      "drop",
    ]),
  ]);
}
