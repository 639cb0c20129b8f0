/**
 * Commits a volume move or a restore by pointing its pins at the target. This is the only step that increases a
 * volume's generation, which makes all other copies of the volume outdated.
 */
import { create } from "@bufbuild/protobuf";
import {
  VolumeIdentitySchema,
  type VolumeMove,
  VolumeMove_Kind,
  VolumeMove_Phase,
  type VolumePin,
} from "#proto/docker/swarmkit/objects_pb.js";
import { swarmId } from "../../../../../base/id.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { KnownCopies, reportsCopies } from "../../../../volumes/copies.ts";
import { isBindPath, pinnableStorageOf } from "../../../../volumes/storage.ts";
import { isLost } from "../../../common/tasks.ts";
import { nextTaskOf } from "../../plan/tasks/task.ts";
import { allPins, changePins, isHeldPin, pinAfter, placeOfPin } from "../../records/volume.ts";
import { isMove, isReinstate } from "../../records/move.ts";

/** The pins of the data that the move takes along or replaces. */
function pinsOfMove(move: VolumeMove, volume: string, pins: readonly VolumePin[]): VolumePin[] {
  const named = pins.filter(({ source }) => source === volume);
  const onSource = named.filter(({ nodeId }) => nodeId === move.sourceNodeId);
  if (onSource.length === 0) return move.kind === VolumeMove_Kind.REPLACE ? named.filter(isHeldPin) : [];
  const inPlace = onSource.filter(({ displaced }) => !displaced);
  return inPlace.length > 0 ? inPlace : onSource;
}

export function committed(tx: Transaction, move: VolumeMove): VolumeMove {
  const pins = allPins(tx);
  const known = new KnownCopies(tx.all("node"), pins);
  const target = tx.get("node", move.targetNodeId);
  const changed = new Map<VolumePin, VolumePin>();
  const identities = move.volumes.flatMap((name) => {
    const own = pinsOfMove(move, name, pins);
    const formerNodeId = own[0]?.releasedFrom || move.sourceNodeId;
    const former = known.on(formerNodeId, name);
    const knownId =
      own.find((pin) => pin.dataId !== "")?.dataId ?? (former?.status === "unpinned" ? former.copy.dataId : undefined);
    const atTarget = (pin: VolumePin) => pinAfter.arrival(pin, move.targetNodeId, move.targetName);
    if (knownId === undefined && target && !reportsCopies(target)) {
      for (const pin of own) changed.set(pin, atTarget(pin));
      return [];
    }
    const dataId = knownId ?? swarmId();
    const onSource = former?.copy.dataId === dataId ? former.copy.generation : 1;
    const floors = own.map(({ generationFloor }) => generationFloor);
    const generation = Math.max(known.newestGeneration(dataId), onSource, ...floors) + 1;
    const commit = { dataId, generation, commitId: move.id, committedFrom: formerNodeId, rejectedClaims: [] };
    const isUnmarked = !former && move.kind !== VolumeMove_Kind.MOVE && formerNodeId !== move.targetNodeId;
    for (const pin of own) {
      const staleNodeId = isUnmarked && pin.dataId === "" ? formerNodeId : pin.staleNodeId;
      changed.set(pin, { ...atTarget(pin), ...commit, cloneNodeIds: [], staleNodeId });
    }
    return create(VolumeIdentitySchema, { name, dataId, generation });
  });
  // A directory without a database is not copied, and must not draw its slot back.
  const places = new Set([...changed.keys()].map(placeOfPin));
  places.add(placeOfPin({ nodeId: move.sourceNodeId, slot: move.slot, serviceName: move.serviceName }));
  const changesNode = isMove(move) || (isReinstate(move) && move.sourceNodeId !== move.targetNodeId);
  for (const pin of changesNode ? pins : []) {
    if (!isBindPath(pin.source) || !places.has(placeOfPin(pin))) continue;
    // The pin of a path that is no longer mounted still says where its files are.
    const service = tx.byName("service", pin.serviceName);
    const mounted = service ? pinnableStorageOf(nextTaskOf(service, pin.slot)) : [];
    if (!mounted.some(({ source }) => source === pin.source)) continue;
    changed.set(pin, { ...pinAfter.arrival(pin, move.targetNodeId, move.targetName), checkId: move.id, mounts: [] });
  }
  changePins(tx, [...changed.keys()], (pin) => changed.get(pin));
  return { ...move, phase: VolumeMove_Phase.COMMITTED, identities };
}

/**
 * Records a commit that the store has forgotten. The generation is left for the target to report, because later moves
 * may have followed.
 */
export function committedEarlier(tx: Transaction, move: VolumeMove): VolumeMove {
  // Any node can call itself the target of a forgotten move. The pins follow it only once it shows a proof.
  if (move.reportedBy !== "" && move.reportedBy !== move.sourceNodeId)
    return { ...move, phase: VolumeMove_Phase.COMMITTED };
  const pins = allPins(tx);
  const known = new KnownCopies(tx.all("node"), pins);
  const hasReturned = (pin: VolumePin) =>
    known.newestOf(pin).some(({ node, copy }) => node.id === pin.nodeId && !copy.sealed && !isLost(node));
  const moved = move.volumes
    .flatMap((name) => pinsOfMove(move, name, pins))
    .filter((pin) => !pin.displaced && !hasReturned(pin));
  changePins(tx, moved, (pin) => pinAfter.arrival(pin, move.targetNodeId, move.targetName));
  return { ...move, phase: VolumeMove_Phase.COMMITTED };
}
