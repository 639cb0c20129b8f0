/**
 * Tells a one-shot service, such as a migration with the restart condition `on-failure`, from a server with the same
 * policy. Their specs may be alike, so the evidence is how the slot's earlier tasks ended. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { timestampMs } from "../../../common/defaults.ts";
import { stateOf } from "../../../common/tasks.ts";

/** A server can exit with status 0 too. If its successor runs for this long, it is taken for a server again. */
const MAX_ONE_SHOT_MS = 600_000;
/** A task in a slot without any history is assumed to be a server once it has run for this long. */
const MAX_FIRST_RUN_MS = 30_000;

export const mayComplete = ({ spec }: Task): boolean =>
  (spec?.restart?.condition ?? RestartPolicy_RestartCondition.ANY) !== RestartPolicy_RestartCondition.ANY;

const limitOf = ({ oneShot }: Task): number =>
  oneShot === undefined ? MAX_FIRST_RUN_MS : oneShot ? MAX_ONE_SHOT_MS : 0;

/** `Task.oneShot` for the successor of `last`. */
export function oneShotAfter(last: Task | undefined, wall: number): boolean | undefined {
  if (!last || !mayComplete(last) || last.jobIteration) return undefined;
  if (stateOf(last) === TaskState.COMPLETE) return true;
  const changedAt = timestampMs(last.status?.appliedAt ?? last.meta?.updatedAt);
  if (stateOf(last) === TaskState.RUNNING) return wall - changedAt >= limitOf(last) ? false : last.oneShot;
  return changedAt - timestampMs(last.meta?.createdAt) >= MAX_ONE_SHOT_MS ? false : last.oneShot;
}

/** An image's health check is no evidence, because scripts often share the image of a server. */
function isDeclaredServer(task: Task): boolean {
  const [test = "NONE"] = (task.spec?.runtime.case === "container" && task.spec.runtime.value.healthcheck?.test) || [];
  return test !== "NONE" || Boolean(task.endpoint?.spec?.ports.length);
}

const mayBeScript = (task: Task): boolean => mayComplete(task) && !isDeclaredServer(task);

/** Whether a task has done its work. A server that has exited with status 0 is down instead. */
export const isFinishedScript = (task: Task): boolean => stateOf(task) === TaskState.COMPLETE && mayBeScript(task);

/** For how long after its start a running task is expected to complete; 0 for a server. */
export const completionWindowMs = (task: Task): number => (mayBeScript(task) ? limitOf(task) : 0);

export const hasCompletedAsExpected = (task: Task): boolean =>
  task.oneShot === true && mayComplete(task) && stateOf(task) === TaskState.COMPLETE;
