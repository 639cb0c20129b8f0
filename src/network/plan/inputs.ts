/**
 * The state of the network room as the planners see it, both halves: what this host decided (networks, sandboxes), and what
 * it heard and makes of it (peers, names, balancers). A plan is a function of it. And the small questions planners ask.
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

/** What gossip tells and load balancing makes of it, worked out for whoever asks: a namespace needs little of it. */
export interface Discovered {
  remotePeers(networkId: string): readonly RemotePeer[];
  sandboxExtras(sandbox: SandboxState): SandboxExtras;
  hostTables(): readonly PlannedTable[];
  hostSysctls(): Record<string, string>;
  hostIpsec(): PlannedIpsec | undefined;
  /** Undefined where no network needs it, or this host cannot. */
  wireguard(): WireguardInputs | undefined;
}

/** Before anything is heard. */
export const nothingDiscovered: Discovered = {
  remotePeers: () => [],
  sandboxExtras: () => ({ tables: [] }),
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
  /** Bytes of an IP packet that fit between this host and all others of its overlay networks, at most 1500. */
  readonly pathMtu: number;
  /** The host's leg in the ingress network is not needed yet, or not to be had (now): the mesh goes through `ingress_sbox` alone. */
  readonly legless?: boolean;
  /** Undefined while the host has no address to send from. */
  readonly tunnelEnd?: TunnelEnd | undefined;
  /** The host's br_netfilter shows its firewall the frames within bridges, as Kubernetes wants it. */
  readonly filtersFrames?: boolean;
  /** The host may route for others than our networks although we switched that on. */
  readonly forwardsAll?: boolean;
  /** False: it is not wanted. */
  readonly meshRouting?: MeshRouting | false;
}

export interface Attached {
  readonly sandbox: SandboxState;
  readonly endpoint: EndpointState;
}

/** The endpoints of one network on this host, in the order in which they came. */
export function attachedTo(world: PlanInputs, networkId: string): Attached[] {
  const found: Attached[] = [];
  for (const sandbox of world.sandboxes.values()) {
    for (const endpoint of sandbox.endpoints) if (endpoint.networkId === networkId) found.push({ sandbox, endpoint });
  }
  return found;
}

/** The endpoint through which a sandbox reaches the outside: the first by priority and network name that is not internal. */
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

/** Overlay networks that are encrypted that way. */
export const encryptedBy = (world: Pick<PlanInputs, "networks">, way: EncryptionMode): NetworkState[] =>
  [...world.networks.others()].filter(
    ({ spec }) => spec.driver === "overlay" && !spec.configOnly && encryptionOf(spec) === way,
  );

/**
 * Containers hand over as much TCP at once as the host's device takes (BIG TCP), and never more: the kernel would cut what is too
 * large for it into single packets, at a fifth of the speed. So not for what is encrypted, nor for answers to the routing mesh's
 * clients, which may leave by any device.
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
  ...{ namespace: sandboxKey(sandbox.id), name: ifName, mac },
  ...(sandbox.handedOver && { down: true }),
});
