/**
 * Counts a slot's consecutive crashes. Each task inherits the count, so it outlasts the history and the leader. This
 * module is pure.
 */
import { create } from "@bufbuild/protobuf";
import { type CrashStreak, CrashStreakSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { stateOf, runTimeMs, wasRunning } from "../../../common/tasks.ts";
import { hasPassed, type TimeInputs, stateSince } from "../inputs.ts";
import { mayComplete } from "./one-shot.ts";
import { hasExitedByItself } from "../../records/restarts.ts";

/** This many crashes in a row are a crash loop. After a single crash, the restart usually succeeds. */
export const REPEATED_CRASHES = 2;
const MIN_RECOVERY_MS = 5_000;
const MAX_RECOVERY_MS = 600_000;

/** How long a task must run to show that it does not crash as its predecessor did after `ranMs`. */
const recoveryMs = (ranMs: number): number => Math.min(Math.max(2 * ranMs, MIN_RECOVERY_MS), MAX_RECOVERY_MS);

/** The crashes of the task's slot, including its own. Undefined if the slot has recovered. */
export function crashStreak(task: Task, world: TimeInputs): CrashStreak | undefined {
  const { crashes } = task;
  if (crashes && stateOf(task) === TaskState.RUNNING) {
    return hasPassed(stateSince(task, world) + recoveryMs(crashes.ranMs), world) ? undefined : crashes;
  }
  if (stateOf(task) <= TaskState.RUNNING) return crashes;

  const ranMs = wasRunning(task) ? Math.max(0, runTimeMs(task, world.wall)) : 0;
  const earlier = crashes && ranMs < recoveryMs(crashes.ranMs) ? crashes : undefined;
  if (!hasExitedByItself(task)) return earlier;
  // Some workers exit regularly in order to be restarted.
  if (stateOf(task) === TaskState.COMPLETE && (mayComplete(task) || ranMs >= MIN_RECOVERY_MS)) return undefined;
  return create(CrashStreakSchema, { count: (earlier?.count ?? 0) + 1, ranMs });
}

export const isInCrashLoop = (task: Task, world: TimeInputs): boolean =>
  (crashStreak(task, world)?.count ?? 0) >= REPEATED_CRASHES;

/** Whether the slot is in a crash loop whose last task did not run for `ms`. */
export const keepsCrashingWithin = (task: Task, ms: number, world: TimeInputs): boolean =>
  isInCrashLoop(task, world) && (crashStreak(task, world)?.ranMs ?? 0) < Math.max(ms, MIN_RECOVERY_MS);
