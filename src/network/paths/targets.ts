/**
 * Chooses the addresses that the data path check probes: the other hosts' load balancer endpoints. Every node
 * has one on each of its overlays, and its kernel answers echoes, so the check needs no port or cooperation. Pure.
 */
import type { RemoteEndpointRecord } from "../discovery/tables.ts";
import type { DataPath } from "../inspect/types.ts";

/** An overlay network on which this host has a load balancer endpoint. */
export interface LocalEnd {
  readonly networkId: string;
  readonly network: string;
  readonly ingress: boolean;
  readonly encryption: DataPath["encryption"];
  readonly mtu: number;
  readonly sandboxId: string;
  readonly address: string;
  readonly mac: string;
}

export interface PathTarget {
  /** The ID changes when either end of the path is replaced, which makes earlier observations meaningless. */
  readonly id: string;
  readonly local: LocalEnd;
  /** The peer's gossip name, gossip address and data path address. */
  readonly node: string;
  readonly nodeAddress: string;
  readonly host: string;
  /** One of these is the peer's load balancer endpoint. */
  readonly endpoints: readonly { readonly address: string; readonly mac: string }[];
  /** The peer reports what it receives (`direction.ts`). Docker nodes do not. */
  readonly cooperates: boolean;
}

/** A peer with more candidates than this is starting many tasks, and is left out until they are announced. */
const MAX_CANDIDATES = 4;

/**
 * Whether a record may be a host's load balancer endpoint. Only Skein marks that endpoint. On other nodes it has no
 * name, or Docker's name for it. Containers are not probed, because they may drop echo requests.
 */
function isCandidate({ participant }: RemoteEndpointRecord, { ingress, network }: LocalEnd): boolean {
  return !participant || participant.name === `${ingress ? "ingress" : network}-endpoint`;
}

export function targetsOn(local: LocalEnd, records: readonly RemoteEndpointRecord[]): PathTarget[] {
  const candidates = records.filter((record) => record.peer && isCandidate(record, local));
  return [...Map.groupBy(candidates, ({ owner }) => owner)].flatMap(([node, own]) => {
    const peers = own.flatMap(({ peer }) => peer ?? []);
    const balancer = peers.findLast(({ isBalancer }) => isBalancer);
    const chosen = balancer ? [balancer] : peers;
    const [first] = chosen;
    if (!first || chosen.length > MAX_CANDIDATES) return [];
    return {
      id: [local.networkId, local.mac, node, balancer?.mac ?? ""].join(" "),
      local,
      node,
      nodeAddress: own[0]?.ownerAddress ?? "",
      host: first.vtep,
      endpoints: chosen.map(({ address, mac }) => ({ address, mac })),
      cooperates: balancer !== undefined,
    };
  });
}

/** Identifies a path. Networks with the same encryption share one path to a host. */
export const pathKey = ({ host, local }: PathTarget): string => `${host} ${local.encryption}`;

/** Keeps one target per key. The ingress network is preferred because it outlives the others. */
export function onePer(key: (target: PathTarget) => string, targets: readonly PathTarget[]): PathTarget[] {
  const rank = ({ local }: PathTarget) => (local.ingress ? "" : local.networkId);
  const best = new Map<string, PathTarget>();
  for (const target of targets) {
    const bestSoFar = best.get(key(target));
    // Of two targets with the same rank, the later one comes from the host's newer daemon.
    if (!bestSoFar || rank(target) <= rank(bestSoFar)) best.set(key(target), target);
  }
  return [...best.values()];
}
