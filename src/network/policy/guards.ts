/**
 * Plans the table `skein-ports`, which guards the ports of an overlay's bridge against containers that craft their own
 * frames. It runs before the bridge learns a source MAC, and needs no connection tracking. Pure.
 */
import { lastOf, parseCidr, parseIp } from "../../base/net/address.ts";
import type { Attached } from "../plan/inputs.ts";
import { baseChain, chain, namedSet, type PlannedTable, RAW, type TablePart, tableOf } from "../plan/nft-table.ts";
import type { EndpointState, NetworkState } from "../state.ts";
import { endpointAddresses, ipFamilies, NEIGHBOUR_DISCOVERY, subnetIn } from "./rules.ts";

export interface GuardedPorts {
  /** The ports whose sources are checked. */
  readonly senders: readonly Attached[];
  /**
   * Whether `senders` lists all local endpoints. If so, frames from any unlisted port except the tunnel are dropped.
   */
  readonly isEveryPort: boolean;
  /** Ports that receive only packets for their own addresses. */
  readonly closed: readonly Attached[];
  /** The `senders` with enforced egress rules, which must not route through another container. */
  readonly restricted: readonly Attached[];
}

/** VLAN frames are dropped because they would bypass br_netfilter, and the receiver accepts VLAN 0 as untagged. */
export const DROP_VLAN = "ether type { 8021q, 8021ad } drop";
/** The target address of a neighbour advertisement, which nft 1.0.6 has no name for. */
const TARGET = "@th,64,128";

const hex = (value: bigint): string => `0x${value.toString(16)}`;
const portOf = ({ outerName }: EndpointState): string => `"${outerName}"`;

export const portSet = (name: string, ports: readonly Attached[]): TablePart =>
  namedSet(
    name,
    "ifname",
    ports.map(({ endpoint }) => portOf(endpoint)),
  );

/** The sets `sources4` and `sources6`: each port with its own MAC and address. */
export const sourceSets = (ports: readonly Attached[]): TablePart[] =>
  ipFamilies.map(({ family, type }) =>
    namedSet(
      `sources${family}`,
      `ifname . ether_addr . ${type}`,
      ports.flatMap(({ endpoint }) =>
        endpointAddresses(endpoint, family).map((address) => `${portOf(endpoint)} . ${endpoint.mac} . ${address}`),
      ),
    ),
  );

export const OWN_SOURCE_4 = "iifname . ether saddr . ip saddr @sources4";
export const OWN_SOURCE_6 = "iifname . ether saddr . ip6 saddr @sources6";
export const OWN_ARP = "iifname . arp saddr ether . arp saddr ip @sources4";

export function guardTable(network: NetworkState, ports: GuardedPorts): PlannedTable {
  return tableOf("bridge", "skein-ports", [
    ...(ports.senders.length > 0 ? sending(network, ports) : []),
    ...(ports.closed.length > 0 ? receiving(ports.closed) : []),
  ]);
}

/**
 * Builds the rules that keep each port from using another endpoint's MAC or address. Sources outside the subnet pass,
 * without an identity, so that a VPN container can route its clients.
 */
function sending(network: NetworkState, { senders, isEveryPort, restricted }: GuardedPorts): TablePart[] {
  const v4 = subnetIn(network, 4);
  const v6 = subnetIn(network, 6);
  const targets = senders.flatMap(({ endpoint }) =>
    endpointAddresses(endpoint, 6).map(
      (address) => `iifname ${portOf(endpoint)} ${TARGET} ${hex(parseIp(address)?.value ?? 0n)} return`,
    ),
  );
  return [
    namedSet(
      "macs",
      "ifname . ether_addr",
      senders.map(({ endpoint }) => `${portOf(endpoint)} . ${endpoint.mac}`),
    ),
    ...sourceSets(senders),
    // These are rules instead of a set, because libnftables 1.0.2 allows no raw payload in a concatenation. Only
    // neighbour advertisements reach this chain.
    chain("advertising", [...targets, "drop"]),
    ...(isEveryPort ? [] : [portSet("senders", senders)]),
    portSet("restricted", restricted),
    chain(
      "confined",
      network.spec.ingress
        ? [`${OWN_SOURCE_4} return`, "ether type != arp drop"]
        : // Every container forwards packets, and so would carry these past the sender's egress rules.
          [
            ...v4.map((subnet) => `ip saddr ${subnet} ip daddr { ${subnet}, 224.0.0.0/3 } return`),
            ...v6.map((subnet) => `ip6 saddr ${subnet} ip6 daddr { ${subnet}, ff00::/8 } return`),
            `${NEIGHBOUR_DISCOVERY} ip6 daddr { ${[...v6, "fe80::/10", "ff00::/8"].join(", ")} } return`,
            "ether type != arp drop",
          ],
    ),
    baseChain("sending", "filter", "prerouting", RAW, [
      isEveryPort ? 'iifname "vxlan*" accept' : "iifname != @senders accept",
      DROP_VLAN,
      ...(restricted.length > 0 ? ["iifname @restricted jump confined"] : []),
      `${OWN_SOURCE_4} accept`,
      "iifname . ether saddr != @macs drop",
      ...v4.flatMap((subnet) => [`ip saddr ${subnet} drop`, `${OWN_ARP} accept`, `arp saddr ip ${subnet} drop`]),
      "icmpv6 type { nd-router-advert, nd-redirect } drop",
      ...v6.flatMap((subnet) => [
        `icmpv6 type nd-neighbor-advert ${targetIn(subnet)} jump advertising`,
        `${OWN_SOURCE_6} accept`,
        `ip6 saddr ${subnet} drop`,
      ]),
    ]),
  ];
}

function targetIn(cidr: string): string {
  const subnet = parseCidr(cidr)?.subnet;
  return subnet ? `${TARGET} >= ${hex(subnet.base)} ${TARGET} <= ${hex(lastOf(subnet))}` : "";
}

/**
 * Builds the rules that let a closed port receive only packets for its own address. `filter.ts` judges by that address,
 * but a task would also accept broadcasts and its addresses on other networks.
 */
const receiving = (closed: readonly Attached[]): TablePart[] => [
  portSet("closed", closed),
  ...ipFamilies.map(({ family, type }) =>
    namedSet(
      `closed${family}`,
      `ifname . ${type}`,
      closed.flatMap(({ endpoint }) =>
        endpointAddresses(endpoint, family).map((own) => `${portOf(endpoint)} . ${own}`),
      ),
    ),
  ),
  baseChain("receiving", "filter", "postrouting", RAW, [
    "oifname != @closed accept",
    DROP_VLAN,
    ...ipFamilies.map(({ family, ip }) => `oifname . ${ip} daddr @closed${family} accept`),
    "ether type arp accept",
    `${NEIGHBOUR_DISCOVERY} accept`,
    "drop",
  ]),
];
