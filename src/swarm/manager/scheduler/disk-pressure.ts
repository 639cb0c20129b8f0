/**
 * Avoids nodes with disk pressure: they get only the tasks that no other node takes. No task stays pending because of
 * this. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { hasDiskPressure } from "../../status/conditions.ts";
import { nodeStorageOf } from "../../volumes/storage.ts";
import type { Reader } from "../../store/memory.ts";
import { byAge, lastStarted } from "../orchestrator/tasks/task.ts";
import type { NodeInfo } from "./nodes.ts";
import { type Placed, placeTasks } from "./place.ts";

/** The nodes on which the service has data. Avoiding them would move a database to an empty volume. */
function nodesWithData(task: Task, view: Pick<Reader, "tasksOfService">): Set<string> {
  const hasLocalData = nodeStorageOf(task).length > 0;
  const slots = Map.groupBy(hasLocalData ? view.tasksOfService(task.serviceId) : [], ({ slot }) => slot);
  const homeOf = (slot: Task[]) => lastStarted(slot)?.nodeId ?? slot.toSorted(byAge).at(-1)?.dataLocation?.nodeId;
  return new Set([...slots.values()].flatMap((slot) => homeOf(slot) ?? []));
}

/** Like `placeTasks`, but tries the nodes without disk pressure first. */
export function placeAvoidingPressure(
  tasks: readonly Task[],
  all: NodeInfo[],
  now: number,
  view: Pick<Reader, "tasksOfService">,
  allowed = all,
): Placed {
  const [sample] = tasks;
  if (!sample || !allowed.some(({ node }) => hasDiskPressure(node))) return placeTasks(tasks, all, now, allowed);
  const withData = nodesWithData(sample, view);
  // A node where the service keeps failing is worse than one that is short of space.
  const preferred = allowed.filter(
    (info) => (!hasDiskPressure(info.node) || withData.has(info.node.id)) && !info.isPenalised(sample, now),
  );
  const first = placeTasks(tasks, all, now, preferred);
  const rest = placeTasks(first.unplaced, all, now, allowed);
  return { ...rest, placements: [...first.placements, ...rest.placements] };
}
