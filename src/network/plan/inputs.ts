/**
 * The planners' input: local state (networks, sandboxes) and discovered state (peers, DNS, load balancers). A plan is a
 * function of it. Also contains small queries that several planners share.
 */
import { type EncryptionMode, encryptionOf } from "../drivers/overlay.ts";
import type { NetworkIndex } from "../network-index.ts";
import { type EndpointState, type NetworkState, type SandboxState, sandboxKey } from "../state.ts";
import type { ClusterNetworking, MeshRouting } from "../types.ts";
import { bridgePart } from "./bridge.ts";
import type { RemotePeer } from "./fdb.ts";
import type { PlannedIpsec } from "./ipsec.ts";
import type { PlannedTable } from "./nft-table.ts";
import type { TunnelEnd } from "./vxlan-filter.ts";
import { type InnerHalf, type SandboxExtras, DEFAULT_GSO_MAX } from "./types.ts";
import type { WireguardInputs } from "./wireguard.ts";

/**
 * State derived from gossip and load balancing. It is computed lazily, because each namespace needs only a small part.
 */
export interface Discovered {
  remotePeers(networkId: string): readonly RemotePeer[];
  sandboxExtras(sandbox: SandboxState): SandboxExtras;
  overlayTables(network: NetworkState): readonly PlannedTable[];
  hostTables(): readonly PlannedTable[];
  hostSysctls(): Record<string, string>;
  hostIpsec(): PlannedIpsec | undefined;
  /** Returns the WireGuard key and peers, or undefined if no network needs WireGuard or this host lacks it. */
  wireguard(): WireguardInputs | undefined;
}

/** The value before any gossip is received. */
export const nothingDiscovered: Discovered = {
  remotePeers: () => [],
  sandboxExtras: () => ({ tables: [] }),
  overlayTables: () => [],
  hostTables: () => [],
  hostSysctls: () => ({}),
  hostIpsec: () => undefined,
  wireguard: () => undefined,
};

export interface PlanInputs {
  readonly networks: NetworkIndex;
  readonly sandboxes: ReadonlyMap<string, SandboxState>;
  readonly cluster: ClusterNetworking | undefined;
  readonly discovered: Discovered;
  /** The smallest path MTU to the other hosts on this host's overlays, at most 1500. */
  readonly pathMtu: number;
  /** The ingress veth is not needed yet or could not be created, so the mesh uses only `ingress_sbox`. */
  readonly withoutIngressVeth?: boolean;
  /** This host's VXLAN tunnel endpoint, or undefined while the host has no address to send from. */
  readonly tunnelEnd?: TunnelEnd | undefined;
  /** br_netfilter passes bridged frames to the host's firewall, as Kubernetes requires. */
  readonly filtersFrames?: boolean;
  /** The host may forward unrelated traffic even though Skein enabled forwarding. */
  readonly forwardsAll?: boolean;
  /** See `NamespacePlan.isDenialPolicy`. */
  readonly isDenialPolicy?: boolean;
  /** The fwmark and routing table of the ingress veth, or false to disable the veth. */
  readonly meshRouting?: MeshRouting | false;
}

export interface Attached {
  readonly sandbox: SandboxState;
  readonly endpoint: EndpointState;
}

/** Returns a network's local endpoints in order of creation. */
export function attachedTo(world: PlanInputs, networkId: string): Attached[] {
  const found: Attached[] = [];
  for (const sandbox of world.sandboxes.values()) {
    for (const endpoint of sandbox.endpoints) if (endpoint.networkId === networkId) found.push({ sandbox, endpoint });
  }
  return found;
}

/** Returns the endpoint for the sandbox's default route: the first non-internal one by priority and network name. */
export function egressRoute(world: PlanInputs, sandbox: SandboxState): Attached | undefined {
  const candidates = sandbox.endpoints
    .map((endpoint) => ({ sandbox, endpoint, network: world.networks.get(endpoint.networkId)?.spec }))
    .filter(({ network }) => network && !network.internal && ["bridge", "macvlan", "ipvlan"].includes(network.driver))
    .sort(
      (a, b) =>
        Number(a.endpoint.role === "gateway") - Number(b.endpoint.role === "gateway") ||
        (b.endpoint.gatewayPriority ?? 0) - (a.endpoint.gatewayPriority ?? 0) ||
        compare(a.network?.name ?? "", b.network?.name ?? ""),
    );
  return candidates[0];
}

const compare = (a: string, b: string) => (a < b ? -1 : a > b ? 1 : 0);

/** Returns the overlay networks that use this encryption mode. */
export const encryptedBy = (world: Pick<PlanInputs, "networks">, mode: EncryptionMode): NetworkState[] =>
  [...world.networks.others()].filter(
    ({ spec }) => spec.driver === "overlay" && !spec.configOnly && encryptionOf(spec) === mode,
  );

/**
 * Returns the GSO size limit for containers (BIG TCP), which matches the host's device and never exceeds it: the kernel
 * would segment oversized packets in software, at a fifth of the throughput. Encrypted networks keep the default, and
 * so does ingress, whose replies may leave through any device.
 */
export const gsoMaxOf = ({ tunnelEnd }: Pick<PlanInputs, "tunnelEnd">, { spec }: NetworkState): number =>
  (spec.ingress || encryptionOf(spec) !== "none" ? undefined : tunnelEnd?.gsoMax) ?? DEFAULT_GSO_MAX;

/** Plain gateway address of a network for one family, "" where there is none. */
export function gatewayOf(network: NetworkState, family: 4 | 6): string {
  for (const pool of network.spec.ipam.config) {
    if (pool.subnet.includes(":") === (family === 6) && pool.gateway) return pool.gateway.split("/")[0] ?? "";
  }
  return "";
}

/** The device name of a bridge network. */
export const bridgeName = (network: NetworkState): string => bridgePart(network).options.bridge;

export const innerHalf = (sandbox: SandboxState, { ifName, mac }: EndpointState): InnerHalf => ({
  namespace: sandboxKey(sandbox.id),
  name: ifName,
  mac,
  ...(sandbox.handedOver && { down: true }),
});
