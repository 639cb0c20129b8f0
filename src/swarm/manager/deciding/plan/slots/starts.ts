/**
 * When a task that waits in READY may start: once its predecessors have stopped and the restart delay has passed. This
 * module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isStateful } from "../../../../volumes/storage.ts";
import { timestampMs } from "../../../common/defaults.ts";
import {
  hasBegunMove,
  isDesiredRunning,
  isDrained,
  isInvalid,
  isLost,
  isToMove,
  byAge,
  createdAt,
} from "../../../common/tasks.ts";
import { hasPassed, type OrchestratorInputs } from "../inputs.ts";
import { labelledFailoverDelayMs, mayStillRun } from "../moves/failover.ts";
import { mayBeKeptTooLate } from "../rollouts/earlier-version.ts";
import { hasExitedByItself, restartDelayMs } from "../../records/restarts.ts";
import { isOutdated } from "./causes.ts";
import type { WaitReason } from "./slot.ts";
import { slotRecordOf, placeKey } from "../../records/slot.ts";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";

/** A task that has waited this long for its predecessor reports the reason. The default grace period is shorter. */
const EXPLAIN_WAIT_MS = 15_000;
/** Docker starts a replacement after this long even if its predecessor is still stopping. */
const MAX_STOP_WAIT_MS = 60_000;

export interface StartDecision {
  readonly mayStart: boolean;
  /** Set only if the wait has lasted long enough to be shown to the user. */
  readonly reason?: WaitReason;
}

/**
 * Decides whether `task` may start. `stopped` are the slot's tasks that this plan or an earlier one shut down, oldest
 * first.
 */
export function decideStart(task: Task, stopped: readonly Task[], world: OrchestratorInputs): StartDecision {
  const since = world.since(task.id, createdAt(task));
  const predecessor = stopped.find((other) => byAge(other, task) < 0 && isAwaited(other, world));
  if (predecessor) {
    const isShown = task.waitReason !== "" || hasPassed(since + EXPLAIN_WAIT_MS, world);
    return { mayStart: false, ...(isShown && { reason: { for: "predecessor", predecessor } }) };
  }
  // The scheduler may yet choose the node on which a new process has started, and that node would start the task at once.
  if (mayBeKeptTooLate(task, world)) return { mayStart: false };
  return { mayStart: hasPassed(since + (awaitsRestartDelay(task, world) ? restartDelayMs(world.service) : 0), world) };
}

/** A deploy that outdates a predecessor of another version turns the restart into an update, which has no delay. */
function awaitsRestartDelay(task: Task, world: OrchestratorInputs): boolean {
  const record = slotRecordOf(task.serviceId, placeKey(task, world.service), world.view);
  const exitedOn = record?.restarts[task.id];
  const otherVersion = record?.otherVersions[task.id];
  return (
    exitedOn !== undefined && !isInvalid(world.node(exitedOn)) && !(otherVersion && isOutdated(otherVersion, world))
  );
}

/**
 * Whether a task that is shut down still delays its replacement. Only its data justifies a longer wait than Docker's.
 */
function isAwaited(task: Task, world: OrchestratorInputs): boolean {
  if (!mayStillRun(task, world)) return false;
  if (isStateful(task)) return true;
  const node = world.node(task.nodeId);
  if (isLost(node)) return !isDrained(node) || labelledFailoverDelayMs(world) !== undefined;
  const shutDownAt = isDesiredRunning(task) ? world.wall : timestampMs(task.meta?.updatedAt);
  return !hasPassed(world.since(`${task.id} stopping`, shutDownAt) + MAX_STOP_WAIT_MS, world);
}

/** Whether a task is the first one that a move has created, and not a later attempt. */
export const isFirstOfMove = ({ origin }: Task): boolean => origin !== undefined && !origin.failure;

/**
 * Whether `task` is a restart after `last` exited, so that the restart delay applies. Updates, failovers and moves are
 * not.
 */
export function isRestartOf(last: Task, task: Task, world: OrchestratorInputs): boolean {
  if (task.desiredState !== TaskState.READY || !hasExitedByItself(last)) return false;
  const awaitedItsTurn = isToMove(last) && !hasBegunMove(last);
  if (isFirstOfMove(task) && !awaitedItsTurn) return false;
  return last.specVersion?.index === task.specVersion?.index || !isOutdated(last, world);
}
