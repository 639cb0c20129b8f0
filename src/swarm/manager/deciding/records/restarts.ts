/** Restart policies. Each task inherits the attempts that its slot has used (`Task.restarts`). This module is pure. */
import { create } from "@bufbuild/protobuf";
import { type Restarts, RestartsSchema, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { durationMs, RESTART_DELAY_MS, timestampMs } from "../../common/defaults.ts";
import { stateOf } from "../../common/tasks.ts";

export const restartDelayMs = (service: Service) => durationMs(service.spec?.task?.restart?.delay, RESTART_DELAY_MS);

/** The limit in the policy that the task was created with; 0 means unlimited. */
const maxAttempts = ({ spec }: Pick<Task, "spec">) => Number(spec?.restart?.maxAttempts ?? 0n);

/** Attempts count from zero when this changes. Each run of a job has its own, also if the spec is the same. */
const versionOf = (task: Task): bigint => (task.jobIteration ?? task.specVersion)?.index ?? 0n;

export const sharesAttempts = (a: Task, b: Task): boolean => versionOf(a) === versionOf(b);

export const hasExitedByItself = (task: Task) =>
  [TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task));

const endedAt = ({ status, meta }: Task): number => timestampMs(status?.appliedAt ?? meta?.updatedAt);

/** The attempts that count when `task` ends. Within a window, the policy forgets the older ones. */
function stillCounted(restarts: Restarts, task: Task): Restarts {
  const windowMs = durationMs(task.spec?.restart?.window, 0);
  if (windowMs === 0) return restarts;
  const timesMs = restarts.timesMs.filter((at) => endedAt(task) - at < windowMs);
  return { ...restarts, count: timesMs.length, timesMs };
}

/** Adds the attempt that restarts `ended`. */
export function withRestart(restarts: Restarts, ended: Task): Restarts {
  const { count, timesMs } = stillCounted(restarts, ended);
  const hasWindow = durationMs(ended.spec?.restart?.window, 0) > 0;
  return { ...restarts, count: count + 1, timesMs: hasWindow ? [...timesMs, endedAt(ended)] : [] };
}

/** The attempts that led to `task`. */
export const restartsOf = (task: Task): Restarts => task.restarts ?? create(RestartsSchema);

/**
 * Whether an exited task should be replaced, under the policy that it was created with. A new policy takes effect
 * through an update.
 */
export function shouldRestart(task: Task): boolean {
  const condition = task.spec?.restart?.condition ?? RestartPolicy_RestartCondition.ANY;
  if (condition === RestartPolicy_RestartCondition.NONE || task.noRetry) return false;
  if (condition === RestartPolicy_RestartCondition.ON_FAILURE && stateOf(task) === TaskState.COMPLETE) return false;
  const max = maxAttempts(task);
  return max === 0 || stillCounted(restartsOf(task), task).count < max;
}

export const neverRestarts = ({ spec }: Task): boolean =>
  spec?.restart?.condition === RestartPolicy_RestartCondition.NONE;
