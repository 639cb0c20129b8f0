/**
 * During an update, gives the capacity that a slot has freed to that slot's next task. Otherwise a replica that was
 * already pending could take it. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import { isDesiredRunning, isRefused, stateOf } from "../../common/tasks.ts";

export const hasFreedPlace = (task: Task): boolean => task.displaces === true || task.keptVersion;

/** The pending tasks that must wait, because a task of their service with precedence is still with the allocator. */
export function yieldingTasks(pending: readonly Task[], view: Reader): Set<Task> {
  const isOnItsWay = (task: Task) =>
    hasFreedPlace(task) && stateOf(task) === TaskState.NEW && isDesiredRunning(task) && !isRefused(task);
  const others = pending.filter((task) => task.nodeId === "" && !hasFreedPlace(task));
  const byService = Map.groupBy(others, ({ serviceId }) => serviceId);
  return new Set([...byService].flatMap(([id, tasks]) => (view.tasksOfService(id).some(isOnItsWay) ? tasks : [])));
}
