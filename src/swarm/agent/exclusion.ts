/**
 * Which tasks of one node must not run at the same time. Pure. The agent checks this before each start, because managers
 * cannot: they stop waiting for a task when its node is down, and Docker's also after a minute.
 *
 * A task waits only for tasks that run, and a waiting task does not run, so waiting cannot form a cycle.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { PortConfig_PublishMode, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { taskContainerName } from "../specs/templates.ts";
import { isStateful, storageName, storageOf } from "../volumes/storage.ts";

/** Docker's managers wait this long for a task to stop before they start its replacement. */
const STOP_WAIT_MS = 60_000;

/** What the node has observed of a running task. */
export interface TaskObservations {
  /** The services that have already written to its storage while it ran. */
  readonly sharingServices?: ReadonlySet<string> | undefined;
  /** How long ago it was told to stop. */
  readonly stoppingMs?: number;
}

/** Global services have slot 0 on each node, so within a node the slot identifies the replica in every mode. */
const isSameSlot = (a: Task, b: Task): boolean => a.serviceId === b.serviceId && a.slot === b.slot;

/** Whether two tasks of one slot that are both desired to run are the two halves of a start-first update. */
function isStartFirstPair(task: Task, other: Task): boolean {
  if (task.jobIteration) return false;
  // Docker's managers do not send the order. Only a start-first update makes them run two versions in a slot.
  if (task.startFirst === undefined) return (task.specVersion?.index ?? 0n) !== (other.specVersion?.index ?? 0n);
  return task.startFirst || other.startFirst === true;
}

const contains = (parent: string, path: string): boolean =>
  parent === path || (parent.startsWith("/") && path.startsWith(parent === "/" ? parent : `${parent}/`));

/** A volume or path of `writer` that both tasks mount for writing. */
function sharedSource(task: Task, writer: Task): string | undefined {
  return storageOf(writer).find(
    ({ source, writable }) =>
      writable &&
      storageOf(task).some((own) => own.writable && (contains(source, own.source) || contains(own.source, source))),
  )?.source;
}

/** Whether two tasks that run together show that their services share storage on purpose. */
export const sharesStorage = (a: Task, b: Task): boolean => !isSameSlot(a, b) && sharedSource(a, b) !== undefined;

/** Whether a stopping task keeps the next one of its slot from starting, with the order stop-first. */
function holdsSlot(task: Task, stoppingMs: number): boolean {
  const hasHostPort = task.endpoint?.ports.some(
    ({ publishMode, publishedPort }) => publishMode === PortConfig_PublishMode.HOST && publishedPort > 0,
  );
  if (isStateful(task) || hasHostPort || task.assignedGenericResources.length > 0) return true;
  // A replica that is added after scaling down replaces no task.
  const isScaledDown = task.desiredState === TaskState.REMOVE && !task.jobIteration;
  return !isScaledDown && stoppingMs < STOP_WAIT_MS;
}

/** Why `task` must not start while `other` runs; undefined if it may. An unassigned task has the desired state ORPHANED. */
export function conflictWith(
  task: Task,
  other: Task,
  { sharingServices, stoppingMs = 0 }: TaskObservations = {},
): string | undefined {
  if (task.serviceId === "" || other.serviceId === "" || task.id === other.id) return undefined;
  const waiting = () => `waiting for task ${taskContainerName(other)} to stop`;
  if (isSameSlot(task, other)) {
    if (other.desiredState < TaskState.SHUTDOWN) return isStartFirstPair(task, other) ? undefined : waiting();
    if (!task.startFirst && holdsSlot(other, stoppingMs)) return waiting();
  } else if (other.desiredState < TaskState.REMOVE || sharingServices?.has(task.serviceId)) {
    // Replicas and services that exist at the same time share a volume on purpose.
    return undefined;
  }
  const source = sharedSource(task, other);
  return source === undefined ? undefined : `${waiting()}: it has ${storageName(source)} open for writing`;
}
