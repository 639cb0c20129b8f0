/** Keeps pins, groups and writers in step with services, tasks and nodes, in the transaction that changes those. */
import type { Node, Service, Task, VolumePin } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { nameOf } from "../../../../status/names.ts";
import { versionOf } from "../../../../store/objects.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { mountsOf, pinnableStorageOf, writtenStorage } from "../../../../volumes/storage.ts";
import {
  allPins,
  changePins,
  endPins,
  inForce,
  isHeldPin,
  pinAfter,
  pinRecordOf,
  pinsOfName,
  placeOfPin,
  placeOfTask,
  storedPinsOn,
} from "../../records/volume.ts";
import { evict } from "../evict.ts";
import { isDesiredRunning, isJob, isOnNode, isScaledToZero, stateOf } from "../../../common/tasks.ts";
import { reviewHeldTasks } from "../writers/checks.ts";
import { recordMounts } from "../writers/mounts.ts";
import { recordLocalDirectories, settleDirectories, withDirectories } from "./directories.ts";
import { changedReaders, readerFacts } from "./groups.ts";
import { recordHostnames } from "./host-names.ts";
import { gainsPin, storeWithPins } from "./in-place.ts";
import { adoptEarlierPins, passOnPins } from "./inheritance.ts";
import { dropKeptPins, keepVolumes } from "./kept-volumes.ts";
import {
  allowsMultipleWriters,
  declaresDatabase,
  isPinTurnedOff,
  modelTask,
  plainVolumes,
  replicasOf,
  slotModels,
  stays,
  staysByDefault,
  staysByRequest,
  writtenDirectories,
} from "../../records/pinned.ts";
import { confirmsPins, endOwnPins, MAX_LEFTOVER_PINS, pinnedSources } from "./pins.ts";
import { inheritPin, rememberPin } from "./remembered.ts";
import { renewStartChecks } from "./start-checks.ts";
import { becomePredecessor } from "../../plan/requests.ts";

export function storeNewService(tx: Transaction, service: Service, wall: number): void {
  const stored = tx.create("service", withDirectories({ ...service, ...inheritPin(tx, service) }, tx));
  if (pinnedSources(modelTask(stored)).length === 0 && pinsOfName(nameOf(stored), tx).length === 0) return;
  updateReaders(tx, wall);
  const current = tx.get("service", stored.id) ?? stored;
  adoptEarlierPins(tx, current);
  settleDirectories(tx, current);
}

/** Stores a changed service. A task that was about to start away from a new pin is replaced. */
export function writeService(tx: Transaction, before: Service, requested: Service, wall: number): void {
  const after = nameOf(before) === nameOf(requested) ? withDirectories(requested, tx) : requested;
  storeWithChecks(tx, before, after, wall);
  if ([before, after].every((service) => pinnedSources(modelTask(service)).length === 0)) return;
  if (after.readsPinnedVolume || readerFacts(before) !== readerFacts(after)) updateReaders(tx, wall);
  settleDirectories(tx, tx.get("service", after.id) ?? after);
}

/** What decides how the reports of a service's tasks are recorded. */
const writerRules = (service: Service): string =>
  [stays, staysByRequest, isPinTurnedOff, allowsMultipleWriters, declaresDatabase].map((rule) => rule(service)).join();

/** Records the databases and directories of the service's tasks, as if their nodes had just reported them. */
export function recordTasksAgain(tx: Transaction, serviceId: string, wall: number): void {
  const tasks = tx.tasksOfService(serviceId).filter((task) => isDesiredRunning(task) && isOnNode(task));
  for (const { id } of tasks.sort((a, b) => Number(a.slot - b.slot))) recordData(tx, id, wall);
  for (const nodeId of new Set(tasks.map((task) => task.nodeId))) reviewHeldTasks(tx, nodeId, wall);
  recordHostnames(tx, serviceId);
}

function recordData(tx: Transaction, taskId: string, wall: number): void {
  keepVolumes(tx, taskId, wall);
  const task = tx.get("task", taskId);
  const service = task && tx.get("service", task.serviceId);
  if (!task || !service) return;
  recordLocalDirectories(tx, task, service);
  recordMounts(tx, task, service);
  if (
    writtenDirectories(task, service).length === 0 ||
    (replicasOf(service) > 1 && service.localDirectories.length === 0)
  )
    return;
  const after = withDirectories(service, tx);
  if (after !== service) tx.update("service", after);
  settleDirectories(tx, after);
}

function storeWithChecks(tx: Transaction, before: Service, after: Service, wall: number): void {
  storeWithPins(tx, before, after);
  // A waiting task that is about to be scaled away keeps its check, or it would start just before it is removed.
  const keepsChecks = (service: Service) => stays(service) || isScaledToZero(service);
  const isNew = gainsPin(before, after);
  if (stays(after) ? isNew : keepsChecks(before) && !keepsChecks(after))
    renewStartChecks(tx, tx.tasksOfService(after.id));
  if (isNew) for (const task of tx.tasksOfService(after.id)) evictIfAwayFromPins(tx, task, wall);
  if (writerRules(before) !== writerRules(after)) recordTasksAgain(tx, after.id, wall);
}

function updateReaders(tx: Transaction, wall: number): void {
  for (const { id, readsPinnedVolume } of changedReaders(tx.all("service"), tx)) {
    const before = tx.get("service", id);
    if (before) storeWithChecks(tx, before, { ...before, readsPinnedVolume }, wall);
  }
}

export function removeServiceWithData(tx: Transaction, service: Service, wall: number): void {
  tx.remove("service", service.id);
  rememberPin(tx, service);
  dropKeptPins(tx, service.keptVolumes);
  passOnPins(tx, service);
  if (pinsOfName(nameOf(service), tx).length > 0) dropLeftoverPins(tx);
  if (pinnedSources(modelTask(service)).length > 0) updateReaders(tx, wall);
}

/**
 * Ends the pins that removed services have on a node that is being removed. Those on a lost node stay, so that the next
 * deploy waits for a restore instead of starting empty.
 */
export function dropPinsOfNode(tx: Transaction, { id, hasLeft, status }: Node): void {
  if (hasLeft || status?.state !== NodeStatus_State.DOWN) dropLeftoverPins(tx, id);
}

/** Ends the pins that removed services have on that node, and their oldest ones if there are too many. */
function dropLeftoverPins(tx: Transaction, givenUpNodeId?: string): void {
  const leftover = allPins(tx).filter(({ serviceName }) => !tx.byName("service", serviceName));
  const kept = inForce(leftover, tx).filter((pin) => isHeldPin(pin) || pin.nodeId !== givenUpNodeId);
  const changedAt = memoize(({ source }: VolumePin) => Number(versionOf(pinRecordOf(source, tx))));
  if (kept.length > MAX_LEFTOVER_PINS) kept.sort((a, b) => changedAt(b) - changedAt(a)).splice(MAX_LEFTOVER_PINS);
  endPins(tx, [...new Set(leftover).difference(new Set(kept))]);
}

/** Call this in the transaction that stores a task's status, because the task may be deleted right after it. */
export function recordTaskStatus(tx: Transaction, before: Task, task: Task, wall: number): void {
  const hasServer = Boolean(task.status?.mounts?.database?.server);
  if (mountsOf(task).length === 0 && !hasServer) return;
  recordVolumesWithOptions(tx, task.serviceId, task.status?.mounts?.volumesWithOptions ?? [], wall);
  confirmPins(tx, task);
  endOutdatedPins(tx, task);
  recordData(tx, task.id, wall);
  if (hasServer || task.status?.held) reviewHeldTasks(tx, task.nodeId, wall);
  becomePredecessor(tx, before, task);
  recordHostnames(tx, task.serviceId);
  // A successor may have been on its way to another node when the store was migrated.
  if (stateOf(before) < TaskState.RUNNING) evictIfAwayFromPins(tx, task, wall, before);
}

/** A service whose pin is off has started on another node, so its earlier pins no longer say where its data is. */
function endOutdatedPins(tx: Transaction, task: Task): void {
  const service = tx.get("service", task.serviceId);
  if (!service || stays(service) || !confirmsPins(task)) return;
  const written = writtenStorage(task).map(({ source }) => source);
  const outdated = pinsOfName(nameOf(service), tx).filter(
    (pin) => pin.slot === task.slot && pin.nodeId !== task.nodeId && !isHeldPin(pin) && written.includes(pin.source),
  );
  endPins(tx, outdated);
}

/** Takes volumes out of a service's default pin, because they are not the plain ones that its spec suggests. */
export function recordVolumesWithOptions(tx: Transaction, id: string, volumes: readonly string[], wall: number): void {
  const before = volumes.length > 0 ? tx.get("service", id) : undefined;
  const plain = before ? plainVolumes(modelTask(before), before).map(({ mount }) => mount.source) : [];
  const added = [...new Set(plain)].filter((source) => volumes.includes(source));
  if (!before || added.length === 0) return;
  const after = { ...before, volumesWithOptions: [...before.volumesWithOptions, ...added] };
  if (staysByDefault(before)) {
    const storage = [...slotModels(before), ...tx.tasksOfService(id)].flatMap(pinnableStorageOf);
    const sources = new Set(storage.flatMap(({ source, mount }) => (added.includes(mount.source) ? source : [])));
    endOwnPins(tx, before, ({ source }) => sources.has(source));
  }
  storeWithChecks(tx, before, after, wall);
  updateReaders(tx, wall);
}

/** `seen` is the task before its latest report. One that serves already is left alone. */
function evictIfAwayFromPins(tx: Transaction, task: Task, wall: number, seen = task): void {
  const service = tx.get("service", task.serviceId);
  if (!service || !stays(service) || isJob(service)) return;
  if (!isDesiredRunning(task) || !isOnNode(task) || stateOf(seen) === TaskState.RUNNING) return;
  const sources = pinnedSources(task);
  const pins = pinsOfName(nameOf(service), tx).filter((pin) => pin.slot === task.slot && sources.includes(pin.source));
  const stored = tx.get("task", task.id);
  if (stored && isDesiredRunning(stored) && pins.length > 0 && pins.every(({ nodeId }) => nodeId !== task.nodeId))
    evict(tx, stored, "eviction", wall);
}

/**
 * Makes the provisional pins of a task that has started permanent, except for sources that turned out to be sockets.
 */
function confirmPins(tx: Transaction, task: Task): void {
  const declared = confirmsPins(task) ? pinnableStorageOf({ ...task, status: undefined }) : [];
  if (declared.length === 0) return;
  const place = placeOfTask(task, tx);
  // Late reports from a removed service's tasks must not confirm the pins of a new service with the same name.
  const isUnused = (pin: VolumePin) => pin.provisional || (pin.predatesService && tx.get("service", task.serviceId));
  const own = storedPinsOn(declared, tx).filter((pin) => isUnused(pin) && placeOfPin(pin) === place);
  changePins(tx, own, (pin) => (pinnedSources(task).includes(pin.source) ? pinAfter.start(pin) : undefined));
}
