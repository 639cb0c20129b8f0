/**
 * Which tasks of one node must not run at the same time. Pure. The agent checks this before each start, because managers
 * cannot: they stop waiting for a task when its node is down, and Docker's also after a minute.
 *
 * A task waits only for tasks that run, and a waiting task does not run, so waiting cannot form a cycle.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { taskContainerName } from "../templates.ts";
import { storageName, storageOf } from "../storage.ts";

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

/** A volume or path that `writer` has mounted for writing and `task` mounts too. */
function sharedSource(task: Task, writer: Task): string | undefined {
  return storageOf(writer).find(
    ({ source, writable }) =>
      writable && storageOf(task).some((own) => contains(source, own.source) || contains(own.source, source)),
  )?.source;
}

/** Why `task` must not start while `other` runs; undefined if it may. An unassigned task has the desired state REMOVE. */
export function conflictWith(task: Task, other: Task): string | undefined {
  if (task.serviceId === "" || other.serviceId === "" || task.id === other.id) return undefined;
  const waiting = () => `waiting for task ${taskContainerName(other)} to stop`;
  if (isSameSlot(task, other)) {
    if (other.desiredState < TaskState.SHUTDOWN) return isStartFirstPair(task, other) ? undefined : waiting();
    if (!task.startFirst) return waiting();
  } else if (other.desiredState < TaskState.REMOVE) {
    // Replicas and services that exist at the same time share a volume on purpose.
    return undefined;
  }
  const source = sharedSource(task, other);
  return source === undefined ? undefined : `${waiting()}: it has ${storageName(source)} open for writing`;
}
