/** Implements `skein service release`. */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { taskContainerName } from "../../../../specs/templates.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isBindPath, storageName } from "../../../../volumes/storage.ts";
import { rpcError } from "../../../common/errors.ts";
import { evict } from "../../orchestrator/evict.ts";
import { nextTaskOf } from "../../orchestrator/tasks/task.ts";
import { awaitsPrerequisites } from "../../orchestrator/updates/prerequisites.ts";
import { isUpdatePaused } from "../../orchestrator/updates/update-status.ts";
import { isDesiredRunning, isInvalid, isLost, isOnNode, isScaledToZero, stateOf } from "../../../common/tasks.ts";
import { isHeldPin } from "../moves/access-site.ts";
import { initialHeldPins } from "../moves/first-restore.ts";
import { allMoves, isMove, isUnderWay } from "../moves/record.ts";
import { requirePinRecords } from "./before-migration.ts";
import { dataWait, pinInputs, tasksKeptWithData, mountedPins } from "./excluded-data.ts";
import { stays, staysByDefault } from "./pinned.ts";
import { boundBy, pinnedSources, storedPins, placeOfPin } from "./pins.ts";
import { allPins, writePins } from "./records.ts";

/** Limits the released volumes that the cluster object remembers. Only an operator's commands add to them. */
const MAX_RELEASED = 500;

/**
 * Unpins a slot's volumes, including for the slots that share them. Tasks that still count as using them are replaced.
 * With `hold`, the slots start nowhere until a job has restored the volumes.
 */
export function releaseSlot(tx: Transaction, id: string, slot: bigint, wall: number, hold = false): void {
  const service = tx.get("service", id);
  if (!service) throw rpcError("NotFound", `service ${id} not found`);
  const name = nameOf(service);
  if (!stays(service)) throw rpcError("FailedPrecondition", `service ${name} is not pinned`);
  if (staysByDefault(service)) requirePinRecords(tx);
  const pins = storedPins(tx);
  const hasSlot =
    (hold && slot > 0n && isScaledToZero(service)) ||
    pins.some((pin) => pin.serviceName === name && pin.slot === slot) ||
    tx.tasksOfService(id).some((task) => task.slot === slot && task.desiredState < TaskState.REMOVE);
  if (!hasSlot) throw rpcError("NotFound", `service ${name} has no slot ${slot}`);
  const next = nextTaskOf(service, slot);
  const bound = boundBy(pins, name, next).flat();
  if (bound.length === 0 && hold) {
    holdBeforeFirstStart(tx, service, slot);
    return;
  }
  if (bound.length === 0) throw rpcError("FailedPrecondition", `${name}.${slot} is not pinned to a node`);
  const move = allMoves(tx).find((record) => isMove(record) && isUnderWay(record));
  if (move && bound.some((pin) => pin.nodeId === move.sourceNodeId && move.volumes.includes(pin.source))) {
    const cancel = `skein service move --cancel ${move.serviceName}.${move.slot}`;
    throw rpcError("FailedPrecondition", `the volumes of ${name}.${slot} are being moved: run '${cancel}' first`);
  }
  // If only some volumes are unavailable, release only those.
  const unavailable = bound.filter(({ nodeId }) => isInvalid(tx.get("node", nodeId)));
  const released = withGroup(unavailable.length > 0 ? unavailable : bound, pins, tx);
  const replaced = new Set(pendingWith(released, tx));
  for (const pin of released) {
    for (const task of usersOf(pin, tx)) {
      checkNotRunning(task, pin, tx);
      replaced.add(task);
    }
  }
  if (hold) checkHold(released, tx);
  const after = (pin: VolumePin) => {
    if (!released.some((releasedPin) => isSameData(releasedPin, pin))) return pin;
    return hold && !isBindPath(pin.source) ? { ...pin, nodeId: "", releasedFrom: pin.releasedFrom || pin.nodeId } : [];
  };
  writePins(tx, allPins(tx).flatMap(after));
  rememberReleased(tx, released);
  // Evict after the pins are gone, so that the replacements get the spec that was waiting for the release.
  for (const task of replaced) evict(tx, task, "eviction", wall);
}

/** Adds the other volumes that the sharers of these have on the same node, because a group needs one node. */
function withGroup(own: readonly VolumePin[], pins: readonly VolumePin[], view: Reader): VolumePin[] {
  const released = [...own];
  const mounted = pins.filter((pin) => {
    const service = own.some(({ nodeId }) => nodeId === pin.nodeId) && view.byName("service", pin.serviceName);
    return service && stays(service) && mountedPins(pin.slot, pinInputs(service, view)).includes(pin);
  });
  const bySlot = Map.groupBy(mounted, placeOfPin);
  for (const pin of released) {
    for (const sharer of mounted.filter((other) => isSameData(pin, other))) {
      const others = bySlot.get(placeOfPin(sharer)) ?? [];
      released.push(...others.filter((other) => !released.some((known) => isSameData(known, other))));
    }
  }
  return released;
}

/** Makes a slot that has never had its volumes wait for a restore. */
function holdBeforeFirstStart(tx: Transaction, service: Service, slot: bigint): void {
  const held = initialHeldPins(service, slot);
  if (held.length === 0) {
    throw rpcError("FailedPrecondition", `${nameOf(service)}.${slot} has no named local volume to restore`);
  }
  refuseSecondHold(held, tx);
  writePins(tx, [...storedPins(tx), ...held]);
}

/**
 * Records released volumes, so that the search before the slot's next pin does not lead it back to the abandoned data.
 */
export function rememberReleased(tx: Transaction, pins: readonly VolumePin[]): void {
  const [cluster] = tx.all("cluster");
  const volumes = pins.filter(({ source }) => !isBindPath(source));
  if (!cluster || volumes.length === 0) return;
  const earlier = cluster.releasedVolumes.filter((pin) => !volumes.some((volume) => isSameData(volume, pin)));
  tx.update("cluster", { ...cluster, releasedVolumes: [...earlier, ...volumes].slice(-MAX_RELEASED) });
}

/**
 * The pending tasks that keep an earlier version for this data. They would start without regard to the new constraints.
 */
function pendingWith(released: readonly VolumePin[], view: Reader): Task[] {
  const pins = allPins(view).filter((pin) => released.some((releasedPin) => isSameData(releasedPin, pin)));
  return [...Map.groupBy(pins, (pin) => pin.serviceName)].flatMap(([name, own]) => {
    const service = view.byName("service", name);
    const kept = service ? tasksKeptWithData(service, view) : [];
    return kept.filter((task) => !isOnNode(task) && own.some(({ slot }) => slot === task.slot));
  });
}

function checkHold(released: readonly VolumePin[], view: Reader): void {
  if (released.every(({ source }) => isBindPath(source))) {
    throw rpcError(
      "FailedPrecondition",
      "--hold waits for the restore of a volume, and this slot has only bind mounts",
    );
  }
  const newlyHeld = released.filter((pin) => !isHeldPin(pin));
  refuseSecondHold(newlyHeld, view);
}

/** Only one slot may wait for a volume of a given name, because a restore finds its slot by that name. */
function refuseSecondHold(newlyHeld: readonly VolumePin[], view: Reader): void {
  const other = allPins(view).find((pin) => isHeldPin(pin) && newlyHeld.some(({ source }) => source === pin.source));
  if (other) {
    const slot = `${other.serviceName}.${other.slot}`;
    throw rpcError("FailedPrecondition", `${slot} is already waiting for a restore of volume ${other.source}`);
  }
}

const isSameData = (a: VolumePin, b: VolumePin): boolean =>
  a.source === b.source && a.nodeId === b.nodeId && (!isBindPath(a.source) || a.serviceName === b.serviceName);

function usersOf(pin: VolumePin, view: Reader): Task[] {
  return view.tasksOfNode(pin.nodeId).filter((task) => {
    const service = view.get("service", task.serviceId);
    if (!isDesiredRunning(task) || !isOnNode(task) || !service || !stays(service)) return false;
    // The orchestrator is about to remove it.
    if (isScaledToZero(service)) return false;
    return pinnedSources(task).some((source) => isSameData(pin, { ...pin, source, serviceName: nameOf(service) }));
  });
}

const NOT_EXCLUDED = "drain that node or change the constraints first";

function releaseObstacle(task: Task, service: Service, view: Reader): string | undefined {
  if (!dataWait(task, pinInputs(service, view))) return NOT_EXCLUDED;
  if (isUpdatePaused(service)) return "its update is paused, so deploy a fix or roll back first";
  return awaitsPrerequisites(service, view) ? "its update still waits for skein.after" : undefined;
}

/** Refuses to release the data of a running task, unless the task's update is waiting only for this release. */
function checkNotRunning(task: Task, pin: VolumePin, view: Reader): void {
  const node = view.get("node", pin.nodeId);
  const service = view.get("service", task.serviceId);
  if (stateOf(task) !== TaskState.RUNNING || isLost(node)) return;
  const why = service ? releaseObstacle(task, service, view) : NOT_EXCLUDED;
  if (why === undefined) return;
  const where = `${storageName(pin.source)} on ${node?.description?.hostname || pin.nodeId}`;
  throw rpcError("FailedPrecondition", `task ${taskContainerName(task)} is running with ${where}: ${why}`);
}
