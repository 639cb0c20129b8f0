/** What the tasks show about a version's proof. Between "certainly" and "certainly not", the invariants allow both. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import {
  awaitsRoom,
  hasExited,
  isPlaced,
  isSameVersion,
  isUp,
  type Observer,
  REACTION_MS,
  stateOf,
} from "./observer.ts";
import { isStateful, releaseIn, rolloutOf } from "./specs.ts";

const MAX_PROOF_MS = 60_000;
const MIN_RECOVERY_MS = 5_000;
const MARGIN_MS = 1_000;
const REPORT_MS = 5_000;
/** A heartbeat that was sent before an exit may cross a slow network, and then counts for half a second. */
const UNNOTICED_MS = 1_650;

export const isSameRelease = (first: TaskSpec | undefined, second: TaskSpec | undefined): boolean =>
  releaseIn(first) === releaseIn(second) && first?.forceUpdate === second?.forceUpdate;

export const proofMs = (swarm: Observer, service: Service): number =>
  Math.min(rolloutOf(swarm, service, false).monitorMs, MAX_PROOF_MS);

const tasksOfRelease = (swarm: Observer, { id }: Service, spec: TaskSpec | undefined): Task[] =>
  swarm.historyOf(id).filter((task) => isSameRelease(task.spec, spec));

function runningMs(swarm: Observer, task: Task): number {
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

/** Whether the rules for unproven versions apply to the service's spec. */
export const isCautious = (swarm: Observer, service: Service): boolean =>
  !service.jobStatus &&
  (service.updateStatus?.state ?? 0) < UpdateStatus_UpdateState.ROLLBACK_STARTED &&
  rolloutOf(swarm, service, false).onFailure !== "continue";

export function isCertainlyUnproven(swarm: Observer, service: Service, spec = service.spec?.task): boolean {
  return tasksOfRelease(swarm, service, spec).every((task) => {
    if (stateOf(task) === TaskState.COMPLETE || swarm.predatesRestore(task)) return false;
    return (
      swarm.isPrompt(swarm.timesOf(task).running) && runningMs(swarm, task) < proofMs(swarm, service) - REACTION_MS
    );
  });
}

/** Whether this task has proven its version, and no other has crashed. */
export function hasProvenItsVersion(swarm: Observer, service: Service, task: Task): boolean {
  const { running, ended, givenUp } = swarm.timesOf(task);
  const { faultyUntil, slowUntil } = swarm.cluster;
  const until = Math.min(ended, givenUp, swarm.decidedSince);
  // A crashed container is a fault without duration.
  const isUndisturbed = slowUntil < running && !swarm.wasLost(task.nodeId, running) && faultyUntil <= swarm.now;
  return (
    isUndisturbed &&
    !awaitsReport(swarm, task, until) &&
    !swarm.predatesRestore(task) &&
    until - running > proofMs(swarm, service) + MARGIN_MS &&
    !tasksOfRelease(swarm, service, task.spec).some((other) => other.id !== task.id && hasExited(other))
  );
}

/** Whether the update has begun, and may be waiting for its version's proof. */
export function mayAwaitProof(swarm: Observer, service: Service): boolean {
  const tasks = tasksOfRelease(swarm, service, service.spec?.task);
  if (!isCautious(swarm, service)) return false;
  // An earlier unproven release may fill the batch with a slot that has no room for this one.
  const holdsBatch = (task: Task) => awaitsRoom(task) && !hasProvenItsVersion(swarm, service, task);
  if (tasks.length === 0) return swarm.view.tasksOfService(service.id).some(holdsBatch);
  const recoveries = tasks.filter(hasExited).map((task) => {
    const { created, ended } = swarm.timesOf(task);
    return Math.max(MIN_RECOVERY_MS, 2 * (ended - created));
  });
  const neededMs = Math.max(proofMs(swarm, service), ...recoveries);
  const changedAt = swarm.services.lastBecame(service.id, (stored) => isSameVersion(service, stored));
  const newest = tasks.findLast((task) => !swarm.isFailedFetch(task));
  return !tasks.some((task) => {
    if (task.status?.ending || awaitsReport(swarm, task)) return false;
    if (!isUp(task) || !isSameVersion(task, newest) || !swarm.isAvailable(task.nodeId, MARGIN_MS)) return false;
    return swarm.now > Math.max(swarm.timesOf(task).running, swarm.cluster.slowUntil, changedAt) + neededMs;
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
