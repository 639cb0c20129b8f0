/**
 * UDP from clients that keep their address, in a task's table `ip skein-mesh` (mesh-task.ts).
 *
 * Conntrack recognises a reply only if it comes from the address that the request was translated to. The server's socket
 * decides on that address: one that is bound to an address or a device, or uses IP_PKTINFO, replies from the ingress address;
 * any other from the source address of the task's route to the client. Under Docker's masquerading both are the same.
 *
 * Where the route to the client is the default route:
 *   - `prerouting` translates to the default route's source address, which is thus the one in the conntrack entry.
 *   - `udp-requests` rewrites each request to the ingress address, where a server expects it, unless a socket is bound or
 *     connected at the other one. `udp-replies` rewrites replies from the ingress address before conntrack sees them. Both are
 *     stateless, so a server may start late or bind differently while a flow lasts.
 * Where it is another route or there is none (a client in the subnet of one of the task's networks, a VPN):
 *   - `udp-masquerade` replaces the client's address with its entry node's, as Docker does.
 *   - Such packets have a conntrack zone of their own. When the route changes, a steady sender's next packet therefore starts a
 *     new entry.
 */
import { baseChain, chain, DSTNAT, namedMap, namedSet, RAW, SRCNAT, type TablePart } from "../plan/nft-table.ts";
import { quoted, targetMap } from "./nft-fragments.ts";
import type { MeshTask, MeshWay } from "./types.ts";

/** Flipped in the zone of a masqueraded flow. */
const MASQUERADED = 0x4000;

interface UdpParts {
  readonly parts: readonly TablePart[];
  /** Rules for the chains of these names. */
  readonly zoning: readonly string[];
  readonly prerouting: readonly string[];
}

/** Undefined for a task without UDP ports. */
export function udpParts(state: MeshTask, ways: readonly MeshWay[]): UdpParts | undefined {
  const ports = state.ports.filter(({ protocol }) => protocol === "udp");
  if (ports.length === 0) return undefined;
  const { ingressAddress, ingressSubnet, defaultSource } = state;
  const client = `iifname ${quoted(state.ingressDevice)} meta l4proto udp ip saddr != ${ingressSubnet}`;
  const byDefaultRoute = `${client} ip daddr ${ingressAddress} fib saddr oifname ${quoted(state.defaultDevice)}`;
  const byOtherRoute = `${client} ip daddr ${ingressAddress} fib saddr oifname != ${quoted(state.defaultDevice)}`;
  const zones = ways.map(({ mac, zone }) => `${mac} : ${zone ^ MASQUERADED || 1}`);
  const stateless = [
    namedSet("udp-targets", "inet_service", [...new Set(ports.map(({ targetPort }) => String(targetPort)))]),
    chain("udp-socket", [
      "socket wildcard 0 accept",
      `ip daddr set ${ingressAddress}`,
      "socket wildcard <= 1 accept",
      // No socket: the ICMP error must quote the address that conntrack knows.
      `ip daddr set ${defaultSource}`,
    ]),
    baseChain("udp-requests", "filter", "prerouting", DSTNAT + 1, [
      `${client} ip daddr ${defaultSource} goto udp-socket`,
    ]),
    baseChain("udp-replies", "filter", "output", RAW, [
      `ip saddr ${ingressAddress} ip daddr != ${ingressSubnet} oifname != "lo" udp sport @udp-targets ip saddr set ${defaultSource}`,
    ]),
  ];
  return {
    parts: [
      targetMap("outside", defaultSource, ports),
      namedMap(
        "entry-addresses",
        "ether_addr : ipv4_addr",
        ways.map(({ mac, address }) => `${mac} : ${address}`),
      ),
      ...(state.socketLookup ? stateless : []),
      baseChain("udp-masquerade", "nat", "input", SRCNAT, [`${byOtherRoute} snat to ether saddr map @entry-addresses`]),
    ],
    zoning: zones.length > 0 ? [`${byOtherRoute} ct original zone set ether saddr map { ${zones.join(", ")} }`] : [],
    prerouting: [`${byDefaultRoute} dnat to meta l4proto . th dport map @outside`],
  };
}
