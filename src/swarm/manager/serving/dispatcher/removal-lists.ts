/**
 * The removed nodes that each session receives: those of the store, and those that the node has stored and this store
 * lacks, as after a restore. Only a node that is listed again ends a removal before it expires.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  type RemovedNode,
  RemovedNodeSchema,
  type RemovedNodes,
  RemovedNodesSchema,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import { timestampMs } from "../../common/defaults.ts";

/** The list is part of every session message and request. */
const MAX_REMOVALS = 1_000;
const MAX_FIELD_LENGTH = 64;

export const memberAddresses = (view: Reader): Set<string> =>
  new Set(view.all("node").flatMap(({ hasLeft, status }) => (hasLeft ? [] : (status?.addr ?? []))));

/** Keeps the latest removals of nodes that are not listed, without the addresses that members have. */
function listOf(removals: readonly RemovedNode[], view: Reader): RemovedNodes {
  const current = removals.filter(({ nodeId }) => !view.get("node", nodeId));
  if (current.length === 0) return create(RemovedNodesSchema);
  const taken = memberAddresses(view);
  const nodes = current
    .sort((a, b) => b.expiresAt - a.expiresAt || (a.nodeId < b.nodeId ? -1 : 1))
    .slice(0, MAX_REMOVALS)
    .map((removal) => (taken.has(removal.addr) ? { ...removal, addr: "" } : removal));
  return create(RemovedNodesSchema, { nodes });
}

export function storedRemovals(view: Reader, clusterId: string): RemovedNodes {
  const entries = Object.entries(view.get("cluster", clusterId)?.blacklistedCertificates ?? {});
  const removals = entries.map(([nodeId, { addr, expiry }]) =>
    create(RemovedNodeSchema, { nodeId, addr, expiresAt: timestampMs(expiry) }),
  );
  return listOf(removals, view);
}

const concernsRemovals = ({ action, kind, object, old }: StoreChange): boolean =>
  kind === "node" &&
  (action !== "update" || old?.status?.addr !== object.status?.addr || old?.hasLeft !== object.hasLeft);

export class RemovalLists {
  readonly #view: Reader;
  readonly #clusterId: string;
  readonly #clock: Clock;
  /** All sessions share this object until it changes. */
  #stored: RemovedNodes;
  /** By node: the removals that it has stored and the store lacks. */
  readonly #held = new Map<string, RemovedNode[]>();

  constructor(view: Reader, clusterId: string, clock: Clock) {
    this.#view = view;
    this.#clusterId = clusterId;
    this.#clock = clock;
    this.#stored = storedRemovals(view, clusterId);
  }

  /** Takes the list of a node that opens a session. */
  hold(nodeId: string, reported: readonly RemovedNode[]): void {
    const known = this.#view.get("cluster", this.#clusterId)?.blacklistedCertificates ?? {};
    const held = reported
      .filter((removal) => !Object.hasOwn(known, removal.nodeId) && removal.expiresAt > this.#clock.now())
      .filter((removal) => Math.max(removal.nodeId.length, removal.addr.length) <= MAX_FIELD_LENGTH)
      .slice(0, MAX_REMOVALS)
      .map(({ nodeId, addr, expiresAt }) => create(RemovedNodeSchema, { nodeId, addr, expiresAt }));
    if (held.length > 0) this.#held.set(nodeId, held);
    else this.#held.delete(nodeId);
  }

  listFor(nodeId: string): RemovedNodes {
    const held = this.#held.get(nodeId);
    return held ? listOf([...this.#stored.nodes, ...held], this.#view) : this.#stored;
  }

  /** Returns the nodes whose lists may have changed. */
  follow(changes: readonly StoreChange[]): "all" | string[] {
    if (!changes.some(concernsRemovals)) return [];
    for (const { action, kind, object } of changes)
      if (kind === "node" && action === "remove") this.#held.delete(object.id);
    const stored = storedRemovals(this.#view, this.#clusterId);
    if (equals(RemovedNodesSchema, stored, this.#stored)) return [...this.#held.keys()];
    this.#stored = stored;
    return "all";
  }
}
