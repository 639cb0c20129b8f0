/**
 * The host's own namespace.
 *
 * A packet of a container on a bridge network: eth0 -> veth -> bridge. To a neighbour on the same network it
 * stays on the bridge. To elsewhere it is routed by the host: filter `forward` keeps networks apart, `postrouting`
 * gives it the host's address. What comes in is let through only as an answer or when it was published (DNAT).
 *
 * Where br_netfilter is on, for Kubernetes' sake or Docker's, frames within a bridge pass the firewall like packets. It
 * stays on: the switch is the whole host's. Then what asks for a published port is translated on the bridge already, and may
 * have to leave by the port that it came by (hairpin); isolated ports would keep it from their like. So the firewall, which
 * sees all frames then, keeps containers apart, and is told to by the bridge itself, lest somebody turn the host's switch off.
 */
import type { BridgeOptions } from "../drivers/bridge.ts";
import { parseIpvlan, parseMacvlan } from "../drivers/macvlan.ts";
import type { NetworkState } from "../state.ts";
import { bridgePart } from "./bridge.ts";
import { bridgesOf } from "./bridges.ts";
import { bridgeFirewall, openPorts } from "./firewall.ts";
import type { PlannedIpsec } from "./ipsec.ts";
import { ingressVethOnHost } from "./ingress-veth.ts";
import type { PlannedTable } from "./nft-table.ts";
import { ALIAS_PREFIX, type NamespacePlan, type PlannedLink } from "./types.ts";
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
    strangers: world.forwardsAll ? "accept" : "drop",
    // Which packets pass between them, that firewall decides.
    // And by the leg comes only what is asked for.
    passages: bridges.names.concat(leg.links.map(({ name }) => name)),
    ipsec,
  };
}

/** Devices that we make below macvlan and ipvlan networks. Networks may share a VLAN. */
function parents(world: PlanInputs): PlannedLink[] {
  const links = new Map<string, PlannedLink>();
  for (const { spec, bridgeByUser } of world.networks.others()) {
    if (spec.configOnly || (spec.driver !== "macvlan" && spec.driver !== "ipvlan") || bridgeByUser) continue;
    const { parent, mtu } = spec.driver === "macvlan" ? parseMacvlan(spec) : parseIpvlan(spec);
    const common = { name: parent.name, alias: `${ALIAS_PREFIX}parent of ${spec.name}` };
    if (parent.kind === "dummy") links.set(parent.name, { kind: "dummy", ...common, mtu: mtu ?? 1500 });
    if (parent.kind === "vlan" && !links.has(parent.name)) {
      links.set(parent.name, { kind: "vlan", ...common, mtu: 0, lower: parent.lower, id: parent.id });
    }
  }
  return [...links.values()];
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

/** The host's halves of the veth pairs on all bridges. */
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
      alias: `${ALIAS_PREFIX}${endpoint.ifName} of ${sandbox.id.slice(0, 12)} on ${network.spec.name}`,
      inner: innerHalf(sandbox, endpoint),
    }));
}

/** Raises the kernel's limits where they are lower; never lowers. */
export function neighbourSysctls(current: (key: string) => number | undefined): Record<string, string> {
  const wanted: Record<string, string> = {};
  for (const [key, value] of Object.entries(neighbourLimits)) {
    const now = current(key);
    if (now !== undefined && now < value) wanted[key] = String(value);
  }
  return wanted;
}
