/** How Docker's API shows a task that is kept only in case its node returns. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isLost } from "../../swarm/manager/tasks.ts";
import type { ControlApi } from "../../swarm/types.ts";

/** Proxies send requests to every running task that is to run, so it appears as shut down while its replacement is starting. */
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
