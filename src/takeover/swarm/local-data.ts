/** Finds the tasks of this node whose replacements could start on another node, without their data. Pure. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { stays } from "../../swarm/manager/deciding/records/pinned.ts";
import { constraintsOf, meets } from "../../swarm/manager/deciding/records/constraints.ts";
import type { Reader } from "../../swarm/store/memory.ts";
import { nodeStorageOf, storageName } from "../../swarm/volumes/storage.ts";
import { confirm, warn } from "./findings.ts";
import type { LocalData, TakeoverFinding } from "./types.ts";

/**
 * Whether placement constraints keep the task on its node. Only a manager knows the other nodes, and the constraints
 * that were added since the task was created.
 */
export function isKeptByConstraints(task: Task, objects: Reader | undefined): boolean {
  const constraints = constraintsOf(objects?.get("service", task.serviceId)?.spec?.task ?? task.spec) ?? [];
  if (objects) return !objects.all("node").some((node) => node.id !== task.nodeId && meets(node, constraints));
  return constraints.some(({ key, equal }) => equal && /^node\.(id|hostname)$/i.test(key));
}

/**
 * Reports each such task. `objects` is the swarm's store, which only a manager has. `followsData` means that Skein's
 * scheduler will place the replacements and keep them with their data, so a warning is enough.
 */
export function localDataFindings(
  tasks: readonly Task[],
  { runningTasks, isOnThisHost }: LocalData,
  objects?: Reader,
  followsData = false,
): TakeoverFinding[] {
  return tasks.flatMap((task) => {
    if (!runningTasks.has(task.id) || task.slot === 0n || task.jobIteration || isKeptByConstraints(task, objects))
      return [];
    // Pinned services have findings of their own.
    const service = objects?.get("service", task.serviceId);
    if (service ? stays(service) : task.startCheck) return [];
    const local = nodeStorageOf(task).filter(({ source, writable }) => writable && isOnThisHost(source));
    if (local.length === 0) return [];
    const name = task.serviceAnnotations?.name ?? task.serviceId;
    const data = local.map(({ source }) => storageName(source)).join(" and ");
    const pin = `docker service update --constraint-add node.id==${task.nodeId} ${name}`;
    if (followsData)
      return warn(
        `service ${name}`,
        `a drain would move it away from ${data}`,
        `do not drain this node, or run ${pin}`,
      );
    const problem = `it keeps data in ${data} on this node, and its replacement may start on another node without it`;
    const remedy = objects
      ? `run ${pin}`
      : `on a manager, run ${pin}; then, or if a constraint already pins it, use --accept`;
    return confirm(`service ${name}`, problem, remedy);
  });
}
