/**
 * The `placement` topic: a compact map of what every node runs. As full rows, 30,000 tasks would take 55 MB. Here each
 * service has a number, and a task is just that number in its node's row.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isDesiredRunning, stateOf } from "../../swarm/manager/common/tasks.ts";
import { failuresOf, troubledTasks } from "../../swarm/status/failures.ts";
import type { ControlApi } from "../../swarm/types.ts";
import { type TaskIndex, isTask } from "./task-index.ts";
import type { RowSource } from "./row-source.ts";
import { newestTaskError } from "../rows/rows.ts";
import { nameOf } from "../../swarm/status/names.ts";
import type { PlacementRow } from "./types.ts";

/** The id of the row for unscheduled tasks. */
const UNPLACED = "unplaced";

export function placementSource(control: ControlApi, taskIndex: TaskIndex, now: () => number): RowSource {
  const numbers = new Map<string, number>();
  const numberOf = (service: string): number => {
    const known = numbers.get(service) ?? numbers.size;
    numbers.set(service, known);
    return known;
  };
  const isShown = (task: Task) => isDesiredRunning(task) && stateOf(task) !== TaskState.COMPLETE;
  const runs = (task: Task) => stateOf(task) === TaskState.RUNNING;
  const ofNode = (id: string, tasks: readonly Task[]): PlacementRow => {
    const here = tasks.filter(isShown);
    const those = (isRunning: boolean) =>
      here
        .filter((task) => runs(task) === isRunning)
        .map(({ serviceId }) => numberOf(serviceId))
        .sort((a, b) => a - b);
    return { id, running: those(true), waiting: those(false) };
  };
  const ofService = (service: Service): PlacementRow => {
    const tasks = taskIndex.ofService(service.id);
    return {
      id: service.id,
      service: numberOf(service.id),
      name: nameOf(service),
      fails: failuresOf(troubledTasks(service, tasks), now()) > 0,
      why: tasks.some((task) => isShown(task) && !runs(task))
        ? newestTaskError(tasks, troubledTasks(service, tasks))
        : "",
    };
  };
  return {
    ids: () => [UNPLACED, ...control.nodes().map(({ id }) => id), ...control.services().map(({ id }) => id)],
    row: (id) => {
      if (id === UNPLACED) return ofNode(id, taskIndex.ofNode(""));
      const service = control.service(id);
      if (service) return ofService(service);
      return control.node(id) && ofNode(id, taskIndex.ofNode(id));
    },
    touched: ({ action, object, old }) => {
      if (isTask(object)) {
        const nodes = [object.nodeId, ...(isTask(old) ? [old.nodeId] : [])].map((id) => id || UNPLACED);
        return [object.serviceId, ...nodes];
      }
      // A node's heartbeat changes nothing here.
      const isOther = object.$typeName === "docker.swarmkit.v1.Node" && action !== "update";
      return isOther || object.$typeName === "docker.swarmkit.v1.Service" ? [object.id] : [];
    },
    aged: () => {},
  };
}
