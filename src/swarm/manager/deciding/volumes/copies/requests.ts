/**
 * Plans the leader's request to each node about its volume copies, and applies the node's report to the pins. A request
 * tells the node which volumes to mark with a data ID, which proofs to store, and which copies are superseded.
 */
import type { Node, VolumeCopy, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { KnownCopies } from "../../../../volumes/copies.ts";
import { isBindPath } from "../../../../volumes/storage.ts";
import type { CopySync, ProvenCopy } from "../../../../volumes/transfers.ts";
import { withProof } from "../../records/proofs.ts";
import { allPins, allPinsInForce, changePins, isHeldPin } from "../../records/volume.ts";
import { allMoves, hasEnded } from "../../records/move.ts";
import { awaitedNode } from "./awaited.ts";
import { followedPins, relocatePins } from "./follow.ts";

export interface CopySyncPlan {
  readonly request: CopySync;
  /**
   * Changes whenever the state behind the request does, so that a response to an outdated request can be recognized.
   */
  readonly key: string;
  /** Whether a response changes a pin even if it repeats the stored report. */
  readonly changesPins: boolean;
  /** `unsettled`: a copy is a clone, superseded or sealed, so a change is expected. */
  readonly state: "no data" | "settled" | "unsettled";
}

/** Plans the requests for one state of the store. */
export class SyncPlanner {
  readonly #view: Reader;
  readonly known: KnownCopies;
  readonly #pinsByNode: Map<string, VolumePin[]>;
  readonly #pinsByStaleNode: Map<string, VolumePin[]>;
  readonly #isInDoubt: boolean;

  constructor(view: Reader) {
    const pins = allPinsInForce(view).filter(({ source }) => !isBindPath(source));
    this.#view = view;
    this.known = new KnownCopies(view.all("node"), pins);
    this.#pinsByNode = Map.groupBy(pins, ({ nodeId }) => nodeId);
    this.#pinsByStaleNode = Map.groupBy(pins, ({ staleNodeId }) => staleNodeId);
    this.#isInDoubt = awaitedNode(view) !== undefined;
  }

  plan(node: Node): CopySyncPlan {
    const pins = this.#pinsByNode.get(node.id) ?? [];
    const request = {
      swarm: this.#view.all("cluster")[0]?.id ?? "",
      identify: this.#isInDoubt
        ? []
        : [...pins.flatMap((pin) => this.#identify(pin)), ...this.#identifyStale(node, pins)],
      prove: this.#isInDoubt ? [] : this.#prove(node),
      supersede: this.#isInDoubt ? [] : this.#supersede(node, pins),
    };
    const moves = allMoves(this.#view)
      .filter((move) => !hasEnded(move) && [move.sourceNodeId, move.targetNodeId].includes(node.id))
      .map(({ id, phase, sourceEnded, targetEnded }) => [id, phase, sourceEnded, targetEnded]);
    const data = pins.map((pin) => [pin.source, pin.dataId, pin.generation, pin.provisional, this.clonesOf(pin)]);
    const key = JSON.stringify([request, moves, data, this.#isInDoubt]);
    const isUnsettled = node.volumeCopies.some(({ name, sealed }) => {
      const status = this.known.on(node.id, name)?.status;
      return sealed || status === "clone" || status === "superseded";
    });
    const stored = new Map(node.volumeCopies.map((copy) => [copy.name, copy]));
    const changesPins =
      this.#pinsByStaleNode.has(node.id) || pins.some((pin) => withReport(pin, stored.get(pin.source), this) !== pin);
    if (isUnsettled) return { request, key, changesPins, state: "unsettled" };
    return { request, key, changesPins, state: pins.length + node.volumeCopies.length > 0 ? "settled" : "no data" };
  }

  /** The other nodes that have reported the pin's generation. */
  clonesOf(pin: VolumePin): string[] {
    return this.known.newestOf(pin).flatMap(({ node }) => (node.id === pin.nodeId ? [] : node.id));
  }

  #identify({ source: name, nodeId, dataId, generation, provisional, displaced }: VolumePin): CopySync["identify"] {
    if (provisional || displaced) return [];
    const here = this.known.on(nodeId, name);
    if (!here) return [dataId === "" ? { name } : { name, dataId, generation }];
    if (dataId !== "") return [];
    // A slot that has started on a copy of another slot's data diverges from it, so the copy gets a new data ID. But a
    // copy that may be the original, on a node that has rejoined, must keep its ID.
    const owner = this.known.pinsOf(here.copy).find((pin) => pin.nodeId !== nodeId);
    const isSeparate =
      owner && (here.status === "superseded" || isHeldPin(owner) || owner.cloneNodeIds.includes(nodeId));
    return isSeparate ? [{ name, replaces: here.copy.dataId }] : [];
  }

  #identifyStale(node: Node, own: readonly VolumePin[]): CopySync["identify"] {
    return (this.#pinsByStaleNode.get(node.id) ?? [])
      .filter(({ source }) => !own.some((pin) => pin.source === source))
      .map(({ source, dataId }) => ({ name: source, dataId, generation: 1 }));
  }

  /** Only what the pins confirm is signed: the pinned node's volume, and tombstones that are not newer. */
  #prove(node: Node): ProvenCopy[] {
    return node.volumeCopies.flatMap((copy) => {
      const { name, generation, tombstone, unproven } = copy;
      const confirms = (pin: VolumePin) =>
        pin.source === name &&
        (tombstone
          ? generation <= pin.generation
          : generation === pin.generation && !pin.displaced && pin.nodeId === node.id);
      if (!unproven || !this.known.pinsOf(copy).some(confirms)) return [];
      return { ...withProof(copy, tombstone, this.#view), tombstone };
    });
  }

  #supersede(node: Node, own: readonly VolumePin[]): CopySync["supersede"] {
    // Supersede nothing until the target has applied the commit: managers restored from a backup would still abort it.
    const pending = allMoves(this.#view).flatMap((move) => (move.targetEnded ? [] : move.identities));
    const stale = node.volumeCopies.filter(
      ({ name, dataId }) =>
        this.known.on(node.id, name)?.status === "superseded" &&
        !pending.some((identity) => identity.dataId === dataId) &&
        own.every((pin) => pin.source !== name || pin.dataId === dataId),
    );
    // The volumes of a slot become one old copy, so that they can be restored together.
    const groups = Map.groupBy(stale, (copy) => {
      const [pin] = this.known.pinsOf(copy);
      return pin ? pin.commitId || `${pin.serviceName}.${pin.slot}` : copy.dataId;
    });
    return [...groups.values()].map((copies) => {
      const [current] = copies.flatMap((copy) => this.known.newestOf(copy));
      const [pin] = copies.flatMap((copy) => this.known.pinsOf(copy));
      return {
        movedTo: nodeNameOf(current?.node) || pin?.hostname || "unknown",
        volumes: copies.map(({ name, dataId }) =>
          withProof({ name, dataId, generation: this.known.newestGeneration(dataId) }, true, this.#view),
        ),
      };
    });
  }
}

/** Returns the pin, updated with what its own node has reported about the volume. */
function withReport(pin: VolumePin, copy: VolumeCopy | undefined, planner: SyncPlanner): VolumePin {
  if (!copy || copy.sealed || pin.provisional) return pin;
  const { dataId, generation, tombstone } = copy;
  if (dataId === pin.dataId) {
    // Those copies were reported before this node was asked, so none of them is this disk under a new node ID.
    const clones = tombstone ? [] : planner.clonesOf(pin).filter((id) => !pin.cloneNodeIds.includes(id));
    return clones.length === 0 ? pin : { ...pin, cloneNodeIds: [...pin.cloneNodeIds, ...clones] };
  }
  if (pin.displaced || planner.known.pinsOf(copy).length > 0 || (tombstone && pin.dataId !== "")) return pin;
  if (planner.known.isContested(pin.nodeId, copy)) return pin;
  const generationFloor = Math.max(pin.generationFloor, pin.generation);
  return { ...pin, dataId, generation, generationFloor, commitId: "", cloneNodeIds: [], staleNodeId: "" };
}

export const isSameReport = (a: readonly VolumeCopy[], b: readonly VolumeCopy[]): boolean => {
  const fields = ["name", "dataId", "generation", "tombstone", "sealed", "unproven"];
  return JSON.stringify(a, fields) === JSON.stringify(b, fields);
};

/**
 * Stores a node's response to the plan with this key. The pins follow in the same transaction, so that the scheduler
 * never sees a report that contradicts them.
 */
export function applyReport(tx: Transaction, nodeId: string, key: string, copies: readonly VolumeCopy[], wall: number) {
  const node = tx.get("node", nodeId);
  if (!node) return;
  const planner = awaitedNode(tx) ? undefined : new SyncPlanner(tx);
  if (planner?.plan(node).key === key) {
    const byName = new Map(copies.map((copy) => [copy.name, copy]));
    const concerned = allPins(tx).filter((pin) => pin.nodeId === nodeId || pin.staleNodeId === nodeId);
    changePins(tx, concerned, (pin) =>
      pin.staleNodeId === nodeId ? { ...pin, staleNodeId: "" } : withReport(pin, byName.get(pin.source), planner),
    );
  }
  if (node.copiesAwaited || !isSameReport(node.volumeCopies, copies)) {
    tx.update("node", { ...node, volumeCopies: [...copies], copiesAwaited: false });
  }
  relocatePins(tx, followedPins(tx), wall);
}
