/**
 * Table `inet skein-tunnels` filters inbound VXLAN. The kernel accepts any frame with a matching VNI from any sender.
 * This table accepts only the swarm's hosts, at the local VTEP address and on the interfaces of its link, so a container
 * cannot impersonate a host. It keeps out foreign hosts on the same segment, but only encryption stops address spoofing
 * there.
 *
 * A VTEP address on a loopback or dummy device, as on hosts that announce it to their routers, belongs to no link. Its
 * packets may arrive on any interface except those of containers and the loopback device.
 *
 * The other hosts trust this host's address, and IPsec encrypts by addresses and ports alone. So the table also drops
 * forwarded packets for their tunnels that come from a container, or that have or get this host's address. VXLAN to
 * other destinations passes, and so do the packets that this host routes for other nodes.
 *
 * Tunnel packets bypass conntrack (`notrack`). The source port differs per direction, so replies would never match, and
 * tracking would only add cost.
 */
import { isIP } from "node:net";
import { portProbeMark } from "../../base/net/port-probe.ts";
import type { ClusterNetworking } from "../types.ts";
import { encryptedSources } from "./ipsec.ts";
import {
  baseChain,
  chain,
  nftCounter,
  FILTER,
  filledSet,
  namedSet,
  type PlannedTable,
  RAW,
  SRCNAT,
  tableOf,
} from "./nft-table.ts";

/** This host's tunnel endpoint (VTEP). */
export interface TunnelEnd {
  /** The local address. Behind NAT it differs from the advertised one. */
  readonly address: string;
  /** Packets for the address arrive on the device that has it. */
  readonly wired: boolean;
  /** That device, if known. */
  readonly device?: string;
  /** The host's other devices on the same link. */
  readonly siblings?: readonly string[];
  /** The device's GSO size limit, if it exceeds the default and tunnels can use it. */
  readonly gsoMax?: number;
}

export const TUNNEL_TABLE_NAME = "skein-tunnels";
/** How long foreign senders are remembered. */
const SENDER_TTL = "1h";

/**
 * Builds the VXLAN filter. `hosts` lists the data path addresses from peer records and the addresses of gossip members,
 * in any order. `inner` lists the devices that lead to containers. A node without tunnels does not filter its own
 * input, so that other programs can use the port.
 */
export function tunnelTable(
  cluster: Pick<ClusterNetworking, "advertiseAddress" | "dataPathAddress" | "dataPathPort">,
  hosts: readonly string[],
  end: TunnelEnd,
  inner: readonly string[],
  hasTunnels = true,
): PlannedTable {
  const known = [...new Set([...hosts, cluster.dataPathAddress])].sort();
  const senders = (family: 4 | 6) =>
    filledSet(`strangers${family}`, `ipv${family}_addr`, "size 1024", "flags dynamic,timeout", `timeout ${SENDER_TTL}`);
  const six = end.address.includes(":");
  const ip = six ? "ip6" : "ip";
  const here = `${ip} daddr ${end.address} ${ip} saddr @hosts${six ? 6 : 4} accept`;
  // For IPv4, match the header's protocol field, which is read inline. nft's implicit `meta l4proto` costs a function
  // call, but IPv6 needs it because of extension headers.
  const tunnel = `${six ? "" : "ip protocol udp "}udp dport ${cluster.dataPathPort}`;
  const untracked = (side: string) => (hasTunnels ? [`${ip} ${side} ${end.address} ${tunnel} notrack accept`] : []);
  const siblings = end.siblings?.length ? `iifname != { ${end.siblings.map((name) => `"${name}"`).join(", ")} } ` : "";
  const elsewhere = end.wired ? [`${siblings}fib daddr . iif type != local`] : ["iifname @inner", 'iifname "lo"'];
  const nodes = `@hosts${six ? 6 : 4}`;
  const ownAddresses = new Set([end.address, cluster.dataPathAddress, cluster.advertiseAddress]);
  const fromHere = `${ip} saddr { ${[...ownAddresses].filter((address) => isIP(address) === (six ? 6 : 4)).join(", ")} }`;
  // Exempt packets from nodes, because a node may itself be on one of this host's bridges.
  const containerToNode = `${ip} daddr ${nodes} iifname @inner ${ip} saddr != ${nodes}`;
  const inbound = [
    // Fast path for nearly all tunnel packets. The rules below reach the same verdict with a route lookup.
    ...(end.wired && end.device !== undefined ? [`iifname "${end.device}" ${here}`] : []),
    "meta l4proto != udp accept",
    `udp dport != ${cluster.dataPathPort} accept`,
    ...elsewhere.map((match) => `${match} counter name elsewhere drop`),
    here,
    // A port probe tests the firewalls, also for a host that gossip does not know. No tunnel accepts its header.
    `@th,64,32 0x${portProbeMark.toString("hex", 0, 4)} accept`,
    "counter name strangers",
    "update @strangers4 { ip saddr counter }",
    "update @strangers6 { ip6 saddr counter }",
    "drop",
  ];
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
    namedSet(
      "inner",
      "ifname",
      inner.map((name) => `"${name}"`),
    ),
    nftCounter("strangers"),
    nftCounter("elsewhere"),
    senders(4),
    senders(6),
    baseChain("prerouting", "filter", "prerouting", RAW, [
      ...untracked("daddr"),
      `${tunnel} iifname @inner ${ip} saddr ${nodes} fib saddr . iif oif missing drop`,
    ]),
    baseChain("output", "filter", "output", RAW, untracked("saddr")),
    baseChain("forward", "filter", "forward", FILTER, [
      `${tunnel} ${containerToNode} drop`,
      // Also drop packets from the VXLAN port, because the other node would send its reply to this host's tunnels.
      `udp sport ${cluster.dataPathPort} ${containerToNode} drop`,
      // IPv6 forwards packets whose source is a local address.
      `${tunnel} ${fromHere} ${ip} daddr ${nodes} drop`,
    ]),
    chain("translated", [
      `udp sport ${encryptedSources.from}-${encryptedSources.to - 1} drop`,
      `ct original ${ip} saddr != ${nodes} drop`,
    ]),
    // Check again after NAT, because other programs masquerade too, for example VPN clients and virtual machines.
    baseChain("postrouting", "filter", "postrouting", SRCNAT + 1, [
      `ct status snat,dnat ${tunnel} ${fromHere} ${ip} daddr ${nodes} goto translated`,
    ]),
    baseChain("input", "filter", "input", FILTER, hasTunnels ? inbound : []),
  ]);
}
