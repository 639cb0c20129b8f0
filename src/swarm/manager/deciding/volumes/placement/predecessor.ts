import type { Predecessor, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../../store/memory.ts";
import { isBindPath, storageName } from "../../../../volumes/storage.ts";
import { pinRecordOf } from "../../records/volume.ts";
import type { NodeInfo } from "../../scheduler/nodes.ts";
import { type Placement, placeTasks } from "../../scheduler/place.ts";
import { byAge, hasStarted, isDesiredRunning, stateOf, wasRunning } from "../../../common/tasks.ts";
import { asPredecessor, writtenSources } from "../../records/predecessor.ts";

/**
 * Where a slot with these tasks serves, or else last served, and a task that shows its mounts. That is never the node
 * of a successor that has yet to take over.
 */
export function lastServed(tasks: readonly Task[]): { task: Task; nodeId: string } | undefined {
  const holders = tasks.filter((task) => !task.neverHeldSlot && task.desiredState < TaskState.REMOVE).sort(byAge);
  const task =
    holders.find((holder) => isDesiredRunning(holder) && stateOf(holder) === TaskState.RUNNING) ??
    holders.findLast((holder) => wasRunning(holder) || holder.predecessor);
  return task && { task, nodeId: wasRunning(task) ? task.nodeId : (task.predecessor?.nodeId ?? "") };
}

/**
 * `service update --force` is how Docker's users spread a service. It may move a replica whose data stays in use by
 * another one on that node, and so never moves a database.
 */
function isForcedToSpread(task: Task, home: NodeInfo, view: Reader): boolean {
  const sharesData = (other: Task) =>
    other.serviceId === task.serviceId &&
    other.slot !== task.slot &&
    isDesiredRunning(other) &&
    writtenSources(task).every((source) => writtenSources(other).includes(source));
  if (!task.spec?.forceUpdate || !home.tasks.values().some(sharesData)) return false;
  const [predecessor] = view
    .tasksOfService(task.serviceId)
    .filter(({ id, slot }) => slot === task.slot && id !== task.id)
    .sort((a, b) => byAge(b, a));
  return predecessor?.spec !== undefined && predecessor.spec.forceUpdate < task.spec.forceUpdate;
}

/**
 * Places a task on the node of its predecessor; undefined if the ordinary rules decide. The arguments are those of
 * `placeTasks`.
 */
export function placeAfterPredecessor(
  task: Task,
  all: NodeInfo[],
  now: number,
  view: Reader,
  allowed: NodeInfo[],
): Placement | undefined {
  const { predecessor } = task;
  if (!predecessor || writtenSources(task).length === 0) return undefined;
  const info = allowed.find(({ node }) => node.id === predecessor.nodeId);
  if (!info || isForcedToSpread(task, info, view)) return undefined;
  // A pinned slot has no other node to go to.
  if (allowed.length > 1 && info.isPenalised(task, now)) return undefined;
  const replicas = [...info.tasks.values()].filter((other) => other.serviceId === task.serviceId);
  const earlier = replicas.filter((other) => other.slot === task.slot);
  // A start-first update: preferring this node would give the volume two writers.
  if (earlier.some(isDesiredRunning)) return undefined;
  // The task starts after these have stopped, so it can have their host ports and reservations.
  const own = task.desiredState === TaskState.READY || !task.startFirst ? earlier : [];
  // Another replica that is being replaced in the same way needs its room only once.
  const waiting = new Set(replicas.flatMap(({ slot, desiredState }) => (desiredState === TaskState.READY ? slot : [])));
  const stopping = [...own, ...replicas.filter((other) => !isDesiredRunning(other) && waiting.has(other.slot))];
  for (const { id } of stopping) info.remove(id);
  const { placements } = placeTasks([task], all, now, [info]);
  for (const other of stopping) info.add(other);
  return placements[0];
}

/** A start-first successor leaves the data of the task that still serves, and not that of an earlier attempt. */
function currentPredecessor(task: Task, view: Reader): Predecessor | undefined {
  const isServing = (other: Task) => other.slot === task.slot && isDesiredRunning(other) && hasStarted(other);
  const mayLeaveData = task.startFirst && task.slot > 0n && writtenSources(task).length > 0;
  const serving = mayLeaveData && view.tasksOfService(task.serviceId).find(isServing);
  return serving ? asPredecessor(serving) : task.predecessor;
}

/** What to report when `task` is placed on the node `nodeId`; "" if no data is left behind. */
export function moveWarning(task: Task, nodeId: string, view: Reader): string {
  const predecessor = currentPredecessor(task, view);
  if (!predecessor || nodeId === "" || predecessor.nodeId === nodeId) return "";
  const isPinnedThere = (source: string) =>
    pinRecordOf(source, view).pins.some((pin) => pin.nodeId === nodeId && pin.moved);
  const left = writtenSources(task).filter((source) => predecessor.sources.includes(source) && !isPinnedThere(source));
  if (left.length === 0) return "";
  const hostname = (id: string) => view.get("node", id)?.description?.hostname || id;
  const names = [...new Set(left)].map(storageName).join(" and ");
  const outcome = left.every(isBindPath) ? "has it only if the nodes share that storage" : "does not have it";
  return `data left on ${hostname(predecessor.nodeId)} in ${names}: the task on ${hostname(nodeId)} ${outcome}`;
}
