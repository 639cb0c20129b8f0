/**
 * Plans the host's namespace.
 *
 * A packet from a container on a bridge network goes eth0 -> veth -> bridge. Traffic within the network stays on the
 * bridge. The host routes everything else: `forward` isolates networks from each other, and `postrouting` masquerades.
 * Inbound traffic is accepted only for replies and published ports (DNAT).
 *
 * If br_netfilter is enabled, for Kubernetes or Docker, bridged frames pass the firewall too. Skein leaves that
 * host-wide sysctl alone. Traffic to a published port is then DNATed on the bridge and may have to leave through its
 * ingress port (hairpin), which port isolation would block. In that case the firewall isolates containers instead, and
 * frame filtering is also enabled on the bridge itself, in case the sysctl is turned off later.
 */
import type { BridgeOptions } from "../drivers/bridge.ts";
import { parseIpvlan, parseMacvlan } from "../drivers/macvlan.ts";
import type { NetworkState } from "../state.ts";
import { bridgePart, routesLoopback } from "./bridge.ts";
import { bridgesOf } from "./bridges.ts";
import { bridgeFirewall, openPorts } from "./firewall.ts";
import type { PlannedIpsec } from "./ipsec.ts";
import { ingressVethOnHost } from "./ingress-veth.ts";
import type { PlannedTable } from "./nft-table.ts";
import { ALIAS_PREFIX, type NamespacePlan, type PlannedLink, withoutIpv6 } from "./types.ts";
import { type Attached, innerHalf, type PlanInputs } from "./inputs.ts";

/** Neighbour table thresholds as Docker raises them: overlays of thousands of containers outgrow the defaults. */
const neighbourLimits = {
  "net.ipv4.neigh.default.gc_thresh1": 8192,
  "net.ipv4.neigh.default.gc_thresh2": 49152,
  "net.ipv4.neigh.default.gc_thresh3": 65536,
};

export function planHost(
  world: PlanInputs,
  tables: readonly PlannedTable[],
  sysctls: Record<string, string> = {},
  ipsec?: PlannedIpsec,
): NamespacePlan {
  const bridges = bridgesOf(world);
  const leg = ingressVethOnHost(world);
  return {
    key: "host",
    purpose: "the host: bridges, published ports, outbound NAT",
    ownership: "shared",
    links: (world.filtersFrames ? bridges.filteredLinks : bridges.links).concat(
      ports(world),
      parents(world),
      leg.links,
    ),
    addrs: bridges.addrs.concat(leg.addrs),
    routes: leg.routes,
    rules: leg.rules,
    ...(leg.ownTable !== undefined && { ownTable: leg.ownTable }),
    neighs: [],
    fdb: [],
    sysctls: {
      "net.ipv4.ip_forward": "1",
      ...(bridges.ipv6 && { "net.ipv6.conf.all.forwarding": "1" }),
      ...sysctls,
      ...leg.sysctls,
    },
    tables: [bridgeFirewall(bridges, openPorts(world)), ...tables],
    forwardPolicy: world.forwardsAll ? "accept" : "drop",
    ...(world.isDenialPolicy && { isDenialPolicy: true }),
    // FORWARD can accept all traffic of these devices, because the bridge firewall filters it, and the ingress veth
    // admits only replies.
    forwardAccepts: bridges.names.concat(leg.links.map(({ name }) => name)),
    ipsec,
  };
}

/** Plans the parent devices that Skein creates for macvlan and ipvlan networks. Networks may share a VLAN. */
function parents(world: PlanInputs): PlannedLink[] {
  const links = new Map<string, PlannedLink>();
  const withIpv6 = new Set<string>();
  for (const { spec, bridgeByUser } of world.networks.others()) {
    if (spec.configOnly || (spec.driver !== "macvlan" && spec.driver !== "ipvlan") || bridgeByUser) continue;
    const { parent, mtu } = spec.driver === "macvlan" ? parseMacvlan(spec) : parseIpvlan(spec);
    if (spec.enableIPv6) withIpv6.add(parent.name);
    const common = { name: parent.name, alias: `${ALIAS_PREFIX}parent of ${spec.name}` };
    if (parent.kind === "dummy") links.set(parent.name, { kind: "dummy", ...common, mtu: mtu ?? 1500 });
    if (parent.kind === "vlan" && !links.has(parent.name)) {
      links.set(parent.name, { kind: "vlan", ...common, mtu: 0, lower: parent.lower, id: parent.id });
    }
  }
  return [...links.values()].map((link) => (withIpv6.has(link.name) ? link : { ...link, settings: withoutIpv6 }));
}

/** The endpoints of this host, by network. */
function byNetwork({ sandboxes }: PlanInputs): Map<string, Attached[]> {
  const found = new Map<string, Attached[]>();
  for (const sandbox of sandboxes.values()) {
    for (const endpoint of sandbox.endpoints) {
      const here = found.get(endpoint.networkId);
      if (here) here.push({ sandbox, endpoint });
      else found.set(endpoint.networkId, [{ sandbox, endpoint }]);
    }
  }
  return found;
}

/** Plans the host ends of the veth pairs on all bridges. */
function ports(world: PlanInputs): PlannedLink[] {
  return [...byNetwork(world)].flatMap(([id, here]) => {
    const network = world.networks.get(id);
    const isBridge = network?.spec.driver === "bridge" && !network.spec.configOnly;
    return isBridge ? portsOf(here, network, bridgePart(network).options, world.filtersFrames) : [];
  });
}

function portsOf(
  here: readonly Attached[],
  network: NetworkState,
  { bridge, mtu, icc }: BridgeOptions,
  filtersFrames = false,
): PlannedLink[] {
  return here
    .filter(({ sandbox, endpoint }) => sandbox.path !== undefined && endpoint.outerName !== "")
    .map(({ sandbox, endpoint }) => ({
      kind: "veth",
      name: endpoint.outerName,
      mtu,
      master: bridge,
      isolated: !icc && !filtersFrames,
      hairpin: filtersFrames,
      filtersLoopback: routesLoopback(network.spec),
      // Disable IPv6 on the port. It needs no address, and would receive the link-local frames that its bridge does not
      // forward.
      settings: withoutIpv6,
      alias: `${ALIAS_PREFIX}${endpoint.ifName} of ${sandbox.id.slice(0, 12)} on ${network.spec.name}`,
      inner: innerHalf(sandbox, endpoint),
    }));
}

/** Returns the sysctls that raise the neighbour table's limits. A limit that is already higher is left alone. */
export function neighbourSysctls(current: (key: string) => number | undefined): Record<string, string> {
  const wanted: Record<string, string> = {};
  for (const [key, value] of Object.entries(neighbourLimits)) {
    const now = current(key);
    if (now !== undefined && now < value) wanted[key] = String(value);
  }
  return wanted;
}
