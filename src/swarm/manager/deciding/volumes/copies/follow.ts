/**
 * Updates the pins to follow the volume copies that nodes have reported. A volume's data has an ID and a generation,
 * which each move or restore increases. A pin is "displaced" if its node lacks the newest generation, and a "clone" is
 * a second copy of the same generation. `docs/internals/slot-data.md` has the rules.
 */
import { equals } from "@bufbuild/protobuf";
import { type Node, type VolumePin, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isGone, KnownCopies, reportsCopies } from "../../../../volumes/copies.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { allPins, changePins, isHeldPin, pinAfter, tasksAtPin } from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { stays } from "../../records/pinned.ts";
import { pinnedSources } from "../pins/pins.ts";
import { awaitsStart, isDesiredRunning, isLost } from "../../../common/tasks.ts";
import { awaitedNode } from "./awaited.ts";

/** A key for a volume on one node. It is equal for the pins of slots that share that volume. */
export const siteOf = ({ nodeId, source }: Pick<VolumePin, "nodeId" | "source">): string => `${nodeId} ${source}`;

/** Whether the pin's node is known not to have the newest generation. */
function isDisplaced(pin: VolumePin, node: Node | undefined, known: KnownCopies): boolean {
  const newest = known.newestGeneration(pin.dataId);
  const here = node && reportsCopies(node) ? node.volumeCopies.find(({ name }) => name === pin.source) : undefined;
  const isClaim = known.claims.some(({ copy }) => copy === here);
  if (here?.dataId === pin.dataId && here.generation === newest && !isClaim) return here.tombstone;
  const hasOtherData =
    here && !here.tombstone && !here.sealed && here.dataId !== pin.dataId && known.pinsOf(here).length > 0;
  return pin.displaced || newest > pin.generation || Boolean(hasOtherData);
}

/** The nodes that still report a clone, plus one that cannot report, since its host may return under another ID. */
function remainingClones(pin: VolumePin, known: KnownCopies, view: Reader): string[] {
  const isUnknown = (id: string) => {
    const node = view.get("node", id);
    return !node || !reportsCopies(node);
  };
  const unknown = pin.cloneNodeIds.find(isUnknown);
  return pin.cloneNodeIds.filter((id) => id === unknown || known.newestOf(pin).some(({ node }) => node.id === id));
}

function followed(before: VolumePin, known: KnownCopies, view: Reader): VolumePin {
  const node = view.get("node", before.nodeId);
  const generation = known.newestGeneration(before.dataId);
  const stale = view.get("node", before.staleNodeId);
  const pin = {
    ...pinAfter.reports(before, isDisplaced(before, node, known)),
    generation,
    cloneNodeIds: remainingClones(before, known, view),
    staleNodeId: stale && (isLost(stale) || reportsCopies(stale)) ? stale.id : "",
    ...(generation > before.generation && { cloneNodeIds: [], commitId: "" }),
  };
  if (!pin.displaced && (isHeldPin(pin) || !isGone(node))) return pin;
  const candidates = known.newestOf(pin);
  if (candidates.length > 1) {
    return {
      ...pin,
      cloneNodeIds: [...new Set([...pin.cloneNodeIds, ...candidates.map((candidate) => candidate.node.id)])],
    };
  }
  const [only] = candidates;
  if (!only || only.copy.sealed || pin.cloneNodeIds.length > 0) return pin;
  return pinAfter.arrival(pin, only.node.id, nodeNameOf(only.node));
}

/** The pins that need a change, each with its successor. */
export function followedPins(view: Reader): Map<VolumePin, VolumePin> {
  const pins = allPins(view);
  const changes = new Map<VolumePin, VolumePin>();
  const identified = new Map(pins.filter(({ dataId }) => dataId !== "").map((pin) => [siteOf(pin), pin]));
  if (identified.size === 0 || awaitedNode(view)) return changes;
  const known = new KnownCopies(view.all("node"), pins);
  for (const pin of pins) {
    const sharer = pin.dataId === "" ? identified.get(siteOf(pin)) : pin;
    if (!sharer) continue;
    const { dataId, generation, commitId, displaced, cloneNodeIds } = sharer;
    const result = followed({ ...pin, dataId, generation, commitId, displaced, cloneNodeIds }, known, view);
    if (!equals(VolumePinSchema, pin, result)) changes.set(pin, result);
  }
  return changes;
}

/** Stores changed pins, and evicts the tasks that are left on an outdated copy. */
export function relocatePins(tx: Transaction, changes: ReadonlyMap<VolumePin, VolumePin>, wall: number): void {
  const left = [...changes].flatMap(([pin, next]) =>
    next.nodeId !== pin.nodeId || (next.displaced && !pin.displaced) ? pin : [],
  );
  changePins(tx, [...changes.keys()], (pin) => changes.get(pin));
  for (const pin of left) {
    for (const task of tasksAtPin(pin, tx).filter(isDesiredRunning)) {
      const service = tx.get("service", task.serviceId);
      if (!service || !stays(service) || !pinnedSources(task).includes(pin.source)) continue;
      evict(tx, task, "eviction", wall, `the current copy of ${storageName(pin.source)} is on another node`);
    }
  }
}

/** Makes pinned slots wait for the nodes' reports (`awaited.ts`), after the store has lost writes. */
export function doubtCopies(tx: Transaction, wall: number): void {
  if (allPins(tx).length === 0) return;
  for (const node of tx.all("node")) tx.update("node", { ...node, copiesAwaited: true });
  // Only the scheduler waits, so a task that already has a node could still start there, on an earlier copy.
  for (const task of tx.all("task")) {
    const service = tx.get("service", task.serviceId);
    if (!service || !stays(service) || !awaitsStart(task)) continue;
    evict(tx, task, "volume move", wall, "the managers were restored before it ran");
  }
}
