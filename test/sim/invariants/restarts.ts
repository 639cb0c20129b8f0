/** Tasks that exit or lose their node are replaced as the restart policy and the failover delay say. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isJob } from "../scenario/workload.ts";
import { isStopRequested } from "./causes.ts";
import {
  hasExited,
  hasFailed,
  type Invariant,
  isActive,
  isDown,
  isDraining,
  isLaterVersion,
  isLive,
  isPlaced,
  isSameVersion,
  isUp,
  isWanted,
  neverOverdue,
  type Observer,
  stateOf,
  taskName,
} from "./observer.ts";
import {
  couldTakeOver,
  drainDeadlineOf,
  failoverDelayOf,
  isOutdated,
  isStateful,
  meetsConstraints,
  mountSourcesOf,
  neverRestarts,
  RETURN_MS,
  runsAtItsData,
  restartDelayOf,
  STOP_WAIT_MS,
} from "./specs.ts";

/** The task that this one restarts, if the restart policy alone has decided that. */
function restartedBy(swarm: Observer, task: Task): Task | undefined {
  const { before } = swarm.neighboursOf(task);
  const last = before.at(-1);
  if (!last || !hasExited(last) || swarm.predatesRestore(last) || last.nodeId === "") return undefined;
  const [{ created, ended, givenUp }, replacedAt] = [swarm.timesOf(last), swarm.timesOf(task).created];
  // A successor that existed before the exit takes over, as in a rebalance.
  if (replacedAt < ended) return undefined;
  const wasSuccessor = before.some((one) => one !== last && swarm.timesOf(one).givenUp >= replacedAt);
  if (ended >= givenUp || wasSuccessor || isStopRequested(swarm, last, created)) return undefined;
  const isUnchanged = swarm.services.since(task.serviceId, created).every((service) => isSameVersion(last, service));
  const isSuitable = swarm.nodes
    .since(last.nodeId, created)
    .every((node) => !isDown(node) && !isDraining(node) && meetsConstraints(last.spec, node));
  return isUnchanged && isSuitable && !swarm.didSince(created, "release", "start", "restart") ? last : undefined;
}

export const restartsFollowThePolicy: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    const last = !old && restartedBy(swarm, task);
    if (!last) return;
    const { definition } = swarm.intentOf(last);
    const { restart = isJob(definition) ? "on-failure" : "any", attempts = Infinity, window = Infinity } = definition;
    if (restart === "none" || (restart === "on-failure" && !hasFailed(last)))
      fail(`${taskName(last)} is restarted under the condition ${restart}`);
    if (attempts === Infinity) return;
    let used = 0;
    // An attempt dates from the exit that caused it. A job's next task may be created much later.
    const counts = (one: Task) => swarm.isWithin(window * 1000, swarm.timesOf(one).ended);
    for (let one = restartedBy(swarm, last); one && counts(one); one = restartedBy(swarm, one)) used++;
    if (used >= attempts) fail(`${taskName(last)} is restarted after ${used} of ${attempts} attempts`);
  });

export const restartDelayHolds: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    const isToldToStart = (one: Task | undefined) => one && isWanted(one) && one.desiredState >= TaskState.RUNNING;
    const last = isToldToStart(task) && !isToldToStart(old) && restartedBy(swarm, task);
    if (last && swarm.isWithin(restartDelayOf(last), swarm.timesOf(last).ended))
      fail(`${taskName(task)} starts before the restart delay has passed`);
  });

const hasLaterVersionOpenedVolume = (swarm: Observer, task: Task): boolean =>
  isStateful(task) &&
  swarm
    .historyOf(task.serviceId)
    .filter((other) => isLaterVersion(other, task) && swarm.containers.has(other.id))
    .some((other) => mountSourcesOf(other).some((source) => mountSourcesOf(task).includes(source)));

/** A task waits for its predecessors, and after an exit for the restart delay, but for nothing else. */
export const waitingTasksStart = neverOverdue((swarm, task, service) => {
  if (task.desiredState !== TaskState.READY) return false;
  // An earlier version must not open the copy of its volume that a later one has, so it first needs a node.
  if (task.keptVersion && task.nodeId === "" && hasLaterVersionOpenedVolume(swarm, task)) return false;
  const isRecent = (at: number, ms: number) =>
    swarm.now < Math.max(at, swarm.timesOf(task).created, swarm.cluster.slowUntil) + ms;
  const isAwaited = (one: Task | undefined) => {
    if (!one || !isPlaced(one)) return false;
    if (isWanted(one) && isStateful(one) && stateOf(task) < TaskState.READY) return true;
    if (isDown(swarm.view.get("node", one.nodeId)))
      return isRecent(swarm.nodes.lastBecame(one.nodeId, isDown), failoverDelayOf(swarm, one, service, false));
    if (isStateful(one) || !swarm.isAvailable(one.nodeId, STOP_WAIT_MS)) return true;
    return isRecent(swarm.timesOf(one).givenUp, STOP_WAIT_MS);
  };
  // The delay outlasts the deletion of the task that has exited.
  const delaysIt = (one: Task) =>
    hasExited(one) &&
    (!isOutdated(one, service) || isSameVersion(one, task)) &&
    isRecent(swarm.timesOf(one).ended, restartDelayOf(task));
  const { before } = swarm.neighboursOf(task);
  const mayWait = before.some((one) => delaysIt(one) || isAwaited(swarm.view.get("task", one.id)));
  return !mayWait && `${taskName(task)} does not get the desired state Running`;
});

/** `everyStopHasACause` has the lower bounds. */
export const failoversAndDrainsEndInTime = neverOverdue((swarm, task, service) => {
  const node = swarm.view.get("node", task.nodeId);
  if (!isLive(task) || !isPlaced(task) || isActive(node)) return false;
  const became = (state: typeof isDown) => swarm.nodes.lastBecame(task.nodeId, state);
  const elapsed = (state: typeof isDown) => swarm.now - Math.max(became(state), swarm.cluster.slowUntil);
  const mustLeave = isDown(node) || !isUp(task) || task.jobIteration || elapsed(isDraining) > drainDeadlineOf(node);
  if (isDraining(node) && mustLeave) return `${taskName(task)} may not stay on the drained node ${task.nodeId}`;
  const hasOtherNode = swarm.view
    .all("node")
    .some(({ id }) => swarm.nodes.since(id, became(isDown)).every((one) => couldTakeOver(one, service)));
  const needsSuccessor =
    !swarm.intentOf(task).definition.mode && !neverRestarts(task) && swarm.neighboursOf(task).after.length === 0;
  // Docker doubles its timeout after an election.
  const delayMs = Math.max(needsSuccessor ? 0 : 2 * RETURN_MS, failoverDelayOf(swarm, task, service, hasOtherNode));
  if (!node || !isDown(node) || elapsed(isDown) <= delayMs) return false;
  // Its successor only waits for that node. See `pinnedTasksAwaitTheirNode`.
  if (runsAtItsData(swarm, task) && swarm.neighboursOf(task).after.some((one) => isLive(one) && !isPlaced(one)))
    return false;
  return `${taskName(task)} is kept on ${task.nodeId} beyond its failover delay`;
});
