/**
 * Adjusts how Docker's API lists a task that is being replaced because its node is down. The store keeps such a task's
 * desired state at running, in case the node returns. Pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isLost } from "../../swarm/manager/common/tasks.ts";
import type { ControlApi } from "../../swarm/types.ts";

/**
 * Shows the task's desired state as shutdown once its replacement is starting. Reverse proxies that read the task list
 * would otherwise keep sending requests to it.
 */
export function asListed(task: Task, control: Pick<ControlApi, "node">, failedOver: ReadonlySet<string>): Task {
  const isWithdrawn =
    failedOver.has(task.id) && task.desiredState === TaskState.RUNNING && isLost(control.node(task.nodeId));
  return isWithdrawn ? { ...task, desiredState: TaskState.SHUTDOWN } : task;
}

/** The IDs of the tasks whose successor in a failover has been started. */
export const failedOverAmong = (tasks: readonly Task[]): Set<string> =>
  new Set(
    tasks
      .filter(({ failoverOf, desiredState }) => failoverOf !== "" && desiredState === TaskState.RUNNING)
      .map(({ failoverOf }) => failoverOf),
  );
