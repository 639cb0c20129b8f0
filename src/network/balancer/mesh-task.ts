/**
 * Routing mesh, third hop: the task's namespace. Consists of the tables `ip skein-mesh` and `netdev skein-mesh`, one
 * policy rule, one route and one neighbour entry.
 *
 * Inbound: a packet from the ingress network for the task's ingress address, port P.
 * a. `marking`: a source outside the ingress subnet means that the entry node preserved the client's address. The
 *    source MAC identifies that node and its path (ingress_sbox or ingress veth), and the connection gets that path's
 *    mark. It also gets a conntrack zone for the original direction (`zoning`), because a client may use one source
 *    port towards two entry nodes, which would look like one connection here. Replies have no zone, so conntrack gives
 *    the second connection another source port. The packet is marked too. A TCP socket inherits the mark
 *    (`tcp_fwmark_accept`) and so has the return route, which saves `output` from rerouting every packet.
 * b. `prerouting`: DNAT from port P to the target port. TCP replies from the address that accepted the connection; UDP
 *    needs more (mesh-udp.ts).
 * Outbound: a reply on a marked connection.
 * c. `output` copies the connection's mark to the packet, for sockets that lack it (UDP, SYN cookies, or a changed
 *    `tcp_fwmark_accept`). The policy rule and the route send it out of the ingress device to a dummy next hop instead
 *    of the default route. The rule is kept ahead of the task's own rules, such as a VPN's catch-all. `clamping` clamps
 *    the MSS, which TCP would derive from the default route's larger MTU.
 * d. Conntrack restores the ingress address and port P.
 * e. netdev `egress` maps the mark to the entry node's MAC and sets it as the destination. This takes one rule for any
 *    number of nodes, and the overlay forwards the frame by its MAC.
 *
 * `input` and `sending` block everything but the published targets on the ingress address, as Docker does, because the
 * ingress network connects every published task in the swarm. `acceptProxyPorts` (../datapath/proxy.ts) accept only
 * Skein entry nodes, identified by address and MAC. `forward` keeps the task from routing into its other networks.
 */

import {
  baseChain,
  DSTNAT,
  FILTER,
  MANGLE,
  namedMap,
  namedSet,
  type PlannedTable,
  RAW,
  tableOf,
} from "../plan/nft-table.ts";
import type { SandboxExtras } from "../plan/types.ts";
import { ingressIpv6Table } from "./mesh-ipv6.ts";
import { udpParts } from "./mesh-udp.ts";
import { CLAMP_MSS, hex, quoted, targetMap } from "./nft-fragments.ts";
import type { MeshEntry, MeshTask, MeshPath } from "./types.ts";

const MARK = 0x50000000;
/** This mask omits the bit that distinguishes an entry node's two paths (ingress_sbox and the ingress veth). */
const MARK_MASK = 0xd0000000;
const INGRESS_VETH_BIT = 0x20000000;
const ADDRESS_MASK = 0x0fffffff;
/** The routing table's ID, and the priority of the rule that selects it. */
export const MESH_REPLY_TABLE = 5100;
/** The gateway of the reply route. It does not exist: the egress table replaces its MAC with the entry node's. */
const dummyNextHop = { address: "169.254.51.0", mac: "02:00:00:00:51:00" };

function pathsOf(entry: MeshEntry): MeshPath[] {
  const mark = markOf(entry);
  const zone = zoneOf(entry);
  const way = { address: entry.address, mac: entry.mac, mark, zone };
  // Each path has its own conntrack zone, so a UDP sender that switches paths counts as two connections.
  return entry.leg === undefined
    ? [way]
    : [way, { ...way, mac: entry.leg, mark: (mark | INGRESS_VETH_BIT) >>> 0, zone: zone ^ 0x8000 || 1 }];
}

/** Derives a node's fwmark from the ingress address of its sandbox, which is unique. */
export function markOf({ address }: Pick<MeshEntry, "address">): number {
  const number = address.split(".").reduce((value, part) => ((value << 8) | Number(part)) >>> 0, 0);
  return (MARK | (number & ADDRESS_MASK)) >>> 0;
}

/** Derives a node's conntrack zone, which is unique within 32767 addresses. Zone 0 is for all other traffic. */
function zoneOf({ address }: Pick<MeshEntry, "address">): number {
  const [, , high, low] = address.split(".").map(Number);
  return ((high ?? 0) << 8) | (low ?? 0) || 1;
}

/** Plans the routing mesh's part of a task's namespace. */
export function planMeshTask(state: MeshTask): SandboxExtras {
  const device = state.ingressDevice;
  if (!state.egressHook) return { tables: [portsTable(state, false), ingressIpv6Table(device)] };
  return {
    tables: [portsTable(state, true), egressTable(state), ingressIpv6Table(device)],
    sysctls: {
      // Client packets arrive on a device that is not on the route back to the client.
      "net.ipv4.conf.all.rp_filter": "0",
      [`net.ipv4.conf.${device.replaceAll(".", "/")}.rp_filter`]: "0",
      "net.ipv4.tcp_fwmark_accept": "1",
      // For two connections from one source port, early demux in Linux 6.1 would pick the first one's socket before NAT
      // changes the second one's port.
      "net.ipv4.ip_early_demux": "0",
    },
    rules: [
      { family: 4, priority: MESH_REPLY_TABLE, mark: MARK, mask: MARK_MASK, table: MESH_REPLY_TABLE, first: true },
    ],
    routes: [
      { family: 4, dst: "default", gateway: dummyNextHop.address, link: device, table: MESH_REPLY_TABLE, onlink: true },
    ],
    neighs: [{ link: device, ...dummyNextHop }],
  };
}

function portsTable(state: MeshTask, returning: boolean): PlannedTable {
  const device = quoted(state.ingressDevice);
  const arriving = `iifname ${device} ip daddr ${state.ingressAddress}`;
  const targets = new Set(state.ports.map(({ protocol, targetPort }) => `${protocol} . ${targetPort}`));
  const outside = `${arriving} ip saddr != ${state.ingressSubnet}`;
  const ways = state.entries.flatMap(pathsOf);
  const entries = ways.map(({ mac, mark }) => `${mac} : ${hex(mark)}`);
  const zones = ways.map(({ mac, zone }) => `${mac} : ${zone}`);
  const marked = `ct mark and ${hex(MARK_MASK)} == ${hex(MARK)}`;
  const udp = returning ? udpParts(state, ways) : undefined;
  return tableOf("ip", "skein-mesh", [
    targetMap("ports", state.ingressAddress, state.ports),
    ...(udp?.parts ?? []),
    ...(returning
      ? [
          namedMap("entries", "ether_addr : mark", entries),
          baseChain("zoning", "filter", "prerouting", RAW, [
            // The first rule that sets a zone wins.
            ...(udp?.zoning ?? []),
            // The map is anonymous because nft has no type name for zones.
            ...(zones.length > 0 ? [`${outside} ct original zone set ether saddr map { ${zones.join(", ")} }`] : []),
          ]),
          baseChain("marking", "filter", "prerouting", MANGLE, [
            `${outside} ct state new ct mark set ether saddr map @entries meta mark set ct mark`,
          ]),
        ]
      : []),
    namedSet("targets", "inet_proto . inet_service", [...targets]),
    baseChain("prerouting", "nat", "prerouting", DSTNAT, [
      ...(udp?.prerouting ?? []),
      `${arriving} dnat to meta l4proto . th dport map @ports`,
    ]),
    baseChain("input", "filter", "input", FILTER, [
      // Being established is not enough, because the connection may have been opened while this table was flushed.
      `iifname ${device} ct state established ct status dnat,expected accept`,
      `iifname ${device} ct direction reply accept`,
      `iifname ${device} ct state related accept`,
      // A server that listens only on another of the task's addresses is not published.
      `${arriving} meta l4proto . th dport @targets accept`,
      `iifname ${device} ct original ip daddr ${state.ingressAddress} meta l4proto . th dport @targets accept`,
      ...acceptProxyRules(state),
      `iifname ${device} meta l4proto { tcp, udp, sctp } drop`,
    ]),
    baseChain("forward", "filter", "forward", FILTER, forwardRules(state)),
    baseChain("sending", "filter", "output", FILTER, [
      `oifname ${device} ip saddr ${state.ingressAddress} ct state new meta l4proto { tcp, udp, sctp } drop`,
    ]),
    ...(returning
      ? [
          baseChain("output", "route", "output", MANGLE, [`${marked} meta mark set ct mark`]),
          baseChain("clamping", "filter", "postrouting", MANGLE, [`oifname ${device} ${marked} ${CLAMP_MSS}`]),
        ]
      : []),
  ]);
}

/**
 * Returns the rules that keep a task from routing ingress traffic into its other networks. A task may pass its
 * published ports on with DNAT rules of its own. DNAT alone does not identify those connections, because the virtual
 * IPs of the task's private networks are DNATed too.
 */
function forwardRules({ ingressDevice, ingressAddress, ports }: MeshTask): string[] {
  const published = [...Map.groupBy(ports, ({ protocol }) => protocol)].map(([protocol, group]) => {
    const numbers = [...new Set(group.flatMap(({ publishedPort, targetPort }) => [publishedPort, targetPort]))];
    const toPort = `meta l4proto ${protocol} ct original proto-dst { ${numbers.join(", ")} }`;
    return `ct original ip daddr ${ingressAddress} ${toPort} accept`;
  });
  return [
    `iifname != ${quoted(ingressDevice)} accept`,
    "ct direction reply accept",
    "ct state related accept",
    ...published,
    "drop",
  ];
}

/** Accepts connections with a PROXY header from Skein entry nodes, matched by address and MAC. */
function acceptProxyRules({ ingressDevice, acceptProxyPorts, entries }: MeshTask): string[] {
  if (acceptProxyPorts.length === 0) return [];
  const toPorts = `iifname ${quoted(ingressDevice)} tcp dport { ${acceptProxyPorts.join(", ")} }`;
  // An established connection must continue even while gossip does not list its entry node.
  const established = `${toPorts} ct state established accept`;
  if (entries.length === 0) return [established];
  const known = entries.map(({ address, mac }) => `${address} . ${mac}`).join(", ");
  return [
    established,
    `iifname ${quoted(ingressDevice)} ip saddr . ether saddr { ${known} } tcp dport { ${acceptProxyPorts.join(", ")} } accept`,
  ];
}

function egressTable(state: MeshTask): PlannedTable {
  const entries = state.entries.flatMap(pathsOf).map(({ mac, mark }) => `${hex(mark)} : ${mac}`);
  return tableOf("netdev", "skein-mesh", [
    namedMap("entries", "mark : ether_addr", entries),
    baseChain("egress", "filter", `egress device ${quoted(state.ingressDevice)}`, FILTER, [
      "ether daddr set meta mark map @entries",
    ]),
  ]);
}
