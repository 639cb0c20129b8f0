/** Decides whether the services named by a service's label `skein.after` are ready, and notices when that may change. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { prerequisitesOf, stackOf, waitingText } from "../../start-order.ts";
import type { Reader } from "../../store/memory.ts";
import type { StoreChange } from "../../store/store.ts";
import { isDesiredRunning, isJob, isLost, stateOf } from "../tasks.ts";
import type { Actions } from "./actions.ts";
import { slotsOf } from "./plan.ts";

/**
 * `docker stack deploy` sends a stack's services one by one in random order, and does not say when it is done. Until
 * none has arrived for this long, a prerequisite that looks ready may be about to change.
 */
const QUIET_MS = 5_000;
/** Something that changes the stack constantly, such as an autoscaler, must not hold a service forever. */
const MAX_QUIET_WAIT_MS = 60_000;

const { UPDATING, PAUSED, ROLLBACK_STARTED, ROLLBACK_PAUSED } = UpdateStatus_UpdateState;

function jobProblem({ spec, jobStatus }: Service, tasks: readonly Task[]): string {
  const iteration = jobStatus?.jobIteration?.index ?? 0n;
  const current = tasks.filter((task) => (task.jobIteration?.index ?? 0n) === iteration);
  const completed = current.filter((task) => stateOf(task) === TaskState.COMPLETE).length;
  const total =
    spec?.mode.case === "replicatedJob"
      ? Number(spec.mode.value.totalCompletions)
      : Math.max(1, new Set(current.map(({ nodeId }) => nodeId)).size);
  if (completed >= total) return "";
  const hasFailed = current.some((task) => [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task)));
  return hasFailed ? "has failed" : "has not completed";
}

/** Why a service is not ready, as the rest of a sentence about it; "" if it is ready. Pure. */
function problemOf(service: Service | undefined, view: Reader): string {
  if (!service) return "does not exist";
  if (service.startHold !== "") return "has not started";
  const tasks = view.tasksOfService(service.id);
  if (isJob(service)) return jobProblem(service, tasks);
  const state = service.updateStatus?.state;
  if (state === UPDATING || state === ROLLBACK_STARTED) return "is being updated";
  if (state === PAUSED || state === ROLLBACK_PAUSED) return "has a paused update";
  // A slot without a desired task counts if its last one exited with status 0 and is not restarted.
  const slots = [...slotsOf(tasks).values()].flatMap((slot) => {
    const desired = slot.filter(isDesiredRunning);
    if (desired.length > 0) return desired.some(isHealthy);
    const last = slot.at(-1);
    return last && last.desiredState < TaskState.REMOVE && stateOf(last) === TaskState.COMPLETE ? true : [];
  });
  const mode = service.spec?.mode;
  const wanted = mode?.case === "replicated" ? Number(mode.value.replicas) : slots.length;
  if (wanted === 0) return "has no tasks";
  return slots.filter(Boolean).length >= wanted ? "" : "is not healthy";

  /** A task is RUNNING only once its health check has passed. */
  function isHealthy(task: Task): boolean {
    return stateOf(task) === TaskState.RUNNING && !isLost(view.get("node", task.nodeId));
  }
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
    if (change.kind === "node") return isLost(change.old) === isLost(change.object) ? [] : [...this.#awaited.keys()];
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

  /** What the service is waiting for; "" if it may start or be updated. */
  waitingFor(service: Service, view: Reader, now: number, actions: Actions): string {
    this.#awaited.delete(service.id);
    const names = prerequisitesOf(service.spec);
    for (const name of names) {
      const problem = problemOf(view.byName("service", name), view);
      if (problem === "") continue;
      this.#awaited.set(service.id, name.toLowerCase());
      return waitingText(`${name}, which ${problem}`);
    }
    const stack = stackOf(service.spec);
    if (names.length === 0 || stack === "") return "";
    const until = Math.min(
      (this.#stackWrittenAt.get(stack) ?? this.#startedAt) + QUIET_MS,
      (this.#writtenAt.get(service.id) ?? this.#startedAt) + MAX_QUIET_WAIT_MS,
    );
    if (until <= now) return "";
    actions.wake(until);
    return waitingText(`the rest of stack ${stack} to be deployed`);
  }
}
