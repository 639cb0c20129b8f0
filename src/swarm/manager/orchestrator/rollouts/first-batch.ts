/**
 * Limits an unproven version (see `proof.ts`) to one batch of `parallelism` working slots, so that a bad release cannot
 * take a whole service down. Determines which slots are in that batch, and which must wait for the proof. This module
 * is pure.
 */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../../volumes/storage.ts";
import { wasRunning } from "../../scheduler/data-location.ts";
import { isDesiredRunning, isLost, isOver, isRefused, stateOf } from "../../tasks.ts";
import { isOutdated, isUp } from "../slots/causes.ts";
import { crashStreak, isInCrashLoop } from "../tasks/crashes.ts";
import { mayStillRun } from "../moves/failover.ts";
import { hasPassed, hasWorkedFor, type OrchestratorInputs } from "../inputs.ts";
import { awaitsProof, findProof, isVersionProven, specVersionKey, taskVersionKey } from "./proof.ts";
import { isOccupied, type OccupiedSlot, type Slot } from "../slots/slot.ts";
import { createdAt } from "../tasks/task.ts";
import { isUpdatePaused } from "../updates/update-status.ts";

/** How long a stateless start-first predecessor keeps running beside an unproven successor. */
const OVERLAP_MS = 5_000;
/** How long an update leaves a slot alone that is restarting its earlier version. */
const MAX_RESTART_MS = 60_000;

/**
 * Computes `Task.displaces` for the replacement of `last`: whether it takes the slot from an outdated task that had a
 * node. Only such tasks count towards the batch. The flag passes from `last` to its replacement, unless `last` is
 * running a proven version, or ran an established one (see `ESTABLISHED_MS`).
 */
export function displacesAfter(last: Task | undefined, task: Task, world: OrchestratorInputs): boolean {
  const { service } = world;
  if (!last || last.desiredState === TaskState.REMOVE) return false;
  if (!task.keptVersion && stateOf(last) >= TaskState.ASSIGNED && isOutdated(last, world)) return true;
  if (!last.displaces) return false;
  const key = taskVersionKey(service, last);
  if (stateOf(last) === TaskState.RUNNING) return !isVersionProven(service, key);
  return !(wasRunning(last) && findProof(service, key)?.established);
}

/** Whether the scheduler finds no node for the task, and its slot had no node before the update either. */
export const isStillUnplaced = (task: Task): boolean => task.displaces === false && isRefused(task);

/** Whether the task has displaced an outdated one, and either has an unproven version or fits on no node. */
const isOnTrial = (task: Task, { service }: OrchestratorInputs): boolean =>
  task.displaces === true && (isRefused(task) || !isVersionProven(service, taskVersionKey(service, task)));

/** The task that makes the slot count towards the batch, if any. It may belong to an earlier unproven release. */
export function trialTask(slot: Slot, world: OrchestratorInputs): Task | undefined {
  if (slot.phase === "empty" || slot.phase === "removed") return undefined;
  const task = isOccupied(slot) ? (slot.successor ?? slot.retry?.task ?? slot.current) : slot.last;
  // A slot that the update skips, such as one on a paused node, does not count: it would block the batch forever.
  const isSkipped = () => slot.phase !== "interrupted" && slot.update !== "due" && isOutdated(task, world);
  return isOnTrial(task, world) && !isSkipped() ? task : undefined;
}

/** Whether the slot's current task is running, or is restarting an earlier version, and does not keep crashing. */
export function isWorking(slot: Slot, world: OrchestratorInputs): boolean {
  if (!isOccupied(slot)) return false;
  const { current } = slot;
  if (isInCrashLoop(current, world) || (crashStreak(current, world) && isOnTrial(current, world))) return false;
  return stateOf(current) === TaskState.RUNNING || (current.keptVersion && !isRefused(current) && !isOver(current));
}

/**
 * Whether the slot is restarting its earlier version. Its update waits meanwhile, because the checks that precede a
 * stop (`fetch-first.ts`) protect only a running task.
 */
export function isResuming(slot: Slot, world: OrchestratorInputs): boolean {
  if (!awaitsProof(world.service) || !isOccupied(slot) || slot.successor || !isWorking(slot, world)) return false;
  const { current } = slot;
  if (stateOf(current) === TaskState.RUNNING) return false;
  return !hasPassed(world.since(current.id, createdAt(current)) + MAX_RESTART_MS, world);
}

/** Whether the slot may be updated only as part of the first batch, or once the new version is proven. */
export const needsProof = (slot: Slot, world: OrchestratorInputs): boolean =>
  slot.update === "due" && awaitsProof(world.service) && isWorking(slot, world);

const replicasIn = (spec: ServiceSpec | undefined): bigint =>
  spec?.mode.case === "replicated" ? spec.mode.value.replicas : 0n;

/** The settings, apart from the version, with which an operator may repair or force a failed release. */
const rolloutSettings = (spec: ServiceSpec | undefined) => [
  spec?.task?.placement?.constraints ?? [],
  spec?.endpoint?.ports ?? [],
  spec?.update?.failureAction ?? 0,
  spec?.update?.maxFailureRatio ?? 0,
];

/**
 * Whether `next` only scales a service whose unproven release has failed. Its update then stays paused: scaling down
 * removes the failed batch, and a resumed update would take down the working slots that remain.
 */
export function scalesFailedRelease(service: Service, next: ServiceSpec, tasks: readonly Task[]): boolean {
  if (!isUpdatePaused(service) || !awaitsProof(service)) return false;
  if (replicasIn(next) === 0n || replicasIn(next) === replicasIn(service.spec)) return false;
  const key = specVersionKey(service.spec);
  return (
    key === specVersionKey(next) &&
    isDeepStrictEqual(rolloutSettings(service.spec), rolloutSettings(next)) &&
    tasks.some((task) => isDesiredRunning(task) && taskVersionKey(service, task) !== key)
  );
}

/** Whether the handover of a start-first update waits, because the running successor may yet crash. */
export function overlapsForProof({ current, successor, cause }: OccupiedSlot, world: OrchestratorInputs): boolean {
  if (cause !== "update" || !successor || !awaitsProof(world.service) || !isOnTrial(successor, world)) return false;
  if (!isUp(current, world) || !isUp(successor, world) || isStateful(current) || isStateful(successor)) return false;
  return !hasWorkedFor(successor, OVERLAP_MS, world);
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
