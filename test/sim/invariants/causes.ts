/** The table of causes in `docs/internals/slots.md`: whether each may have applied to a task when the leader decided. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { fullName, JOB } from "../scenario/workload.ts";
import { hasExited, isDown, isDraining, isSameVersion, isUp, type Observer } from "./observer.ts";
import {
  awaitsItsData,
  couldTakeOver,
  differsFromSpec,
  drainDeadlineOf,
  failoverDelayOf,
  groupOf,
  isHeldBack,
  isOutdated,
  isPaused,
  isRollingOut,
  isStateful,
  meetsConstraints,
  mountSourcesOf,
  neverRestarts,
  pinsOf,
  recentMoves,
  rolloutOf,
} from "./specs.ts";

/** A volume move or a backup job has needed the task's volume since then. */
const isNeededForVolume = (swarm: Observer, task: Task, since = swarm.decidedSince): boolean =>
  recentMoves(swarm, since).some(
    ({ sourceNodeId, stoppedAt, resumedAt, volumes, serviceId }) =>
      sourceNodeId === task.nodeId &&
      stoppedAt &&
      !resumedAt &&
      (serviceId === task.serviceId || mountSourcesOf(task).some((name) => volumes.includes(name))),
  );

/** Whether nothing was ever written to the task's volumes, and its group has another volume on another host. */
function followsItsGroup(swarm: Observer, task: Task): boolean {
  if (task.nodeId === "") return false;
  const { machine } = swarm.cluster.host(task.nodeId);
  const own = mountSourcesOf(task);
  if (own.length === 0 || own.some((name) => !/^\w/.test(name) || machine.written.has(machine.volumes.get(name))))
    return false;
  const specs = [task.spec, swarm.serviceOf(task)?.spec?.task];
  const group = specs.flatMap((spec) => [
    spec,
    ...groupOf(swarm, { ...task, spec }).map((service) => service.spec?.task),
  ]);
  const others = group.flatMap((spec) => mountSourcesOf({ ...task, spec })).filter((name) => !own.includes(name));
  return swarm.cluster.hosts.some(
    (host) => host.machine !== machine && others.some((name) => host.machine.volumes.has(name)),
  );
}

/** `skein compose stop` or `restart` has named the task's service since then. */
const wasStoppedOnRequest = (swarm: Observer, task: Task, since = swarm.decidedSince): boolean =>
  swarm.services.since(task.serviceId, since).some((service) => service?.stopped) ||
  swarm.operator.history.some(
    (one) => one.do === "restart" && one.at >= since && fullName(one.service) === task.serviceAnnotations?.name,
  );

/** Whether the operator has asked for something that replaces the task, whatever its restart policy. */
export const isStopRequested = (swarm: Observer, task: Task, since = swarm.decidedSince): boolean =>
  isNeededForVolume(swarm, task, since) || followsItsGroup(swarm, task) || wasStoppedOnRequest(swarm, task, since);

export function isEvicted(swarm: Observer, task: Task): boolean {
  const specs = swarm
    .recentServices(task.serviceId)
    .filter((service) => !awaitsItsData(swarm, task, service))
    .map((service) => service.spec?.task);
  const nodes = swarm.recentNodes(task.nodeId);
  // A replica that only a change of the spec has excluded waits for its turn.
  const isUrgent = (spec: Task["spec"]) =>
    swarm.intentOf(task).definition.mode !== undefined ||
    nodes.some((node) => meetsConstraints(spec, node) || !meetsConstraints(task.spec, node));
  const isMisplaced = specs.some((spec) => isUrgent(spec) && nodes.some((node) => !meetsConstraints(spec, node)));
  const needsRelease =
    swarm.wasLost(task.nodeId, swarm.decidedSince) || /moved or released|are to be separate/.test(task.waitReason);
  const isReleased = needsRelease && swarm.didSince(swarm.decidedSince, "release");
  return isMisplaced || isReleased || hasSupersededCopy(swarm, task) || hasLostItsVolumeAccess(swarm, task);
}

/** Whether the slot's pin has followed its volume away from the task's node. */
const hasSupersededCopy = (swarm: Observer, task: Task): boolean =>
  swarm.intentOf(task).definition.stay === true &&
  pinsOf(swarm, task).some(
    ({ source, nodeId, displaced }) =>
      mountSourcesOf(task).includes(source) && (displaced ? nodeId === task.nodeId : nodeId !== task.nodeId),
  );

/** Whether the task is a backup job's, and the transfer that gave it the volume has failed or was cancelled. */
const hasLostItsVolumeAccess = (swarm: Observer, task: Task): boolean =>
  swarm.intentOf(task).name === JOB &&
  recentMoves(swarm).some(({ error, volumes }) => error && mountSourcesOf(task).some((name) => volumes.includes(name)));

export function failsOver(swarm: Observer, task: Task): boolean {
  const nodes = swarm.recentNodes(task.nodeId);
  if (nodes.some((node) => !node || (isDown(node) && isDraining(node)))) return true;
  return (
    nodes.some(isDown) &&
    swarm.recentServices(task.serviceId).some((service) => {
      const hasOtherNode = swarm.view
        .all("node")
        .some(({ id }) => id !== task.nodeId && swarm.recentNodes(id).some((node) => couldTakeOver(node, service)));
      return !swarm.isWithin(
        failoverDelayOf(swarm, task, service, hasOtherNode),
        swarm.nodes.lastBecame(task.nodeId, isDown),
      );
    })
  );
}

/** Whether the task has no way off its drained node, or its service's replacements fail. */
function cannotMove(swarm: Observer, task: Task): boolean {
  if (swarm.intentOf(task).definition.mode || neverRestarts(task)) return true;
  const drainedAt = swarm.nodes.lastBecame(task.nodeId, isDraining);
  return swarm
    .historyOf(task.serviceId)
    .some((one) => swarm.wasJustRefused(one) || (hasExited(one) && swarm.timesOf(one).ended >= drainedAt));
}

/** By "Node drains" in `docs/reference/releases.md`. */
function mayNotStay(swarm: Observer, task: Task): boolean {
  const drained = swarm.recentNodes(task.nodeId).filter(isDraining);
  if (drained.length === 0) return false;
  const drainedAt = swarm.nodes.lastBecame(task.nodeId, isDraining);
  // The deadline counts from the request, which a stalled leader stores later.
  const request = swarm.operator.history.findLast((one) => one.do === "drain" && one.at <= drainedAt);
  const requestedAt = request && !swarm.isPrompt(drainedAt) ? request.at : drainedAt;
  if (task.jobIteration || drained.some((node) => !swarm.isWithin(drainDeadlineOf(node), requestedAt))) return true;
  const mustLeaveFirst = (one: Task) => isUp(one) && swarm.timesOf(one).running < drainedAt && !cannotMove(swarm, one);
  return cannotMove(swarm, task) && !swarm.view.tasksOfNode(task.nodeId).some(mustLeaveFirst);
}

/** Whether a cause applies that waits for no turn. */
export const mustStopAtOnce = (swarm: Observer, task: Task): boolean =>
  isStopRequested(swarm, task) || isEvicted(swarm, task) || failsOver(swarm, task) || mayNotStay(swarm, task);

export const isUpdated = (swarm: Observer, task: Task): boolean =>
  swarm
    .recentServices(task.serviceId)
    .some((service) => !isPaused(service) && !isHeldBack(service) && differsFromSpec(task, service));

export const isOnDrainedNode = (swarm: Observer, task: Task): boolean =>
  swarm.recentNodes(task.nodeId).some(isDraining);

export const isRebalanced = ({ move }: Task): boolean => Boolean(move?.to) && !move?.cancelled;

export const movesStartFirst = (swarm: Observer, task: Task, service: Service): boolean =>
  rolloutOf(swarm, service, false).startFirst && !isStateful(task);

/** Whether the task was running, and meant to, when the leader decided. */
export function wasWorking(swarm: Observer, task: Task): boolean {
  const { running, ended, givenUp } = swarm.timesOf(task);
  return running < swarm.decidedSince && ended === Infinity && givenUp >= swarm.now && !swarm.predatesRestore(task);
}

/** Reports each new task of a service's current version, with the task that it replaces. */
export function onReplacement(swarm: Observer, listener: (task: Task, replaced: Task, service: Service) => void): void {
  swarm.onNewTask((task, service) => {
    if (task.jobIteration || !isSameVersion(task, service)) return;
    const candidates = swarm.neighboursOf(task).before.filter((other) => swarm.timesOf(other).givenUp >= swarm.now);
    // A move replaces the task that keeps serving, even if a rollback cancels that task's successor at the same moment.
    const replaced = candidates.findLast((other) => isUp(other) && !isOutdated(other, service)) ?? candidates.at(-1);
    if (replaced && replaced.desiredState !== TaskState.REMOVE && !swarm.predatesRestore(replaced))
      listener(task, replaced, service);
  });
}

/** Reports each turn of an update or a rollback in which a working task gets a replacement. */
export function onTurn(swarm: Observer, listener: (task: Task, replaced: Task, service: Service) => void): void {
  onReplacement(swarm, (task, replaced, service) => {
    if (!isRollingOut(service) || !isOutdated(replaced, service) || swarm.isFailedFetch(task)) return;
    if (wasWorking(swarm, replaced) && !mustStopAtOnce(swarm, replaced)) listener(task, replaced, service);
  });
}
