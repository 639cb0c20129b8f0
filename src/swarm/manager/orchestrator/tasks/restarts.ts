/** Restart policies, and the restart history of each slot. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { durationMs, RESTART_DELAY_MS } from "../../defaults.ts";
import { slotOf, stateOf } from "../../tasks.ts";
import { byAge, createdAt } from "./task.ts";

export const restartDelayMs = (service: Service) => durationMs(service.spec?.task?.restart?.delay, RESTART_DELAY_MS);

/** The limit in the policy that the task was created with; 0 means unlimited. */
const maxAttempts = ({ spec }: Pick<Task, "spec">) => Number(spec?.restart?.maxAttempts ?? 0n);

/** The key of a task's slot. Job slots start at 0, which for other services means "no slot". */
const placeOf = (service: Service, task: Task) =>
  service.spec?.mode.case === "replicatedJob" ? String(task.slot) : slotOf(task);

/** Each run of a job has its own attempts, also if the spec is the same. */
const versionOf = (task: Task) => (task.jobIteration ?? task.specVersion)?.index ?? 0n;

export const hasExitedByItself = (task: Task) =>
  [TaskState.COMPLETE, TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task));

/**
 * The restart times of each slot, for `max_attempts` and `window`. It covers only the version of the slot's newest
 * task, and only policies with a limit.
 */
export class RestartHistory {
  readonly #services = new Map<string, Map<string, { readonly version: bigint; times: number[] }>>();

  /**
   * Rebuilds the history after a leader change from the retained tasks; the reaper retains enough of them. `ahead` is
   * the wall clock minus the monotonic clock.
   */
  recall(service: Service, tasks: readonly Task[], ahead: number): void {
    for (const place of Map.groupBy(tasks, (task) => placeOf(service, task)).values()) {
      let before: Task | undefined;
      for (const task of place.sort(byAge)) {
        if (before && hasExitedByItself(before) && versionOf(before) === versionOf(task)) {
          this.record(service, before, createdAt(task) - ahead);
        }
        this.followVersion(service, task);
        before = task;
      }
    }
  }

  /** Records that `task` exited and is replaced at `now`. */
  record(service: Service, task: Task, now: number): void {
    if (maxAttempts(task) === 0) return;
    const places = this.#services.get(service.id) ?? new Map<string, { version: bigint; times: number[] }>();
    this.#services.set(service.id, places);
    const place = placeOf(service, task);
    const version = versionOf(task);
    const known = places.get(place);
    if (known?.version === version) known.times = [...within(task, known.times, now), now];
    else places.set(place, { version, times: [now] });
  }

  /**
   * Call for each new task. A version that returns in a rollback counts from zero, because its earlier tasks may be
   * reaped.
   */
  followVersion(service: Service, task: Task): void {
    const places = this.#services.get(service.id);
    const place = placeOf(service, task);
    if (places?.get(place)?.version !== versionOf(task)) places?.delete(place);
  }

  attempts(service: Service, task: Task, now: number): number {
    const known = this.#services.get(service.id)?.get(placeOf(service, task));
    return known?.version === versionOf(task) ? within(task, known.times, now).length : 0;
  }

  forget(serviceId: string): void {
    this.#services.delete(serviceId);
  }
}

function within({ spec }: Task, times: readonly number[], now: number): readonly number[] {
  const windowMs = durationMs(spec?.restart?.window, 0);
  return windowMs > 0 ? times.filter((at) => now - at < windowMs) : times;
}

/**
 * Whether an exited task should be replaced, under the policy that it was created with. A new policy takes effect
 * through an update.
 */
export function shouldRestart(service: Service, task: Task, history: RestartHistory, now: number): boolean {
  const condition = task.spec?.restart?.condition ?? RestartPolicy_RestartCondition.ANY;
  if (condition === RestartPolicy_RestartCondition.NONE || task.noRetry) return false;
  if (condition === RestartPolicy_RestartCondition.ON_FAILURE && stateOf(task) === TaskState.COMPLETE) return false;
  const max = maxAttempts(task);
  return max === 0 || history.attempts(service, task, now) < max;
}

/** How many tasks to retain per slot: at least enough to decide whether and when to restart. Negative means all. */
export function historyLimit(service: Service | undefined, limit: number): number {
  if (!service || limit < 0) return limit;
  const policy = service.spec?.task?.restart;
  const condition = policy?.condition ?? RestartPolicy_RestartCondition.ANY;
  const isJob = service.jobStatus !== undefined;
  if (policy && policy.maxAttempts > 0n) return Math.max(limit, Number(policy.maxAttempts) + 1);
  return condition === RestartPolicy_RestartCondition.ANY && !isJob ? limit : Math.max(limit, 1);
}
