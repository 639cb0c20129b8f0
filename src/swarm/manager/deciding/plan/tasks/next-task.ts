/**
 * Builds a slot's next task: chooses its version, and passes on its predecessor, crash count and other history. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { RestartsSchema, type Task, type TaskOrigin, TaskOriginSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { asPredecessor } from "../../records/predecessor.ts";
import { timestampMs } from "../../../common/defaults.ts";
import {
  exitReason,
  isDesiredRunning,
  isJob,
  isLost,
  isOnNode,
  isToMove,
  slotOf,
  stateOf,
  runTimeMs,
  wasRunning,
} from "../../../common/tasks.ts";
import { isOutdated, isToLeaveNode } from "../slots/causes.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { oneShotAfter } from "./one-shot.ts";
import type { SlotHistory } from "../slots/slot.ts";
import { newTask } from "./task.ts";
import { withEarlierVersion } from "../rollouts/earlier-version.ts";
import { crashStreak } from "./crashes.ts";
import { taskVersionKey } from "../../records/revision.ts";
import { trialMs } from "../../records/rollout.ts";
import { restartsOf, sharesAttempts } from "../../records/restarts.ts";

/** Builds a slot's history from its tasks, which must be ordered oldest first. */
export function slotHistory(place: SlotHistory["place"], tasks: readonly Task[]): SlotHistory {
  return { key: slotOf(place), place, tasks };
}

/** Builds the task for a restart, a failover, a move or a new slot. It may keep the slot's earlier version. */
export function nextTask(
  slot: SlotHistory,
  replaced: Task | undefined,
  desiredState: TaskState,
  world: OrchestratorInputs,
): Task {
  const task = newTask({ service: world.service, ...slot.place, desiredState }, slot.tasks, world);
  return inheriting(withEarlierVersion(task, slot, replaced, world), slot, replaced, world);
}

/** The task for an update's turn, which has the service's spec. */
export function updatedTask(
  slot: SlotHistory,
  replaced: Task,
  desiredState: TaskState,
  world: OrchestratorInputs,
): Task {
  const task = newTask({ service: world.service, ...slot.place, desiredState }, slot.tasks, world);
  const updated = inheriting(task, slot, replaced, world);
  // `replaced` may be a pending successor, beside a task that has a node.
  updated.displaces ||= slot.tasks.some((other) => isDesiredRunning(other) && isOnNode(other));
  return updated;
}

function inheriting(task: Task, slot: SlotHistory, replaced: Task | undefined, world: OrchestratorInputs): Task {
  if (slot.place.nodeId === "") task.predecessor = replaced && asPredecessor(replaced);
  task.origin = replaced && originAfter(replaced, world);
  task.oneShot = replaced && hasQuitEarly(replaced, task, world) ? undefined : oneShotAfter(replaced, world.wall);
  const { service } = world;
  if (task.spec?.restart?.maxAttempts) {
    const inherits = replaced && sharesAttempts(replaced, task);
    task.restarts = inherits ? restartsOf(replaced) : create(RestartsSchema);
  }
  if (isJob(service)) return task;
  task.displaces = takesPlaceOf(replaced, task, world);
  if (replaced && taskVersionKey(service, replaced) === taskVersionKey(service, task)) {
    task.crashes = crashStreak(replaced, world);
  }
  return task;
}

/**
 * Whether `last` belongs to another version, which exited with status 0 where a server was expected. That does not make
 * `next` a one-shot. A prerequisite is excepted, because its dependents must not overtake a slow migration.
 */
function hasQuitEarly(last: Task, next: Task, { service, isPrerequisite, wall }: OrchestratorInputs): boolean {
  if (isJob(service) || stateOf(last) !== TaskState.COMPLETE || last.oneShot !== false) return false;
  const isOtherVersion = taskVersionKey(service, last) !== taskVersionKey(service, next);
  return isOtherVersion && runTimeMs(last, wall) < trialMs(service) && !isPrerequisite();
}

/** Computes `Task.displaces`: whether an update has taken the slot from a task that had a node. */
function takesPlaceOf(last: Task | undefined, task: Task, world: OrchestratorInputs): boolean {
  if (!last || last.desiredState === TaskState.REMOVE) return false;
  if (!task.keptVersion && stateOf(last) >= TaskState.ASSIGNED && isOutdated(last, world)) return true;
  return last.displaces === true && !(world.rollout.passed && wasRunning(last));
}

/** The `Task.origin` for the replacement of `last`: the drain or rebalance that it results from, if any. */
function originAfter(last: Task, world: OrchestratorInputs): TaskOrigin | undefined {
  if (isDesiredRunning(last) && isToLeaveNode(last, world)) {
    return create(TaskOriginSchema, {
      nodeId: last.nodeId,
      requestedAt: isToMove(last) ? last.move?.requestedAt : undefined,
      // An earlier leader's clock may have been ahead.
      begunAt: timestampFromMs(Math.max(world.wall, timestampMs(world.node(last.nodeId)?.drainedAt))),
    });
  }
  // Restarts and failovers pass the origin on, because they push the moved task out of the history.
  if (!last.origin || last.desiredState === TaskState.REMOVE) return undefined;
  // On a lost node, nothing shows for how long the task really ran.
  if (stateOf(last) === TaskState.RUNNING && !isLost(world.node(last.nodeId))) return undefined;
  return { ...last.origin, failure: exitReason(last) || last.origin.failure };
}
