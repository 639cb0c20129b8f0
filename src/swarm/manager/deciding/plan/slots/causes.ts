/**
 * The reasons to replace a task that are limited by the service's parallelism: updates, rollbacks, drains and
 * rebalances. Decides when each applies, and when the old task stops in favour of its successor (the "handover"). This
 * module is pure.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../../../volumes/storage.ts";
import {
  hasBegunMove,
  isDesiredRunning,
  isDrained,
  isGlobal,
  isLost,
  isOver,
  isToMove,
  stateOf,
} from "../../../common/tasks.ts";
import { getsNewTask } from "../../records/eligibility.ts";
import { mayStillRun } from "../moves/failover.ts";
import { neverRestarts } from "../../records/restarts.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { isMoveCause, type MoveCause, type OccupiedSlot, type PacedCause, type SlotUpdate } from "./slot.ts";
import { isDirty } from "../tasks/task.ts";
import { movesStartFirst } from "../../records/slot.ts";
import { isRollingBack, isUpdatePaused } from "../../records/update-status.ts";

const BLOCKED_RECHECK_MS = 1_000;

export const isOutdated = (task: Task, world: OrchestratorInputs): boolean =>
  isDirty(world.service, task, world.node(task.nodeId));

export const updateCause = (service: Service): PacedCause => (isRollingBack(service) ? "rollback" : "update");

/** The prerequisite that keeps the service's spec from being rolled out. A rollback has none. */
export const updateObstacle = (world: OrchestratorInputs): string | undefined =>
  isRollingBack(world.service) ? undefined : world.waitingFor();

/** Whether the slot of `task` needs an update to the service's spec, and whether that update has to wait. */
export function updateOf(task: Task, world: OrchestratorInputs): SlotUpdate {
  if (isUpdatePaused(world.service) || !isOutdated(task, world)) return "none";
  if (updateObstacle(world) !== undefined || world.volumes.dataWait(task)) return "waiting";
  if (!world.isPreview && world.volumes.blockedWait(task)) {
    // The wait ends with a change of another service.
    world.wake(world.now + BLOCKED_RECHECK_MS);
    return "waiting";
  }
  if (!isGlobal(world.service)) return "due";
  // A global slot never changes its node, so it is not updated while that node is paused.
  return getsNewTask(world.node(task.nodeId), world.service) ? "due" : "none";
}

export const isToLeaveNode = (task: Task, world: OrchestratorInputs): boolean =>
  isToMove(task) || isDrained(world.node(task.nodeId));

export function moveCause(task: Task, world: OrchestratorInputs): MoveCause | undefined {
  if (isGlobal(world.service) || neverRestarts(task) || !isToLeaveNode(task, world)) return undefined;
  return isDrained(world.node(task.nodeId)) ? "drain" : "rebalance";
}

/** The state that a successor must reach before the current task stops. A stop-first update has no successor. */
const handovers = {
  startFirst: { state: TaskState.RUNNING, wait: "successor to run", isStopFirst: false },
  drain: { state: TaskState.ASSIGNED, wait: "successor's node", isStopFirst: true },
  rebalance: { state: TaskState.READY, wait: "successor's image", isStopFirst: true },
  failover: { state: TaskState.READY, wait: "successor's image", isStopFirst: true },
} as const;

export function handoverOf(cause: OccupiedSlot["cause"], current: Task, service: Service) {
  if (cause === "failover") return handovers[isStateful(current) ? cause : "startFirst"];
  return handovers[isMoveCause(cause) && !movesStartFirst(service, current) ? cause : "startFirst"];
}

export const hasReached = (task: Task, state: TaskState, world: OrchestratorInputs): boolean =>
  stateOf(task) >= state && !isOver(task) && !isLost(world.node(task.nodeId));

export const isUp = (task: Task, world: OrchestratorInputs): boolean => hasReached(task, TaskState.RUNNING, world);

/**
 * Whether a stateful task is leaving its node and may still write. It must stop first, even in a start-first update.
 */
export function isLeavingWriter(task: Task, world: OrchestratorInputs): boolean {
  const wasMoved = hasBegunMove(task) && !isDesiredRunning(task);
  if (!wasMoved && !isDrained(world.node(task.nodeId))) return false;
  return isStateful(task) && mayStillRun(task, world);
}
