/** Changes of volume pins after scheduling: a task's first start, pinning or renaming a service, and a release. */
import { create } from "@bufbuild/protobuf";
import { type Service, type Task, type VolumePin, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hasSameHostPath, isBindPath, pinnableStorageOf, storageName } from "../../../volumes/storage.ts";
import type { Reader } from "../../../store/memory.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { taskContainerName } from "../../../specs/templates.ts";
import { evict } from "../../orchestrator/evict.ts";
import { dataWait, mountedPins, pinInputs, tasksKeptWithData } from "./excluded-data.ts";
import { awaitsPrerequisites } from "../../orchestrator/updates/prerequisites.ts";
import { constraintsOf, meets } from "../../scheduler/constraints.ts";
import { hasStarted } from "../placement/predecessor.ts";
import { lastStarted, nextTaskOf } from "../../orchestrator/tasks/task.ts";
import {
  allPins,
  boundBy,
  confirmsPins,
  PINS_FULL,
  pinnedSources,
  placeOfPin,
  placeOfTask,
  renamedPins,
  serviceName,
  stays,
  storedPins,
  withinLimit,
  withPins,
} from "./pins.ts";
import { isDesiredRunning, isInvalid, isJob, isLost, isOnNode, stateOf } from "../../tasks.ts";
import { isHeldPin } from "../moves/access-site.ts";
import { initialHeldPins, isScaledToZero } from "../moves/first-restore.ts";
import { allMoves, isMove, isUnderWay } from "../moves/record.ts";
import { rpcError } from "../../control/errors.ts";
import { recordTwins } from "../writers/twin-pairs.ts";
import { renewStartChecks } from "./start-checks.ts";

/** Limits the released volumes that the cluster object remembers. Only an operator's commands add to them. */
const MAX_RELEASED = 500;

export function writePins(tx: Transaction, pins: readonly VolumePin[]): void {
  const [cluster] = tx.all("cluster");
  if (cluster && cluster.volumePins !== pins) tx.update("cluster", { ...cluster, volumePins: [...pins] });
}

/**
 * Makes the provisional pins of a task that has started permanent, except for sources that turned out to be sockets.
 * This shares the transaction of the status, because the task may be deleted right after it.
 */
export function confirmPins(tx: Transaction, task: Task): void {
  const declared = confirmsPins(task) ? pinnedSources({ ...task, status: undefined }) : [];
  if (declared.length === 0) return;
  const pins = allPins(tx);
  const place = placeOfTask(task, tx);
  // Late reports from a removed service's tasks must not confirm the pins of a new service with the same name.
  const isUnused = (pin: VolumePin) => pin.provisional || (pin.predatesService && tx.get("service", task.serviceId));
  const own = pins.filter((pin) => isUnused(pin) && declared.includes(pin.source) && placeOfPin(pin) === place);
  if (own.length === 0) return;
  const confirm = (pin: VolumePin) =>
    pinnedSources(task).includes(pin.source) ? { ...pin, provisional: false, predatesService: false } : [];
  writePins(
    tx,
    pins.flatMap((pin) => (own.includes(pin) ? confirm(pin) : pin)),
  );
}

/** Stores a changed service with its pins. A task that was about to start away from a new pin is replaced. */
export function writeService(tx: Transaction, before: Service, after: Service, wall: number): void {
  tx.update("service", after);
  writePins(tx, pinsAfterUpdate(tx, before, after));
  recordTwins(tx, before, after);
  // A waiting task that is about to be scaled away keeps its check, or it would start just before it is removed.
  const keepsChecks = (service: Service) => stays(service) || isScaledToZero(service);
  if (stays(after) ? !stays(before) : keepsChecks(before) && !keepsChecks(after)) {
    renewStartChecks(tx, tx.tasksOfService(after.id));
  }
  if (stays(before) || !stays(after) || isJob(after)) return;
  const world = pinInputs(after, tx);
  for (const task of tx.tasksOfService(after.id)) {
    if (!isDesiredRunning(task) || !isOnNode(task) || hasStarted(task)) continue;
    const pins = mountedPins(task.slot, world);
    if (pins.length > 0 && pins.every(({ nodeId }) => nodeId !== task.nodeId)) evict(tx, task, "eviction", wall);
  }
}

/**
 * Adds pins for the new names of pinned directories, as when a bind mount becomes a volume with that path as its device.
 * A slot whose new constraints exclude its node gets none, because the operator has chosen another node.
 */
function withRenamedDirectories(
  pins: readonly VolumePin[],
  before: Service,
  after: Service,
  view: Reader,
): readonly VolumePin[] {
  let result = pins;
  for (const pin of pins) {
    if (pin.serviceName !== serviceName(after) || pin.provisional || isHeldPin(pin)) continue;
    const { slot, nodeId, hostname, checkId } = pin;
    const next = nextTaskOf(after, slot);
    const old = pinnableStorageOf(nextTaskOf(before, slot)).find(({ source }) => source === pin.source);
    const source = old && pinnableStorageOf(next).find((storage) => hasSameHostPath(old, storage))?.source;
    const isOfOtherReplica = (other: VolumePin) => other.serviceName === pin.serviceName && other.slot !== slot;
    const bound = boundBy(result, pin.serviceName, next).flat();
    if (!source || bound.some((other) => other.source === source && !isOfOtherReplica(other))) continue;
    const node = view.get("node", nodeId);
    if (node && !meets(node, constraintsOf(next.spec) ?? [])) continue;
    const shared = result.find((other) => other.source === source && other.nodeId === nodeId);
    const place = { serviceName: pin.serviceName, slot, nodeId, hostname };
    result = [...result, create(VolumePinSchema, { ...place, source, checkId: shared?.checkId ?? checkId })];
  }
  return result;
}

/**
 * Returns the pins after a service update. If the service was just pinned, the slots are pinned to their current nodes
 * in the same transaction, because the update may also replace their tasks.
 */
export function pinsAfterUpdate(view: Reader, before: Service, after: Service): readonly VolumePin[] {
  let pins = renamedPins(storedPins(view), before, after);
  if (!stays(after)) return pins;
  const name = serviceName(after);
  if (stays(before)) return withinLimit(withRenamedDirectories(pins, before, after, view), view) ?? pins;
  for (const slot of Map.groupBy(view.tasksOfService(after.id), (task) => task.slot).values()) {
    const current = slot.filter((task) => isDesiredRunning(task) && isOnNode(task));
    const task = lastStarted(current) ?? lastStarted(slot) ?? current[0];
    const node = task && view.get("node", task.nodeId);
    if (node) pins = withPins(pins, name, task, node);
  }
  const bounded = withinLimit(pins, view);
  if (!bounded) throw rpcError("FailedPrecondition", PINS_FULL);
  return bounded;
}

/**
 * Unpins a slot's volumes, including for the slots that share them. Tasks that still count as using them are replaced.
 * With `hold`, the slots start nowhere until a job has restored the volumes.
 */
export function releaseSlot(tx: Transaction, id: string, slot: bigint, wall: number, hold = false): void {
  const service = tx.get("service", id);
  if (!service) throw rpcError("NotFound", `service ${id} not found`);
  const name = serviceName(service);
  if (!stays(service)) {
    throw rpcError(
      "FailedPrecondition",
      `service ${name} is not pinned, by skein service pin or skein.placement.stay=true`,
    );
  }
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
  const released = unavailable.length > 0 ? unavailable : bound;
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

/** Makes a slot that has never had its volumes wait for a restore. */
function holdBeforeFirstStart(tx: Transaction, service: Service, slot: bigint): void {
  const held = initialHeldPins(service, slot);
  if (held.length === 0) {
    throw rpcError("FailedPrecondition", `${serviceName(service)}.${slot} has no named local volume to restore`);
  }
  refuseSecondHold(held, tx);
  const pins = withinLimit([...storedPins(tx), ...held], tx);
  if (!pins) throw rpcError("FailedPrecondition", PINS_FULL);
  writePins(tx, pins);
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
    return pinnedSources(task).some((source) => isSameData(pin, { ...pin, source, serviceName: serviceName(service) }));
  });
}

/** Refuses to release the data of a running task, unless the task's update is waiting only for this release. */
function checkNotRunning(task: Task, pin: VolumePin, view: Reader): void {
  const node = view.get("node", pin.nodeId);
  const service = view.get("service", task.serviceId);
  if (stateOf(task) !== TaskState.RUNNING || isLost(node)) return;
  const isExcluded = service && dataWait(task, pinInputs(service, view));
  if (isExcluded && !awaitsPrerequisites(service, view)) return;
  const where = `${storageName(pin.source)} on ${node?.description?.hostname || pin.nodeId}`;
  const why = isExcluded ? "its update still waits for skein.after" : "drain that node or change the constraints first";
  throw rpcError("FailedPrecondition", `task ${taskContainerName(task)} is running with ${where}: ${why}`);
}
