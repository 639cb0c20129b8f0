/**
 * Decides which tasks keep running on a drained node. A replica stays until it is its turn to move. Tasks that cannot
 * move stop last, all together, because the moved tasks may need them in order to start, and because they then stay
 * down until the node is active again. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoizeLast } from "../../../../../base/collections/memo.ts";
import { MOVE_RECOVERY_MS, timestampMs } from "../../../common/defaults.ts";
import {
  exitReason,
  isDesiredRunning,
  isDrained,
  isLost,
  isOnNode,
  isReconnecting,
  isRefused,
  stateOf,
  createdAt,
} from "../../../common/tasks.ts";
import { neverRestarts } from "../../records/restarts.ts";
import { hasPassed, type OrchestratorInputs } from "../inputs.ts";
import { labelValue } from "../../../../../base/labels/values.ts";
import { slotTasks, isFinishedTask } from "../../records/slot.ts";

/** How often a wait that depends on other services is checked. */
export const RECHECK_MS = 400;
const STRANDED_CHECK_MS = 5_000;
/** The scheduler retries a refused task after each change, so a refusal counts only once it has lasted this long. */
const REFUSAL_MS = 800;

/**
 * Whether the scheduler has failed to place a task for long enough to give up. The caller must pass the same `key` in
 * every plan, or the wait starts again.
 */
export function isRefusalFinal(key: string, world: OrchestratorInputs): boolean {
  world.wake(world.now + RECHECK_MS);
  return (
    !world.view.all("node").some(isReconnecting) && world.since(`refused ${key}`, world.wall) + REFUSAL_MS <= world.now
  );
}

interface DrainState {
  /** The ids of the node's tasks that will move, and of their replacements that are starting for the first time. */
  readonly moving: ReadonlySet<string>;
  /** Whether a task cannot move because the scheduler has no node for its service. */
  readonly hasRefusal: boolean;
}

const isUp = (task: Task): boolean => isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING;

export const leftInDrain = ({ origin }: Task, world: OrchestratorInputs, nodeId: string): boolean =>
  origin?.nodeId === nodeId && timestampMs(origin.begunAt) >= timestampMs(world.node(nodeId)?.drainedAt);

/** Whether a service has left the node and runs nowhere else, so that every further wait prolongs its outage. */
const hasStrandedService = memoizeLast((world: OrchestratorInputs, nodeId: string): boolean =>
  world.view.all("task").some((task) => {
    if (!task.origin || task.jobIteration || !isDesiredRunning(task) || !leftInDrain(task, world, nodeId)) return false;
    const keepsFailing = task.origin.failure && createdAt(task) > timestampMs(task.origin.begunAt) + MOVE_RECOVERY_MS;
    return (isRefused(task) || keepsFailing) && !world.view.tasksOfService(task.serviceId).some(isUp);
  }),
);

/** Whether one of a service's replacements has exited, and no later one runs. */
function isFailing(tasks: readonly Task[], world: OrchestratorInputs, nodeId: string): boolean {
  const moved = new Set(tasks.filter((task) => isUp(task) && task.nodeId !== nodeId).map(({ slot }) => slot));
  return tasks.some(
    (task) => leftInDrain(task, world, nodeId) && !moved.has(task.slot) && (exitReason(task) || task.origin?.failure),
  );
}

/** Whether the task is the first replacement of one that has left the node, and does not run yet. */
const isStartingAfter = (task: Task, world: OrchestratorInputs, nodeId: string): boolean =>
  leftInDrain(task, world, nodeId) && !task.origin?.failure && !isUp(task);

/** The state of one service's replicas on a drained node. */
const drainState = memoizeLast((world: OrchestratorInputs, nodeId: string, serviceId: string): DrainState => {
  const state = { moving: new Set<string>(), hasRefusal: false };
  const service = world.view.get("service", serviceId);
  const tasks = service?.spec?.mode.case === "replicated" ? [...slotTasks(service, world.view).values()].flat() : [];
  // Do not wait for failing replacements: they may need the stranded service, which returns only after the drain.
  if (isFailing(tasks, world, nodeId) && hasStrandedService(world, nodeId)) return state;
  const desired = tasks.filter(isDesiredRunning);
  const isFull = desired.some(isRefused);
  const placed = new Map(
    desired.filter((task) => isOnNode(task) && task.nodeId !== nodeId).map((task) => [task.slot, task]),
  );
  for (const next of placed.values()) if (isStartingAfter(next, world, nodeId)) state.moving.add(next.id);
  for (const task of tasks.filter((task) => task.nodeId === nodeId)) {
    const placedTask = placed.get(task.slot);
    // Only a newer task in the slot is this task's replacement. An older one is its predecessor.
    const next = placedTask && createdAt(placedTask) > createdAt(task) ? placedTask : undefined;
    const isStarting = next && isStartingAfter(next, world, nodeId);
    const isQueued = isOnNode(task) && isDesiredRunning(task) && !neverRestarts(task);
    if (isStarting || (next && isOnNode(task)) || (isQueued && !isFull)) state.moving.add(task.id);
    else if (isQueued) state.hasRefusal = true;
  }
  return state;
});

/** The services with a task on the node come first, which usually spares the search for those that have left it. */
function* servicesLeaving({ view }: OrchestratorInputs, nodeId: string): Iterable<string> {
  const present = new Set(view.tasksOfNode(nodeId).flatMap((task) => (isFinishedTask(task) ? [] : task.serviceId)));
  yield* present;
  const moved = view.all("task").filter((task) => task.origin?.nodeId === nodeId && isOnNode(task) && !isUp(task));
  yield* new Set(moved.map(({ serviceId }) => serviceId)).difference(present);
}

/** Whether every task that can leave the node has done so. */
const haveOthersLeft = memoizeLast((world: OrchestratorInputs, nodeId: string): boolean => {
  let hasRefusal = false;
  for (const serviceId of servicesLeaving(world, nodeId)) {
    const state = drainState(world, nodeId, serviceId);
    if (state.moving.size > 0) return false;
    hasRefusal ||= state.hasRefusal;
  }
  return !hasRefusal || isRefusalFinal(nodeId, world);
});

/** Why a task is kept although its node is drained; undefined if it is not. */
export function standingInDrain(task: Task, world: OrchestratorInputs): "moves" | "stops last" | undefined {
  const node = world.node(task.nodeId);
  if (!node?.drainedAt || !isDrained(node) || isLost(node) || stateOf(task) !== TaskState.RUNNING) return undefined;
  const drainedAt = timestampMs(node.drainedAt);
  const deadlineMs = labelValue(node.spec?.annotations?.labels, "skein.drain.deadline");
  if (hasPassed(world.since(`${node.id} drained ${drainedAt}`, drainedAt) + deadlineMs, world)) return undefined;
  world.wake(world.now + STRANDED_CHECK_MS);
  if (drainState(world, node.id, task.serviceId).moving.has(task.id)) return "moves";
  if (haveOthersLeft(world, node.id)) return undefined;
  world.wake(world.now + RECHECK_MS);
  return "stops last";
}
