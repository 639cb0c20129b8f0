/**
 * Adjusts how Docker's API lists a task that is being replaced because its node is down. The store keeps such a task's
 * desired state at running, in case the node returns. Pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isLost } from "../../swarm/manager/common/tasks.ts";
import type { ControlApi } from "../../swarm/types.ts";

/**
 * Shows a task's desired state as shutdown once its replacement is starting, or waits for that node. Reverse proxies that read the task list
 * would otherwise keep sending requests to it.
 */
export function asListed(tasks: Task[], control: Pick<ControlApi, "node" | "failedOver">): Task[] {
  const cutOff = tasks.filter(
    ({ desiredState, nodeId }) => desiredState === TaskState.RUNNING && nodeId !== "" && isLost(control.node(nodeId)),
  );
  if (cutOff.length === 0) return tasks;
  const failedOver = new Set(control.failedOver(cutOff));
  return tasks.map((task) => (failedOver.has(task) ? { ...task, desiredState: TaskState.SHUTDOWN } : task));
}
