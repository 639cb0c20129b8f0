/**
 * Decides whether the services named by a service's label `skein.after` are ready, and notices when that may change.
 */
import { type JobRun, JobRun_State, type Service, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { prerequisitesOf, stackOf, waitingText } from "../../../../specs/start-order.ts";
import type { Reader } from "../../../../store/memory.ts";
import type { StoreChange } from "../../../../store/store.ts";
import {
  isDesiredRunning,
  isGlobal,
  isInvalid,
  isJob,
  isLost,
  isOnNode,
  isRefused,
  stateOf,
} from "../../../common/tasks.ts";
import { type OrchestratorInputs, stateSince } from "../inputs.ts";
import { completionWindowMs } from "../tasks/one-shot.ts";
import { isDirty } from "../tasks/task.ts";
import { isUpdateWaiting } from "../../records/update-status.ts";
import { isOfCurrentRun, isRunActive, recordOf } from "../../jobs/record.ts";
import { nameOf } from "../../../../status/names.ts";
import { storedRollout } from "../../records/rollout.ts";
import { slotTasks, tasksWithLast } from "../../records/slot.ts";

/**
 * `docker stack deploy` sends a stack's services one by one in random order, and does not say when it is done. Until
 * none has arrived for this long, a prerequisite that looks ready may be about to change.
 */
const QUIET_MS = 5_000;
/** Something that changes the stack constantly, such as an autoscaler, must not delay a service forever. */
const MAX_QUIET_WAIT_MS = 60_000;

const { UPDATING, PAUSED, ROLLBACK_STARTED, ROLLBACK_PAUSED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;

const isComplete = (task: Task): boolean => stateOf(task) === TaskState.COMPLETE;

function takesTasks(nodeId: string, view: Reader): boolean {
  const node = view.get("node", nodeId);
  return !isInvalid(node) && node?.spec?.availability !== NodeSpec_Availability.PAUSE;
}

/** The task that stands for each slot: the one that runs, else the one that should, else the last one if it exited. */
function currentTasks(service: Service, view: Reader): Task[] {
  return [...slotTasks(service, view).values()].flatMap((slot) => {
    const desired = slot.filter(isDesiredRunning);
    const task = desired.find((candidate) => stateOf(candidate) === TaskState.RUNNING) ?? desired.at(-1) ?? slot.at(-1);
    if (!task || task.desiredState >= TaskState.REMOVE) return [];
    return isDesiredRunning(task) || isComplete(task) || !isGlobal(service) ? task : [];
  });
}

/** Whether an update would replace the task. */
const isOutdated = (service: Service, task: Task, view: Reader): boolean =>
  (!isGlobal(service) || takesTasks(task.nodeId, view)) && isDirty(service, task, view.get("node", task.nodeId));

/** Whether the service's spec waits for its prerequisites, or is so new that they have not been checked. */
export function awaitsPrerequisites(service: Service, view: Reader): boolean {
  if (isJob(service) || prerequisitesOf(service.spec).length === 0) return false;
  if (service.startHold !== "" || isUpdateWaiting(service)) return true;
  return !service.updateStatus && currentTasks(service, view).some((task) => isOutdated(service, task, view));
}

export const isPrerequisite = ({ id }: Service, view: Reader): boolean =>
  view.all("service").some(({ spec }) => prerequisitesOf(spec).some((name) => view.byName("service", name)?.id === id));

function jobProblem({ spec, jobStatus }: Service, tasks: readonly Task[], view: Reader): string | undefined {
  const iteration = jobStatus?.jobIteration?.index ?? 0n;
  const current = tasks.filter((task) => (task.jobIteration?.index ?? 0n) === iteration);
  const completed = current.filter(isComplete).length;
  // A global job does not run again on a node that was lost or drained meanwhile.
  const expected = current.filter(
    (task) => isComplete(task) || takesTasks(task.nodeId, view) || (isOnNode(task) && isDesiredRunning(task)),
  );
  const total =
    spec?.mode.case === "replicatedJob"
      ? Number(spec.mode.value.totalCompletions)
      : Math.max(1, new Set(expected.map(({ nodeId }) => nodeId)).size);
  if (completed >= total) return undefined;
  const hasFailed = current.some((task) => [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task)));
  return hasFailed ? "has failed" : "has not completed";
}

/**
 * Why a job with a recorded run, such as a scheduled one, is not ready. No deploy starts it, so the text says how to.
 */
function recordedRunProblem(service: Service, run: JobRun, view: Reader): string | undefined {
  const isCurrent = tasksWithLast(service.id, view).every(
    (task) => !isOfCurrentRun(task, service) || !isDirty(service, task, undefined),
  );
  const remedy = `start it with skein job run ${nameOf(service)}`;
  if (run.state === JobRun_State.NONE || !isCurrent) return `has not run with its current spec: ${remedy}`;
  if (isRunActive(run)) return "has not completed";
  if (run.state === JobRun_State.SUCCEEDED) return undefined;
  return `${run.state === JobRun_State.FAILED ? "has failed" : "was stopped"}: ${remedy}`;
}

/** Why a service is not ready, as the rest of a sentence about it; undefined if it is ready. This function is pure. */
function problemOf(service: Service | undefined, view: Reader, world: OrchestratorInputs): string | undefined {
  if (!service) return "does not exist";
  const run = recordOf(service);
  if (run) return recordedRunProblem(service, run, view);
  if (service.startHold !== "") return "has not started";
  if (isJob(service)) return jobProblem(service, tasksWithLast(service.id, view), view);
  const tasks = currentTasks(service, view);
  const mode = service.spec?.mode;
  const wanted = mode?.case === "replicated" ? Number(mode.value.replicas) : tasks.length;
  if (wanted === 0) return "has no tasks";
  const state = service.updateStatus?.state;
  const isCurrent = !tasks.some((task) => isOutdated(service, task, view));
  const isDone = (task: Task) => isComplete(task) && !isDesiredRunning(task);
  if (state === UPDATING || state === ROLLBACK_STARTED || (state === undefined && !isCurrent))
    return "is being updated";
  if (isCurrent && tasks.filter(isDone).length >= wanted) {
    // After an automatic rollback, it is the previous release's migration that has completed.
    const isRolledBack = (state === ROLLBACK_COMPLETED || state === ROLLBACK_PAUSED) && !service.previousSpec;
    return isRolledBack ? "was rolled back" : undefined;
  }
  const hasRecovered = isCurrent && storedRollout(service)?.passed;
  if ((state === PAUSED || state === ROLLBACK_PAUSED) && !hasRecovered) return "has a paused update";
  // A task is RUNNING only once its health check has passed.
  const running = tasks.filter(
    (task) => isDesiredRunning(task) && stateOf(task) === TaskState.RUNNING && !isLost(world.node(task.nodeId)),
  );
  const ready = running.length + tasks.filter(isDone).length;
  // Do not wait for replicas that the scheduler cannot place, because that wait might never end.
  const unplaced = tasks.filter((task) => isDesiredRunning(task) && isRefused(task)).length;
  if (ready === 0 || ready + unplaced < wanted) return "is not healthy";
  const ends = running.flatMap((task) =>
    completionWindowMs(task) > 0 ? stateSince(task, world) + completionWindowMs(task) : [],
  );
  const end = ends.find((at) => at > world.now);
  if (end === undefined) return undefined;
  world.wake(end);
  return running.some(({ oneShot }) => oneShot) ? "has not completed" : "has no health check and may still complete";
}

export class Prerequisites {
  /** The name of the service that each waiting service waits for, by id. */
  readonly #awaited = new Map<string, string>();
  /** When the spec of each service, and of any service in each stack, was last written. */
  readonly #writtenAt = new Map<string, number>();
  readonly #stackWrittenAt = new Map<string, number>();
  /** A deployment may have been in progress when this manager became the leader. */
  readonly #startedAt: number;

  constructor(now: number) {
    this.#startedAt = now;
  }

  /** Returns the ids of the waiting services that must be planned again. */
  onChange(change: StoreChange, now: number): string[] {
    if (change.kind === "service") this.#record(change, now);
    if (this.#awaited.size === 0) return [];
    if (change.kind === "node")
      return isLost(change.old) === isLost(change.object) && change.old?.spec === change.object.spec
        ? []
        : [...this.#awaited.keys()];
    const annotations =
      change.kind === "service"
        ? change.object.spec?.annotations
        : change.kind === "task" && change.object.serviceAnnotations;
    if (!annotations) return [];
    return [...this.#awaited].flatMap(([id, name]) => (name === annotations.name.toLowerCase() ? id : []));
  }

  #record({ action, object, old }: Extract<StoreChange, { kind: "service" }>, now: number): void {
    if (action === "remove") {
      this.#awaited.delete(object.id);
      this.#writtenAt.delete(object.id);
    } else if (object.specVersion?.index !== old?.specVersion?.index && stackOf(object.spec) !== "") {
      this.#writtenAt.set(object.id, now);
      for (const [stack, at] of this.#stackWrittenAt) if (now - at > QUIET_MS) this.#stackWrittenAt.delete(stack);
      this.#stackWrittenAt.set(stackOf(object.spec), now);
    }
  }

  /** What the service is waiting for; undefined if it may start or be updated. */
  waitingFor(world: OrchestratorInputs): string | undefined {
    const { service, view } = world;
    this.#awaited.delete(service.id);
    const names = prerequisitesOf(service.spec);
    for (const name of names) {
      const problem = problemOf(view.byName("service", name), view, world);
      if (problem === undefined) continue;
      this.#awaited.set(service.id, name.toLowerCase());
      return waitingText(`${name}, which ${problem}`);
    }
    const stack = stackOf(service.spec);
    if (names.length === 0 || stack === "") return undefined;
    const until = Math.min(
      (this.#stackWrittenAt.get(stack) ?? this.#startedAt) + QUIET_MS,
      (this.#writtenAt.get(service.id) ?? this.#startedAt) + MAX_QUIET_WAIT_MS,
    );
    if (until <= world.now) return undefined;
    world.wake(until);
    return waitingText(`the rest of stack ${stack} to be deployed`);
  }
}
