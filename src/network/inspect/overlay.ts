/**
 * Describes an overlay network for inspection: the gossip records, the resulting plan, and the kernel's state. Pure.
 */
import { plainIp } from "../../base/net/address.ts";
import { toIpv6 } from "../../base/net/dual-stack.ts";
import type { Link } from "../../kernel/types.ts";
import type { RemoteEndpointRecord } from "../discovery/tables.ts";
import { type OverlayOptions, parseOverlay } from "../drivers/overlay.ts";
import { endOf, subnetIndex } from "../plan/fdb.ts";
import { tunnelEndsOf } from "../plan/overlay.ts";
import type { NamespacePlan, PlannedLink } from "../plan/types.ts";
import { attachedTo, type PlanInputs } from "../plan/inputs.ts";
import type { Actual } from "../reconcile/diff.ts";
import type { NetworkState } from "../state.ts";
import type { LinkInfo, LocalEndpoint, NodeState, RemoteEndpoint } from "./types.ts";

/** Looks up the state of the node that announced a record. */
interface Announcer {
  stateOf(node: string): NodeState;
  isSuspended(node: string): boolean;
}

export function localEndpoints(world: PlanInputs, networkId: string): LocalEndpoint[] {
  return attachedTo(world, networkId).map(({ sandbox, endpoint }) => ({
    endpointId: endpoint.id,
    name: endpoint.name,
    sandbox: sandbox.id,
    kind: sandbox.kind,
    address: plainIp(endpoint.ipv4),
    address6: plainIp(endpoint.ipv6),
    mac: endpoint.mac,
    link: endpoint.outerName,
    state: sandbox.activity,
    service: endpoint.service?.name ?? "",
  }));
}

/** Describes a network's endpoints on other hosts. `actual` is undefined if the network's namespace was not dumped. */
export function remoteEndpoints(
  announced: readonly RemoteEndpointRecord[],
  network: NetworkState,
  world: PlanInputs,
  plan: NamespacePlan | undefined,
  actual: Actual | undefined,
  announcer: Announcer,
): RemoteEndpoint[] {
  const options = parseOverlay(network.spec, world);
  const way = tunnelEndsOf(world, options.encryption);
  const planned = new Set(plan?.fdb.map(({ mac, dst }) => `${mac} ${dst}`));
  const answered = new Set(plan?.neighs.map(({ address, mac }) => `${address} ${mac}`));
  const neighs = new Map(actual?.neighs.filter((neigh) => neigh.permanent).map((neigh) => [neigh.address, neigh.mac]));
  const fdb = new Map(actual?.fdb.flatMap(({ owner, mac, dst }) => (owner === "self" && dst ? [[mac, dst]] : [])));
  const found = announced.map(({ endpointId, owner, ownerAddress, peer, participant, stale }): RemoteEndpoint => {
    const vtep = (peer && endOf(peer, way)) ?? "";
    const used =
      peer !== undefined && planned.has(`${peer.mac} ${vtep}`) && answered.has(`${peer.address} ${peer.mac}`);
    const verdict = (has: string | undefined, wanted: string) => (has === wanted ? "ok" : (has ?? "missing"));
    return {
      endpointId,
      name: participant?.name ?? "",
      service: participant?.service?.name ?? "",
      address: peer?.address ?? participant?.address ?? "",
      address6: (options.dual && peer && toIpv6(options.dual, peer.address)) ?? "",
      mac: peer?.mac ?? "",
      host: peer?.vtep ?? "",
      announcedBy: { node: owner, address: ownerAddress, state: announcer.stateOf(owner) },
      state: standing(participant, peer !== undefined, announcer.isSuspended(owner)),
      doubted: stale,
      unused: used || !peer ? "" : whyUnused(peer, options, world, vtep !== ""),
      neighbour: used && actual ? verdict(neighs.get(peer.address), peer.mac) : "",
      fdb: used && actual ? verdict(fdb.get(peer.mac), vtep) : "",
    };
  });
  return found.sort((a, b) => compareAddresses(a.address, b.address));
}

function standing(
  participant: RemoteEndpointRecord["participant"],
  reachable: boolean,
  suspended: boolean,
): RemoteEndpoint["state"] {
  if (!participant || participant.starting) return "address only";
  if (!reachable) return "no address";
  if (suspended) return "suspended";
  return participant.draining ? "draining" : "active";
}

function whyUnused(
  peer: NonNullable<RemoteEndpointRecord["peer"]>,
  options: OverlayOptions,
  world: PlanInputs,
  way: boolean,
): string {
  if (!world.cluster) return "this host is not in a swarm";
  if (peer.vtep === world.cluster.dataPathAddress) return "claims to be on this host";
  if (!way) return "its host's WireGuard key is unknown";
  const index = subnetIndex(options, peer.address);
  if (index < 0) return "outside of the network's subnets";
  if (options.subnets[index]?.subnet.prefix !== peer.prefix) return "its prefix length differs from the network's";
  return "a later record has its address or MAC";
}

export function linkInfos(plan: NamespacePlan, actual: Actual): LinkInfo[] {
  const there = new Map(actual.links.map((link) => [link.name, link]));
  const planned = plan.links.filter(({ kind }) => kind !== "loopback");
  const names = new Set(plan.links.map(({ name }) => name));
  const state = (link: Link | undefined) => (!link ? "missing" : link.up ? "up" : "down");
  return [
    ...planned.map(
      (link): LinkInfo => ({
        name: link.name,
        kind: link.kind,
        purpose: purposeOf(link),
        ...("mtu" in link && { mtu: there.get(link.name)?.mtu ?? link.mtu }),
        state: state(there.get(link.name)),
      }),
    ),
    ...actual.links
      .filter(({ name }) => !names.has(name))
      .map(({ name, kind, mtu }): LinkInfo => ({ name, kind, purpose: "", mtu, state: "unplanned" })),
  ];
}

function purposeOf(link: PlannedLink): string {
  switch (link.kind) {
    case "vxlan":
      return `VNI ${link.vni} from ${link.local} port ${link.port}`;
    case "veth":
      return `${link.inner.name} of ${link.inner.namespace.replace(/^sandbox\//, "")}`;
    default:
      return "";
  }
}

/** Orders addresses numerically, IPv4 before IPv6. */
export function compareAddresses(a: string, b: string): number {
  const key = (text: string) =>
    text
      .split(".")
      .map((part) => part.padStart(3, "0"))
      .join(".");
  return Number(a.includes(":")) - Number(b.includes(":")) || (key(a) < key(b) ? -1 : key(a) > key(b) ? 1 : 0);
}
