/**
 * Implements `skein old-copy restore`, which makes an old copy of a volume the current one. It works like a restore
 * job whose staging directories are that copy. The replaced copy is merely superseded, so its node may be down.
 *
 *     COPYING: prepare the target ──> STOPPING: then seal the target ──> COMMITTED
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Task, type VolumeMove, VolumeMove_Kind, VolumeMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { conflict } from "../../../../../base/errors.ts";
import { nodeNameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { reportsCopies } from "../../../../volumes/copies.ts";
import { storageName } from "../../../../volumes/storage.ts";
import { allPinsInForce, placeOfPin } from "../../records/volume.ts";
import { FilterPipeline } from "../../scheduler/filters.ts";
import { NodeSet } from "../../scheduler/nodes.ts";
import { looseDirectories, stays } from "../../records/pinned.ts";
import { pinsBinding } from "../pins/pins.ts";
import { book } from "../../scheduler/place.ts";
import { isLost, isReconnecting } from "../../../common/tasks.ts";
import { unmanagedUser } from "./access.ts";
import { memberOf } from "./members.ts";
import { allMoves, blocksAccess, volumeUsedBy, writeMove } from "../../records/move.ts";

const STOP_TIMEOUT_MS = 3_600_000;

const pinsOf = (move: VolumeMove, view: Reader) =>
  allPinsInForce(view).filter(({ nodeId, source }) => nodeId === move.sourceNodeId && move.volumes.includes(source));

/** The next task of each slot that will start with the old copy. */
export function reinstatedTasks(move: VolumeMove, view: Reader): Task[] {
  const slots = new Map(pinsOf(move, view).map((pin) => [placeOfPin(pin), pin]));
  return [...slots.values()].flatMap(({ serviceName, slot }) => {
    const service = view.byName("service", serviceName);
    const task = service && stays(service) && memberOf(service, slot, view).next;
    return task && volumeUsedBy(task, move.volumes) ? task : [];
  });
}

export function reinstateObstacle(move: VolumeMove, view: Reader): string | undefined {
  const target = view.get("node", move.targetNodeId);
  if (!target || isLost(target)) return `node ${move.targetName} is down`;
  if (!reportsCopies(target)) return `node ${move.targetName} runs Docker`;
  if (allMoves(view).some((other) => other.id !== move.id && blocksAccess(other, move.volumes))) {
    return `a move, backup or restore of volume ${move.volumes.join(", ")} has not ended`;
  }
  const released = move.volumes.find((volume) => !pinsOf(move, view).some(({ source }) => source === volume));
  if (released) return `volume ${released} is no longer pinned to ${move.sourceName}`;
  return unmanagedUser(move, view) ?? (move.sourceNodeId === target.id ? undefined : placementObstacle(move, view));
}

function placementObstacle(move: VolumeMove, view: Reader): string | undefined {
  const { targetNodeId, targetName, volumes } = move;
  const taken = allPinsInForce(view).find(({ nodeId, source }) => nodeId === targetNodeId && volumes.includes(source));
  if (taken)
    return `${targetName} has its own volume ${taken.source}, to which ${taken.serviceName}.${taken.slot} is pinned`;
  const nodes = NodeSet.of(view);
  const info = nodes.get(targetNodeId);
  for (const task of reinstatedTasks(move, view)) {
    const name = task.serviceAnnotations?.name ?? "";
    const service = view.byName("service", name);
    // As in a move, a directory without a database does not hold its slot.
    const free = [...volumes, ...(service ? looseDirectories(task, service) : [])];
    const left = pinsBinding(task, name, view)
      .flat()
      .find(({ nodeId, source }) => nodeId !== targetNodeId && !free.includes(source));
    if (left) return `${name}.${task.slot} also needs ${storageName(left.source)} on ${left.hostname}`;
    if (!info || isReconnecting(info.node)) continue;
    const pipeline = new FilterPipeline(task, nodes.all());
    if (!pipeline.check(info)) return `${name}.${task.slot} cannot run on ${targetName}: ${pipeline.explain()}`;
    book(task, info);
  }
  return undefined;
}

export function beginReinstate(tx: Transaction, request: VolumeMove, wall: number): void {
  const { id, oldCopyId, volumes, serviceName, slot, sourceNodeId, sourceName, targetNodeId } = request;
  const move = create(VolumeMoveSchema, {
    id,
    kind: VolumeMove_Kind.REINSTATE,
    oldCopyId,
    volumes,
    serviceId: tx.byName("service", serviceName)?.id ?? "",
    serviceName,
    slot,
    sourceNodeId,
    sourceName,
    sourceEnded: true,
    discardNested: request.discardNested,
    targetNodeId,
    targetName: nodeNameOf(tx.get("node", targetNodeId)),
    maxDowntimeMs: BigInt(STOP_TIMEOUT_MS),
    startedAt: timestampFromMs(wall),
  });
  const obstacle = reinstateObstacle(move, tx);
  if (obstacle) throw conflict(`the old copy cannot be restored: ${obstacle}`);
  writeMove(tx, move);
}
