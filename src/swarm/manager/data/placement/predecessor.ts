/**
 * Tracks which node has a slot's data. Each task inherits the location from its predecessors, so it survives the
 * pruning of the task history and a change of leader. The scheduler prefers that node, and warns when it places the
 * task on another one. This module is pure.
 */
import { create } from "@bufbuild/protobuf";
import {
  type DataLocation,
  DataLocationSchema,
  type Task,
  VolumeMove_Phase,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { isBindPath, nodeStorageOf, storageName } from "../../../volumes/storage.ts";
import { timestampMs } from "../../defaults.ts";
import { isDesiredRunning, isOver, stateOf } from "../../tasks.ts";
import { FAILURE_WINDOW_MS, MAX_FAILURES, type NodeInfo } from "../../scheduler/nodes.ts";
import { type Placement, placeTasks } from "../../scheduler/place.ts";

/**
 * A task that fails within this time has failed early. Slower failures are too rare to make the scheduler avoid a node.
 */
const EARLY_FAILURE_MS = FAILURE_WINDOW_MS / MAX_FAILURES;
/** Without a health check, even a release that crashes on startup is RUNNING for a moment. */
const STARTUP_MS = 10_000;

const byCreation = (a: Task, b: Task): number => timestampMs(a.meta?.createdAt) - timestampMs(b.meta?.createdAt);

const writtenSources = (task: Task): string[] =>
  nodeStorageOf(task).flatMap(({ source, writable }) => (writable ? source : []));

/** Whether a task's process may have run, by its node's last report. */
export function hasStarted(task: Task): boolean {
  const { status } = task;
  if (!status || status.state < TaskState.STARTING || status.state === TaskState.REJECTED) return false;
  if (status.state <= TaskState.COMPLETE) return true;
  // Docker's nodes report a failed start only through this error text.
  if (status.err.startsWith("starting container failed")) return false;
  if (status.startedAt || status.state === TaskState.FAILED) return true;
  // Docker's nodes and older ones report only that there was a container.
  return !status.mounts && Boolean(status.runtimeStatus.value?.containerId);
}

/** Whether the task ever reached RUNNING. A failed task retains the message of its last state, also on Docker. */
export const wasRunning = (task: Task): boolean =>
  hasStarted(task) && stateOf(task) !== TaskState.STARTING && task.status?.message !== "starting";

export function runTimeMs(task: Task, wall: number): number {
  const { startedAt, timestamp, appliedAt = timestamp } = task.status ?? {};
  if (!isOver(task)) return wall - timestampMs(appliedAt);
  if (startedAt) return timestampMs(timestamp) - timestampMs(startedAt);
  return timestampMs(appliedAt) - timestampMs(task.meta?.createdAt);
}

const failedWithin = (task: Task, ms: number, wall: number): boolean =>
  [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task)) && (!wasRunning(task) || runTimeMs(task, wall) < ms);

/**
 * Whether a task on another node makes that node the slot's data location. A failing release does not, because its
 * rollback must return to the old node, unless the slot never worked there. Nor does a cancelled successor, because
 * the old task continued to write.
 */
function supersedes(task: Task, { failures, neverWorked }: DataLocation, wall: number): boolean {
  if (!wasRunning(task) || task.neverHeldSlot) return false;
  if (failures < MAX_FAILURES) return !(task.startFirst && failedWithin(task, STARTUP_MS, wall));
  if (neverWorked) return !failedWithin(task, STARTUP_MS, wall);
  return !failedWithin(task, EARLY_FAILURE_MS, wall) && runTimeMs(task, wall) >= STARTUP_MS;
}

function locationAfter(task: Task, known: DataLocation | undefined, wall: number): DataLocation | undefined {
  const sources = writtenSources(task);
  if (sources.length === 0) return known;
  const here = create(DataLocationSchema, { nodeId: task.nodeId, sources, writerCreatedAt: task.meta?.createdAt });
  if (!known) return hasStarted(task) ? locationAfter(task, { ...here, neverWorked: true }, wall) : undefined;
  if (known.nodeId !== task.nodeId) return supersedes(task, known, wall) ? here : known;
  const hasFailed = failedWithin(task, EARLY_FAILURE_MS, wall);
  if (!hasFailed && wasRunning(task)) return here;
  // A failing release may have written to new volumes, and its rollback needs the old ones.
  const written = hasStarted(task) ? [...new Set([...known.sources, ...sources])] : known.sources;
  return { ...known, sources: written, failures: known.failures + (hasFailed ? 1 : 0) };
}

/**
 * Whether `location`, computed from the tasks `before`, replaces the one that a pending task inherited. A predecessor may
 * have started or failed since. But the last writer may also have been deleted, which brings an older location back.
 */
function isNewer(location: DataLocation, { dataLocation: inherited }: Task, before: readonly Task[]): boolean {
  if (location.nodeId === inherited?.nodeId) return false;
  const writer = timestampMs(inherited?.writerCreatedAt);
  return (
    timestampMs(location.writerCreatedAt) >= writer ||
    before.some(({ meta }) => timestampMs(meta?.createdAt) === writer)
  );
}

/** Where a slot with these tasks, oldest first, has its data. */
export function dataLocationOf(tasks: readonly Task[], wall: number): DataLocation | undefined {
  let location: DataLocation | undefined;
  for (const [index, task] of tasks.entries()) {
    // The scheduler updates a location only when it places the task.
    if (task.nodeId === "" && location && isNewer(location, task, tasks.slice(0, index))) continue;
    // A start-first successor may have been placed while its predecessor was still starting on a new node.
    const hasMovedSince = (other: Task) =>
      isDesiredRunning(other) &&
      other.nodeId === location?.nodeId &&
      other.nodeId !== task.dataLocation?.nodeId &&
      other.dataLocation?.nodeId === task.dataLocation?.nodeId;
    const isStale = task.startFirst && tasks.slice(0, index).some(hasMovedSince);
    location = locationAfter(task, isStale ? location : (task.dataLocation ?? location), wall);
  }
  return location;
}

/** The location for a new task, given the slot's earlier tasks. The failure count is reset when the version changes. */
export function locationForVersion(
  location: DataLocation | undefined,
  { specVersion }: Task,
  before: readonly Task[],
): DataLocation | undefined {
  const isSameVersion = before.at(-1)?.specVersion?.index === (specVersion?.index ?? 0n);
  return location && { ...location, failures: isSameVersion ? location.failures : 0 };
}

/** Updates the location of a pending task: a predecessor may have started since the task was created. */
export function withCurrentLocation(task: Task, slotOf: (task: Task) => readonly Task[], wall: number): Task {
  if (task.nodeId !== "" || writtenSources(task).length === 0) return task;
  const before = slotOf(task)
    .filter((other) => byCreation(other, task) < 0)
    .sort(byCreation);
  const dataLocation = locationForVersion(dataLocationOf(before, wall), task, before);
  return dataLocation && isNewer(dataLocation, task, before) ? { ...task, dataLocation } : task;
}

/**
 * `service update --force` is how Docker's users spread a service. It may move a replica whose data stays in use by
 * another one on that node, and so never moves a database.
 */
function isForcedToSpread(task: Task, home: NodeInfo, view: Reader): boolean {
  const sharesData = (other: Task) =>
    other.serviceId === task.serviceId &&
    other.slot !== task.slot &&
    isDesiredRunning(other) &&
    writtenSources(task).every((source) => writtenSources(other).includes(source));
  if (!task.spec?.forceUpdate || !home.tasks.values().some(sharesData)) return false;
  const [predecessor] = view
    .tasksOfService(task.serviceId)
    .filter(({ id, slot }) => slot === task.slot && id !== task.id)
    .sort((a, b) => byCreation(b, a));
  return predecessor?.spec !== undefined && predecessor.spec.forceUpdate < task.spec.forceUpdate;
}

/** Whether the task writes to storage that its slot has last used on this node. */
export const followsDataTo = (task: Task, nodeId: string): boolean =>
  task.dataLocation?.nodeId === nodeId &&
  writtenSources(task).some((source) => task.dataLocation?.sources.includes(source));

/**
 * Places a task on the node that has its data; undefined if the ordinary rules decide. The arguments are those of
 * `placeTasks`.
 */
export function placeWithData(
  task: Task,
  all: NodeInfo[],
  now: number,
  view: Reader,
  allowed: NodeInfo[],
): Placement | undefined {
  const location = task.dataLocation;
  if (!location || location.failures >= MAX_FAILURES || writtenSources(task).length === 0) return undefined;
  const info = allowed.find(({ node }) => node.id === location.nodeId);
  if (!info || isForcedToSpread(task, info, view)) return undefined;
  const replicas = [...info.tasks.values()].filter((other) => other.serviceId === task.serviceId);
  const earlier = replicas.filter((other) => other.slot === task.slot);
  // A start-first update: preferring this node would give the volume two writers.
  if (earlier.some(isDesiredRunning)) return undefined;
  // The task starts after these have stopped, so it can have their host ports and reservations.
  const own = task.desiredState === TaskState.READY || !task.startFirst ? earlier : [];
  // Another replica that is being replaced in the same way needs its room only once.
  const waiting = new Set(replicas.flatMap(({ slot, desiredState }) => (desiredState === TaskState.READY ? slot : [])));
  const stopping = [...own, ...replicas.filter((other) => !isDesiredRunning(other) && waiting.has(other.slot))];
  for (const { id } of stopping) info.remove(id);
  const { placements } = placeTasks([task], all, now, [info]);
  for (const other of stopping) info.add(other);
  return placements[0];
}

/** What to report when `task` is placed on the node `nodeId`; "" if no data is left behind. */
export function moveWarning(task: Task, nodeId: string, view: Reader): string {
  const location = task.dataLocation;
  if (!location || nodeId === "" || location.nodeId === nodeId) return "";
  const { volumePins = [], volumeMoves = [] } = view.all("cluster")[0] ?? {};
  const wasMoved = (source: string) => {
    const move = volumeMoves.findLast(
      ({ phase, volumes }) => phase === VolumeMove_Phase.COMMITTED && volumes.includes(source),
    );
    if (move?.sourceNodeId === location.nodeId && move.targetNodeId === nodeId) return true;
    return volumePins.some((pin) => pin.moved && pin.source === source && pin.nodeId === nodeId);
  };
  const left = writtenSources(task).filter((source) => location.sources.includes(source) && !wasMoved(source));
  if (left.length === 0) return "";
  const nameOf = (id: string) => view.get("node", id)?.description?.hostname || id;
  const names = [...new Set(left)].map(storageName).join(" and ");
  const outcome = left.every(isBindPath) ? "has it only if the nodes share that storage" : "does not have it";
  return `data left on ${nameOf(location.nodeId)} in ${names}: the task on ${nameOf(nodeId)} ${outcome}`;
}
