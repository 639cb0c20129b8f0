/** The task filter `_up-to-date`, by which Docker's CLI follows the progress of an update. Pure. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { getsNewTask } from "../../swarm/manager/deciding/records/eligibility.ts";
import { isDirty } from "../../swarm/manager/deciding/plan/tasks/task.ts";
import { isUpdateUnderWay } from "../../swarm/manager/deciding/records/update-status.ts";
import { stateOf } from "../../swarm/manager/common/tasks.ts";
import type { ControlApi } from "../../swarm/types.ts";

/** The CLI ignores tasks in the states that it has no number for: `remove` and `orphaned`. */
const isCounted = (task: Task): boolean =>
  task.desiredState <= TaskState.SHUTDOWN && stateOf(task) <= TaskState.REJECTED;

/** A deploy clears the status, and the orchestrator sets it again a moment later. */
const isGlobalUpdate = (service: Service): boolean =>
  service.spec?.mode.case === "global" && (!service.updateStatus || isUpdateUnderWay(service));

/**
 * The tasks that match their service's current spec, regardless of the spec version that created them.
 *
 * The CLI takes the nodes in this list for all nodes of a global service, and reports success once their tasks have run
 * for the monitor period. So during an update, each eligible node that it has not reached is represented by an outdated
 * task. Its desired state is shown as shutdown, which the CLI counts as not yet running.
 */
export function upToDateTasks(tasks: readonly Task[], control: Pick<ControlApi, "service" | "node">): Task[] {
  const upToDate: Task[] = [];
  const reached = new Set<string>();
  const outdated = new Map<string, Task>();
  for (const task of tasks) {
    const service = control.service(task.serviceId);
    if (!service) continue;
    const node = control.node(task.nodeId);
    const slot = `${service.id} ${task.nodeId}`;
    if (!isDirty(service, task, node)) {
      upToDate.push(task);
      if (isCounted(task)) reached.add(slot);
    } else if (isGlobalUpdate(service) && getsNewTask(node, service) && isCounted(task)) {
      const other = outdated.get(slot);
      if (!other || task.desiredState < other.desiredState) outdated.set(slot, task);
    }
  }
  const unreached = [...outdated].flatMap(([slot, task]) => (reached.has(slot) ? [] : task));
  return [...upToDate, ...unreached.map((task) => ({ ...task, desiredState: TaskState.SHUTDOWN }))];
}
