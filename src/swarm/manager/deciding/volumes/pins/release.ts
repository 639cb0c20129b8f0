/** Implements `skein service release`. */
import type { Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { shown } from "../../../../../base/text.ts";
import { taskContainerName } from "../../../../specs/templates.ts";
import { nameOf } from "../../../../status/names.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import type { SlotRef } from "../../../../types.ts";
import { isBindPath, storageName } from "../../../../volumes/storage.ts";
import { rpcError } from "../../../common/errors.ts";
import {
  allPins,
  allPinsInForce,
  changePins,
  editPins,
  inForce,
  isHeldPin,
  pinAfter,
  pinsOn,
  placeOfPin,
  placeOfTask,
} from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { nextTaskOf } from "../../plan/tasks/task.ts";
import { awaitsPrerequisites } from "../../plan/updates/prerequisites.ts";
import { isUpdatePaused } from "../../records/update-status.ts";
import { isDesiredRunning, isInvalid, isLost, isOnNode, isScaledToZero, stateOf } from "../../../common/tasks.ts";
import { initialHeldPins } from "../moves/first-restore.ts";
import { allMoves, isMove, isUnderWay } from "../../records/move.ts";
import { unseparatedPin } from "../writers/replicas.ts";
import { dataWait, mountedPins, pinInputs, tasksKeptWithData } from "./excluded-data.ts";
import { stays } from "../../records/pinned.ts";
import { boundBy, pinnedSources } from "./pins.ts";

/** Limits the released volumes that the cluster object remembers. Only an operator's commands add to them. */
const MAX_RELEASED = 500;

/** The pins that a release of the slot starts from, or else those that make it wait for its first restore. */
function pinsToRelease({ serviceId, slot }: SlotRef, pins: readonly VolumePin[], view: Reader, hold: boolean) {
  const service = view.get("service", serviceId);
  if (!service) throw rpcError("NotFound", `service ${serviceId} not found`);
  const name = nameOf(service);
  if (!stays(service)) throw rpcError("FailedPrecondition", `service ${name} is not pinned`);
  const hasSlot =
    (hold && slot > 0n && isScaledToZero(service)) ||
    pins.some((pin) => pin.serviceName === name && pin.slot === slot) ||
    view.tasksOfService(serviceId).some((task) => task.slot === slot && task.desiredState < TaskState.REMOVE);
  if (!hasSlot) throw rpcError("NotFound", `service ${name} has no slot ${slot}`);
  const bound = boundBy(pins, name, nextTaskOf(service, slot)).flat();
  if (bound.length === 0 && hold) return { bound, named: [], held: heldBeforeFirstStart(service, slot, view) };
  if (bound.length === 0) throw rpcError("FailedPrecondition", `${name}.${slot} is not pinned to a node`);
  const move = allMoves(view).find((record) => isMove(record) && isUnderWay(record));
  if (move && bound.some((pin) => pin.nodeId === move.sourceNodeId && move.volumes.includes(pin.source))) {
    const cancel = `skein service move --cancel ${move.serviceName}.${move.slot}`;
    throw rpcError("FailedPrecondition", `the volumes of ${name}.${slot} are being moved: run '${cancel}' first`);
  }
  if (!hold && unseparatedPin(nextTaskOf(service, slot), service, view)) {
    const leaving = pins.filter((pin) => pin.serviceName === name && pin.slot === slot);
    const mountsOwn = leaving.some((pin) => !pins.some((other) => other.slot !== slot && isSameData(pin, other)));
    if (!mountsOwn) return { bound: [], named: [], held: [], leaving };
  }
  // If only some volumes are unavailable, release only those.
  const unavailable = bound.filter(({ nodeId }) => isInvalid(view.get("node", nodeId)));
  return { bound, named: unavailable.length > 0 ? unavailable : bound, held: [] };
}

const slotName = ({ serviceName, slot }: VolumePin): string => `${serviceName}.${slot}`;

/** A command gives up only what it names. */
function refuseUnnamed(released: readonly VolumePin[], mounted: readonly VolumePin[], names: readonly string[]): void {
  const others = released.filter((pin) => !mounted.some((own) => isSameData(own, pin)));
  if (others.length === 0) return;
  const data = new Set(others.map((pin) => `${storageName(pin.source)} of ${slotName(pin)}`));
  const command = `skein service release ${[...new Set([...names, ...others.map(slotName)])].join(" ")}`;
  throw rpcError(
    "FailedPrecondition",
    `this would also give up ${shown([...data])}, because services that share a volume need one node. ` +
      `To start all of them without their data, run '${command}'`,
  );
}

/** Says what a release changes, or throws why it is refused. */
export function planRelease(slots: readonly SlotRef[], view: Reader, hold = false) {
  const pins = allPinsInForce(view);
  const own = slots.map((slot) => pinsToRelease(slot, pins, view, hold));
  const released = withGroup(
    own.flatMap(({ named }) => named),
    pins,
    view,
  );
  const replaced = new Set(pendingWith(released, view));
  for (const pin of released) {
    for (const task of usersOf(pin, view)) {
      checkNotRunning(task, pin, view);
      replaced.add(task);
    }
  }
  refuseUnnamed(
    released,
    own.flatMap(({ bound }) => bound),
    slots.map(({ serviceId, slot }) => `${nameOf(view.get("service", serviceId) ?? {})}.${slot}`),
  );
  const held = own.flatMap((slot) => slot.held);
  if (hold && released.length > 0) checkHold(released, view);
  // A replica that is to be separate gives up only its share, and the data stays in use.
  const leaving = own.flatMap((slot) => slot.leaving ?? []);
  for (const pin of leaving)
    for (const task of usersOf(pin, view)) if (placeOfTask(task, view) === placeOfPin(pin)) replaced.add(task);
  const ended = allPins(view).filter(
    (pin) => leaving.includes(pin) || released.some((other) => isSameData(other, pin)),
  );
  return { released, ended, held, replaced };
}

/**
 * Unpins the slots' volumes, including for the slots that share them. Tasks that still count as using them are replaced.
 * With `hold`, the slots start nowhere until a job has restored the volumes.
 */
export function releaseSlots(tx: Transaction, slots: readonly SlotRef[], wall: number, hold = false): void {
  const { released, ended, held, replaced } = planRelease(slots, tx, hold);
  changePins(tx, ended, (pin) => (hold && !isBindPath(pin.source) ? pinAfter.hold(pin) : undefined));
  editPins(tx, held, (pins) => [...inForce(pins, tx), ...held]);
  rememberReleased(tx, released);
  // Evict after the pins are gone, so that the replacements get the spec that was waiting for the release.
  for (const task of replaced) evict(tx, task, "eviction", wall);
}

/** Adds the other volumes that the sharers of these have on the same node, because a group needs one node. */
export function withGroup(own: readonly VolumePin[], pins: readonly VolumePin[], view: Reader): VolumePin[] {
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

/** The pins that make a slot that has never had its volumes wait for a restore. */
function heldBeforeFirstStart(service: Service, slot: bigint, view: Reader): VolumePin[] {
  const held = initialHeldPins(service, slot);
  if (held.length === 0) {
    throw rpcError("FailedPrecondition", `${nameOf(service)}.${slot} has no named local volume to restore`);
  }
  refuseSecondHold(held, view);
  return held;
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
  const pins = pinsOn(released, view).filter((pin) => released.some((releasedPin) => isSameData(releasedPin, pin)));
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
  const twice = newlyHeld.find((pin) => newlyHeld.some((it) => it.source === pin.source && it.nodeId !== pin.nodeId));
  if (twice && !isBindPath(twice.source))
    throw rpcError("FailedPrecondition", `only one slot at a time can wait for a restore of volume ${twice.source}`);
}

/** Only one slot may wait for a volume of a given name, because a restore finds its slot by that name. */
function refuseSecondHold(newlyHeld: readonly VolumePin[], view: Reader): void {
  const other = pinsOn(newlyHeld, view).find(isHeldPin);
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
