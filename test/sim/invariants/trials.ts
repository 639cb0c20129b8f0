/**
 * What the specs and tasks show about a rollout and its trial, without the leader's record of it. Between "certainly"
 * and "certainly not", the invariants allow both.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { hasExited, hasFailed, isPlaced, isUp, type Observer, REACTION_MS, stateOf } from "./observer.ts";
import {
  containerSpecOf,
  isOutdated,
  isRollingBack,
  isStateful,
  mayBeSameRelease,
  rolloutOf,
  servicesAtCreation,
  taskLabelsIn,
} from "./specs.ts";

const { COMPLETED, ROLLBACK_STARTED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;

const MAX_TRIAL_MS = 60_000;
/** A slot has left its crash loop once a task has run twice as long as the last, and at least this long. */
const MIN_RECOVERY_MS = 5_000;
export const MARGIN_MS = 1_000;
const REPORT_MS = 5_000;
/** A heartbeat that was sent before an exit may cross a slow network, and then counts for half a second. */
const UNNOTICED_MS = 1_650;

const workKeys = new WeakMap<object, string>();

/** All that the scenarios change about what tasks run, or where. */
function workOf({ spec }: Service): string {
  const known = spec && workKeys.get(spec);
  if (known || !spec) return known ?? "";
  const { image, env, args, mounts = [], secrets = [], imagePin, registryImage } = containerSpecOf(spec.task) ?? {};
  const key = JSON.stringify([
    [image, imagePin?.variants.map(({ id }) => id), registryImage?.digest, env, args, `${spec.task?.forceUpdate}`],
    [
      mounts.map(({ source }) => source),
      secrets.map(({ secretId }) => secretId),
      taskLabelsIn(spec.annotations?.labels),
    ],
    spec.task?.placement?.constraints ?? [],
  ]);
  workKeys.set(spec, key);
  return key;
}

/** Whether a deploy of `next` certainly continues the rollout of `service`. */
export const continuesRollout = (service: Service, next: Service | undefined): boolean =>
  next !== undefined && workOf(next) === workOf(service);

/** When the service's rollout began. `service` is its current state, or the one that has just been replaced. */
export const rolloutBeganAt = (swarm: Observer, service: Service): number =>
  swarm.services.lastBecame(service.id, (stored) => continuesRollout(service, stored));

/** The service just before its rollout began. Undefined if that was its creation. */
export const serviceBefore = (swarm: Observer, service: Service): Service | undefined =>
  swarm.services.since(service.id, rolloutBeganAt(swarm, service))[0];

export const statesOfRollout = (swarm: Observer, service: Service): Service[] =>
  swarm.services
    .since(service.id, rolloutBeganAt(swarm, service))
    .filter((stored): stored is Service => continuesRollout(service, stored));

export const trialMs = (swarm: Observer, service: Service): number =>
  Math.min(rolloutOf(swarm, service, false).monitorMs, MAX_TRIAL_MS);

/** Whether the five rules apply to the service. */
export const hasTrials = (swarm: Observer, service: Service): boolean =>
  !service.jobStatus && swarm.intentOf(service).definition.trial !== false;

/** Whether rules 2 to 4 apply: rollbacks and `failure_action: continue` skip them. */
export const isCautious = (swarm: Observer, service: Service): boolean =>
  hasTrials(swarm, service) &&
  (service.updateStatus?.state ?? 0) < ROLLBACK_STARTED &&
  rolloutOf(swarm, service, false).onFailure !== "continue";

/** The tasks that may count as the rollout's new ones. That includes those that already ran its version. */
export function newTasksOf(swarm: Observer, service: Service): Task[] {
  const since = rolloutBeganAt(swarm, service);
  return swarm.historyOf(service.id).filter((task) => {
    if (!mayBeSameRelease(task.spec, service.spec?.task)) return false;
    const { ended, givenUp } = swarm.timesOf(task);
    // A finished slot's last task still stands for its slot.
    const isHistory =
      Math.min(ended, givenUp) < since &&
      swarm.neighboursOf(task).after.some((next) => swarm.timesOf(next).created < since);
    return !isHistory;
  });
}

export function runningMs(swarm: Observer, task: Task): number {
  const { running, ended, givenUp } = swarm.timesOf(task);
  // The process counts, however long its node takes to report the exit.
  const { exitedAt = Infinity } = swarm.containers.get(task.id) ?? {};
  return Math.min(ended, givenUp, swarm.now, exitedAt + UNNOTICED_MS) - running;
}

/** Whether the task's node has been disturbed or has reconnected since the task started, and may not have reported it at `at`. */
export function awaitsReport(swarm: Observer, task: Task, at = swarm.now): boolean {
  if (task.nodeId === "") return false;
  const connectedAt = swarm.nodes.lastBecame(task.nodeId, (node) => node?.status?.state === NodeStatus_State.READY);
  const { faultyUntil, lastSessionAt } = swarm.cluster.host(task.nodeId);
  const { running } = swarm.timesOf(task);
  // Its heartbeats pass through a manager, whose network may be the slow one.
  const managerFaults = swarm.cluster.managers.map((manager) => manager.faultyUntil);
  const resumedAt = Math.max(connectedAt, lastSessionAt, faultyUntil, ...managerFaults, swarm.cluster.slowUntil);
  return resumedAt > running && at < resumedAt + REPORT_MS + 2 * MARGIN_MS;
}

/** Whether a slot has had an outdated task ever since `task` exited, which the update could have reached. */
function exitedBesideOutdatedSlot(swarm: Observer, task: Task, service: Service): boolean {
  const { ended } = swarm.timesOf(task);
  return swarm.historyOf(service.id).some((other) => {
    if (mayBeSameRelease(other.spec, service.spec?.task) || swarm.slotOf(other) === swarm.slotOf(task)) return false;
    const times = swarm.timesOf(other);
    const isThere = times.running < ended && Math.min(times.ended, times.givenUp) >= swarm.now;
    return isThere && swarm.isAvailable(other.nodeId, swarm.now - ended) && !swarm.intentOf(service).definition.stay;
  });
}

/** Rule 1: whether nothing has happened by which the rollout could have passed. */
export function isCertainlyOnTrial(swarm: Observer, service: Service): boolean {
  const since = rolloutBeganAt(swarm, service);
  const before = serviceBefore(swarm, service);
  if (since <= swarm.cluster.restoredAt || (before && mayBeSameRelease(before.spec?.task, service.spec?.task)))
    return false;
  const mayHaveEnded = (stored: Service) => (stored.updateStatus?.state ?? 0) >= COMPLETED || !hasTrials(swarm, stored);
  if (statesOfRollout(swarm, service).some(mayHaveEnded)) return false;
  return newTasksOf(swarm, service).every((task) => {
    if (swarm.predatesRestore(task)) return false;
    if (stateOf(task) === TaskState.COMPLETE && !exitedBesideOutdatedSlot(swarm, task, service)) return false;
    const { running, ended } = swarm.timesOf(task);
    // A leader that is slow, or new, sees the times differently.
    return (
      !swarm.wasSlow(running, Math.min(ended, swarm.now)) &&
      runningMs(swarm, task) < trialMs(swarm, service) - REACTION_MS
    );
  });
}

/** By service and the rollout's beginning, when it was first seen to have passed. */
const passes = new WeakMap<Observer, Map<string, number>>();

/** Rule 1: since when the rollout has certainly passed; infinite if it may not have. Passing is final. */
export function passedAt(swarm: Observer, service: Service): number {
  const since = rolloutBeganAt(swarm, service);
  const known = passes.get(swarm) ?? new Map<string, number>();
  passes.set(swarm, known);
  const key = `${service.id} ${since} ${swarm.cluster.restoredAt}`;
  if (known.has(key) || !continuesRollout(service, swarm.view.get("service", service.id)))
    return known.get(key) ?? Infinity;
  const changedAt = swarm.services.lastBecame(service.id, (stored) => hasTrials(swarm, stored ?? service));
  const isRollback = statesOfRollout(swarm, service).some(isRollingBack);
  const hasLasted = (task: Task) => {
    if (!isUp(task) || task.status?.ending || !isOfRollout(swarm, task, service)) return false;
    // A task from before a rollback, even a paused one, does not show that its spec can still start.
    if (isRollback && swarm.timesOf(task).created < since) return false;
    const container = swarm.containers.get(task.id);
    if (container?.status !== "running" || container.health === "unhealthy") return false;
    if (awaitsReport(swarm, task) || !swarm.isAvailable(task.nodeId, MARGIN_MS)) return false;
    const from = Math.max(swarm.timesOf(task).running, swarm.cluster.slowUntil, since, changedAt);
    return swarm.now > from + trialMs(swarm, service) + MARGIN_MS;
  };
  const tasks = swarm.view.tasksOfService(service.id);
  const hasSucceeded = (task: Task) =>
    stateOf(task) === TaskState.COMPLETE &&
    swarm.timesOf(task).created >= since &&
    swarm.timesOf(task).ended < swarm.now - MARGIN_MS &&
    swarm.timesOf(task).ended < swarm.timesOf(task).givenUp &&
    swarm.isPrompt(swarm.timesOf(task).ended) &&
    swarm
      .historyOf(service.id)
      .every(
        (other) => isOfRollout(swarm, other, service) || swarm.timesOf(other).ended < swarm.timesOf(task).created,
      ) &&
    swarm.slotsOf(service).every((slot) => swarm.timesOf(slot.at(-1) as Task).created >= since) &&
    tasks.every((other) => swarm.timesOf(other).created <= swarm.timesOf(task).ended);
  // `service` may be a state from an earlier rollout of the same spec.
  const hasCompleted =
    [COMPLETED, ROLLBACK_COMPLETED].includes(service.updateStatus?.state ?? 0) &&
    statesOfRollout(swarm, service).includes(service);
  if (hasCompleted || tasks.some((task) => hasLasted(task) || hasSucceeded(task))) known.set(key, swarm.now);
  return known.get(key) ?? Infinity;
}

/** Whether the task was certainly created from a spec of this rollout. */
export const isOfRollout = (swarm: Observer, task: Task, service: Service): boolean =>
  mayBeSameRelease(task.spec, service.spec?.task) &&
  statesOfRollout(swarm, service).some(({ specVersion }) => specVersion?.index === task.specVersion?.index);

export const hasCertainlyPassed = (swarm: Observer, service: Service): boolean =>
  Number.isFinite(passedAt(swarm, service));

/** Whether working slots may have to wait for the trial. */
export const mayAwaitTrial = (swarm: Observer, service: Service): boolean =>
  isCautious(swarm, service) && !hasCertainlyPassed(swarm, service);

/** Whether the task had certainly been running, and in no crash loop that is faster than a trial, at that time. */
export function workedAt(swarm: Observer, task: Task, at: number): boolean {
  const { running, ended, givenUp } = swarm.timesOf(task);
  if (running >= at || ended <= at || givenUp < at || task.status?.ending || swarm.predatesRestore(task)) return false;
  const exits = swarm.neighboursOf(task).before.filter(hasExited);
  const service = swarm.serviceOf(task);
  const outlastsTrial = (other: Task) =>
    service !== undefined &&
    swarm.isPrompt(swarm.timesOf(other).created) &&
    runningMs(swarm, other) > Math.max(MIN_RECOVERY_MS, trialMs(swarm, service)) + UNNOTICED_MS;
  if (exits.slice(-2).every(outlastsTrial)) return true;
  const longest = Math.max(...exits.map((other) => swarm.timesOf(other).ended - swarm.timesOf(other).created));
  const since = Math.max(running, Math.min(at, swarm.cluster.slowUntil));
  return exits.length < 2 || at - since > Math.max(MIN_RECOVERY_MS, 2 * longest) + MARGIN_MS;
}

/** Whether the task was created with another version than the spec's. */
export const isKept = (swarm: Observer, task: Task): boolean =>
  servicesAtCreation(swarm, task).every((service) => service && isOutdated(task, service));

/** Whether the slot, given by all its tasks, has certainly not worked at any moment from `since` to `until`. */
export function wasBroken(swarm: Observer, slot: readonly Task[], since: number, until = swarm.now): boolean {
  const tasks = slot.filter((task) => !swarm.isFailedFetch(task) && swarm.timesOf(task).created <= until);
  if (tasks.length === 0 || tasks.some((task) => swarm.predatesRestore(task))) return false;
  return tasks.every((task, at) => {
    const { running, ended, givenUp } = swarm.timesOf(task);
    if (running > until || Math.min(ended, givenUp) < since - REACTION_MS) return true;
    const hasCrashed = (other: Task) =>
      hasFailed(other) &&
      mayBeSameRelease(other.spec, task.spec) &&
      swarm.timesOf(other).ended < swarm.timesOf(other).givenUp &&
      swarm.timesOf(other).ended - swarm.timesOf(other).running < MIN_RECOVERY_MS - MARGIN_MS;
    const isInLoop = at >= 2 && tasks.slice(at - 2, at).every(hasCrashed);
    return isInLoop && swarm.isPrompt(running) && Math.min(ended, until) - running < MIN_RECOVERY_MS - MARGIN_MS;
  });
}

/** Whether the task's slot has had a stateless task on a lost node since then. */
export function wasCutOff(swarm: Observer, task: Task, since = swarm.decidedSince): boolean {
  return [...swarm.neighboursOf(task).before, task].some(
    (other) =>
      other.nodeId !== "" &&
      !isStateful(other) &&
      (isPlaced(other) || swarm.timesOf(other).ended >= since) &&
      swarm.wasLost(other.nodeId, since),
  );
}
