/** Resolves `SERVICE.SLOT`, `SERVICE.NODE` and `SERVICE.any` to a task. This file does no I/O. */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { createdAt } from "../manager/common/tasks.ts";

export interface TaskDirectory {
  serviceNamed(name: string): Service | undefined;
  tasksOf(serviceId: string): readonly Task[];
  node(id: string): Node | undefined;
}

export interface ResolvedTaskName {
  readonly service: Service;
  /** What follows the service's name: a slot, a node, or `any`. */
  readonly selector: string;
  /** The matching tasks, best first: running ones, then starting ones, on nodes that are up, that are meant to stay; then the newest. */
  readonly tasks: readonly Task[];
}

const ANY = "any";

/**
 * Finds the tasks that a name selects, or returns undefined if it does not begin with a service's name and a dot. The
 * name is split at its first dot, because host names may contain dots and service names cannot. The order is
 * deterministic, so that consecutive requests of one command reach the same task.
 */
export function resolveTaskName(name: string, directory: TaskDirectory): ResolvedTaskName | undefined {
  const dot = name.indexOf(".");
  const service = dot > 0 ? directory.serviceNamed(name.slice(0, dot)) : undefined;
  const selector = name.slice(dot + 1);
  if (!service || selector === "") return undefined;
  const matches = (task: Task): boolean => {
    if (selector === ANY) return task.status?.state === TaskState.RUNNING || task.status?.state === TaskState.STARTING;
    if (task.slot > 0n) return selector === String(task.slot);
    // A node ID takes precedence, because a node chooses its own host name and could choose another node's ID.
    if (directory.node(selector)) return task.nodeId === selector;
    const node = directory.node(task.nodeId);
    return [task.nodeId, node?.description?.hostname, node?.spec?.annotations?.name].includes(selector);
  };
  const rank = (task: Task): number =>
    (task.status?.state === TaskState.RUNNING ? 0 : task.status?.state === TaskState.STARTING ? 4 : 8) +
    (directory.node(task.nodeId)?.status?.state === NodeStatus_State.READY ? 0 : 2) +
    (task.desiredState <= TaskState.RUNNING ? 0 : 1);
  const tasks = directory
    .tasksOf(service.id)
    .filter(matches)
    .sort(
      (a, b) => rank(a) - rank(b) || Number(a.slot - b.slot) || createdAt(b) - createdAt(a) || a.id.localeCompare(b.id),
    );
  return { service, selector, tasks };
}
