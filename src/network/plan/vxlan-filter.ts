/**
 * Table `inet skein-tunnels` filters inbound VXLAN. The kernel accepts any frame with a matching VNI from any sender.
 * This table accepts only the swarm's hosts, at the local VTEP address and on the interface that has it, so a container
 * cannot impersonate a host. It keeps out foreign hosts on the same segment, but only encryption stops address spoofing
 * there.
 *
 * A VTEP address on a loopback or dummy device, as on hosts that announce it to their routers, belongs to no link. Its
 * packets may arrive on any interface except those of containers.
 *
 * Tunnel packets bypass conntrack (`notrack`). The source port differs per direction, so replies would never match, and
 * tracking would only add cost.
 */
import type { ClusterNetworking } from "../types.ts";
import { baseChain, counter, FILTER, filledSet, namedSet, type PlannedTable, RAW, tableOf } from "./nft-table.ts";

/** This host's tunnel endpoint (VTEP). */
export interface TunnelEnd {
  /** The local address. Behind NAT it differs from the advertised one. */
  readonly address: string;
  /** Packets for the address arrive on the device that has it. */
  readonly wired: boolean;
  /** That device, if known. */
  readonly device?: string;
  /** The device's GSO size limit, if it exceeds the default and tunnels can use it. */
  readonly gsoMax?: number;
}

export const TUNNEL_TABLE_NAME = "skein-tunnels";
/** How long foreign senders are remembered. */
const SENDER_TTL = "1h";

/**
 * `hosts`: data path addresses from peer records and addresses of gossip members, in any order. `inner`: the devices
 * that lead to containers. `guardsIdentities`: keep containers from sending tunnel packets to other hosts, where
 * masquerading would make them pass for this host's.
 */
export function tunnelTable(
  cluster: Pick<ClusterNetworking, "dataPathAddress" | "dataPathPort">,
  hosts: readonly string[],
  end: TunnelEnd,
  inner: readonly string[],
  guardsIdentities = false,
): PlannedTable {
  const known = [...new Set([...hosts, cluster.dataPathAddress])].sort();
  const senders = (family: 4 | 6) =>
    filledSet(`strangers${family}`, `ipv${family}_addr`, "size 1024", "flags dynamic,timeout", `timeout ${SENDER_TTL}`);
  const six = end.address.includes(":");
  const ip = six ? "ip6" : "ip";
  const here = `${ip} daddr ${end.address} ${ip} saddr @hosts${six ? 6 : 4} accept`;
  // A header field is read inline, whereas nft's implicit `meta l4proto` is a function call. IPv6 needs it, because of
  // extension headers.
  const tunnel = `${six ? "" : "ip protocol udp "}udp dport ${cluster.dataPathPort}`;
  const untracked = (hook: string, side: string) =>
    baseChain(hook, "filter", hook, RAW, [`${ip} ${side} ${end.address} ${tunnel} notrack`]);
  const fromContainer = `iifname { ${inner.map((n) => `"${n}"`).join(", ")} }`;
  const elsewhere = end.wired ? "fib daddr . iif type != local" : fromContainer;
  const forged = `${tunnel} ${ip} daddr @hosts${six ? 6 : 4} ${fromContainer} drop`;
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
    ...(guardsIdentities ? [baseChain("forward", "filter", "forward", FILTER, [forged])] : []),
    baseChain("input", "filter", "input", FILTER, [
      // Fast path for nearly all tunnel packets. The rules below reach the same verdict with a route lookup.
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
