/**
 * Limits a rollout that has not passed its trial to one batch of working slots, so that a bad release cannot take a
 * whole service down. Determines which slots are in that batch, and which wait for the trial. This module is pure.
 */
import type { Rollout, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { memoize } from "../../../../../base/collections/memo.ts";
import { isStateful } from "../../../../volumes/storage.ts";
import {
  isDesiredRunning,
  isGlobal,
  isLost,
  isOver,
  isRefused,
  stateOf,
  usesHostNetwork,
} from "../../../common/tasks.ts";
import { hasWorkedFor, type OrchestratorInputs } from "../inputs.ts";
import { mayStillRun } from "../moves/failover.ts";
import { isOutdated, isUp, updateObstacle, updateOf } from "../slots/causes.ts";
import { getsNewTask } from "../../records/eligibility.ts";
import { isOccupied, type OccupiedSlot, type Slot, taskOf } from "../slots/slot.ts";
import { keepsCrashingWithin } from "../tasks/crashes.ts";
import { isOfVersion } from "../tasks/task.ts";
import { isOnTrial, trialMs } from "../../records/rollout.ts";

/** How long a stateless start-first predecessor keeps running beside a successor that is on trial. */
const OVERLAP_MS = 5_000;

const batchOf = memoize(({ batch }: Rollout) => new Set(batch));

/**
 * A slot leaves the batch when it is removed, or when the update cannot reach it: it would block the batch forever. One
 * that waits for its own volume stays, because the update needs its release anyway.
 */
export function isInBatch(slot: Slot, world: OrchestratorInputs): boolean {
  if (!batchOf(world.rollout).has(slot.key) || slot.phase === "removed") return false;
  if (isGlobal(world.service)) return getsNewTask(world.node(slot.place.nodeId), world.service);
  const task = taskOf(slot);
  return !task || !(world.volumes.dataWait(task) || world.volumes.keepsVersionWhileBlocked(task));
}

/** Where the old tasks outlast a trial, a new one that does not is the release's fault. */
const failsEveryTrial = (task: Task, world: OrchestratorInputs): boolean =>
  keepsCrashingWithin(task, trialMs(world.service), world);

/** Whether the slot's current task is running, or is restarting an earlier version, and does not keep crashing. */
export function isWorking(slot: Slot, world: OrchestratorInputs): boolean {
  if (!isOccupied(slot) || failsEveryTrial(slot.current, world)) return false;
  const { current } = slot;
  return stateOf(current) === TaskState.RUNNING || (current.keptVersion && !isRefused(current) && !isOver(current));
}

/** Whether the slot works and has yet to be updated. One whose task has just ended for the first time counts too. */
export function isWorkingAndOutdated(slot: Slot, world: OrchestratorInputs): boolean {
  if (slot.phase !== "interrupted") return slot.update === "due" && isWorking(slot, world);
  return updateOf(slot.last, world) === "due" && !failsEveryTrial(slot.last, world);
}

/** Whether the slot works, and its update waits for the service's prerequisite. */
export const isWorkingAndHeldBack = (slot: Slot, world: OrchestratorInputs): boolean =>
  slot.update === "waiting" && updateObstacle(world) !== undefined && isWorking(slot, world);

/** The working slots that may be updated only once they get a place in the batch, or the trial is passed. */
export const slotsAwaitingTrial = (slots: readonly Slot[], world: OrchestratorInputs): Slot[] =>
  isOnTrial(world) ? slots.filter((slot) => isWorkingAndOutdated(slot, world) && !isInBatch(slot, world)) : [];

export const isEndedOrStopped = (task: Task): boolean => isOver(task) || !isDesiredRunning(task);

/**
 * While working slots wait, each deploy gives another turn to the slots in the batch that are no longer restarted.
 * `hadEnded` says whether a task had ended by that deploy. One that ends later is a failure of the update.
 */
export function withBatchRetried(slots: Slot[], world: OrchestratorInputs, hadEnded = isEndedOrStopped): Slot[] {
  const isRetried = (slot: Slot) =>
    slot.phase === "finished" &&
    isInBatch(slot, world) &&
    !isOfVersion(world.service, slot.last) &&
    hadEnded(slot.last);
  if (!slots.some(isRetried) || slotsAwaitingTrial(slots, world).length === 0) return slots;
  return slots.map((slot) => (isRetried(slot) ? { ...slot, update: "due" } : slot));
}

/** Whether the scheduler finds no node for the task, and its slot had no node before the update either. */
export const isStillUnplaced = (task: Task): boolean => task.displaces === false && isRefused(task);

/** Whether the handover of a start-first update waits, because the running successor may yet crash. */
export function overlapsInTrial({ current, successor, cause }: OccupiedSlot, world: OrchestratorInputs): boolean {
  if (cause !== "update" || !successor || !isOnTrial(world) || !isOutdated(current, world)) return false;
  // Two stateful tasks would be two writers, and two on the host's network would compete for its ports.
  const mayOverlap = (task: Task) => isUp(task, world) && !isStateful(task) && !usesHostNetwork(task);
  return mayOverlap(current) && mayOverlap(successor) && !hasWorkedFor(successor, OVERLAP_MS, world);
}

/** Whether a stateless slot can do nothing until a lost node returns or is given up. */
export function awaitsLostNode(slot: Slot, world: OrchestratorInputs): boolean {
  if (!isOccupied(slot)) return false;
  const newest = slot.successor ?? slot.current;
  const isOnLostNode = (task: Task) => task.nodeId !== "" && isLost(world.node(task.nodeId)) && !isStateful(task);
  if (isOnLostNode(newest)) return true;
  const isAwaited = (task: Task) => !isDesiredRunning(task) && isOnLostNode(task) && mayStillRun(task, world);
  return newest.desiredState === TaskState.READY && slot.tasks.some(isAwaited);
}
