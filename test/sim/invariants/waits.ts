/** Skein waits only where that protects something and can end, and says why. */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimContainer } from "../fakes/machine.ts";
import { remediesIn } from "../scenario/advice.ts";
import {
  awaitsImage,
  hasFailed,
  type Invariant,
  isLive,
  isUp,
  isWanted,
  neverLasts,
  type Observer,
  reasonOf,
  stateOf,
  taskName,
} from "./observer.ts";
import { mountSourceOf } from "./specs.ts";

const written = (container: SimContainer | undefined): string[] =>
  container?.mounts.flatMap(({ kind, source, writable }) => (writable && kind !== "socket" ? source : [])) ?? [];

export const servicesDoNotBlockEachOther = neverLasts(5_000, (swarm, task) => {
  const writer = isLive(task) && swarm.running.find(({ taskId }) => reasonOf(task).includes(taskId));
  if (!writer || swarm.intentOf(swarm.taskOf(writer)).name === swarm.intentOf(task).name) return false;
  const shares = (container: SimContainer | undefined) =>
    written(container).some((source) => written(writer).includes(source));
  const ranBeside = swarm.containers
    .values()
    .filter((one) => one.host === writer.host && swarm.taskOf(one).serviceId === task.serviceId && shares(one))
    .some((one) => one.servingAt !== undefined && (one.exitedAt ?? swarm.now) > (writer.startedAt ?? 0));
  // A restore mounts a staging directory, but it replaces the volume that the writer still has open.
  const replacesIt =
    task.serviceAnnotations?.labels["skein.volume.access"] === "replace" &&
    written(writer).includes(mountSourceOf(task));
  const needsIt = replacesIt || (shares(swarm.containers.get(task.id)) && !ranBeside);
  return !needsIt && `${taskName(task)} is ${reasonOf(task)}`;
});

const isQueued = (task: Task): boolean => isUp(task) && reasonOf(task).startsWith("waiting for its turn");

export const drainsDoNotWaitForBrokenReplicas = neverLasts(30_000, (swarm, task) => {
  if (!isQueued(task) || !swarm.isDrained(task.nodeId)) return false;
  const others = swarm.view.tasksOfService(task.serviceId).filter((one) => isLive(one) && !isUp(one));
  const isBroken = (one: Task) => {
    const { before } = swarm.neighboursOf(one);
    return before.slice(-2).filter(hasFailed).length === 2 && !before.some(({ nodeId }) => swarm.isDrained(nodeId));
  };
  return others.length > 0 && others.every(isBroken) && `${taskName(task)} waits for replicas that keep failing`;
});

/** Docker stops all tasks of a drained node at once, and starts each replacement when its predecessor has exited. */
export const drainsAddNoDowntime = neverLasts(10_000, (swarm, task) => {
  const hasContainer = ({ id }: Task) => swarm.containers.get(id)?.status === "running";
  const isStopped = stateOf(task) === TaskState.SHUTDOWN && swarm.containers.get(task.id)?.servingAt !== undefined;
  if (!isStopped || !swarm.isDrained(task.nodeId) || swarm.intentOf(task).definition.mode) return false;
  const { before, after } = swarm.neighboursOf(task);
  const [next, another] = after;
  if (!swarm.serviceOf(task) || !next || another || !isLive(next) || [...before, next].some(hasContainer)) return false;
  if (next.nodeId !== "")
    return next.desiredState < TaskState.RUNNING && `${taskName(next)} is held although its slot is down`;
  // The service stays down until the node is active again, which the operator delays until the node is empty.
  const isOut = !swarm.view.tasksOfService(task.serviceId).some(hasContainer);
  const left = isOut && swarm.view.tasksOfNode(task.nodeId).find(isQueued);
  return left && `${taskName(next)} has no node, and the drain still waits for ${taskName(left)}`;
});

/** A task that cannot move may outlast these, because they may need it to start or to finish their work. */
function isMoving(swarm: Observer, task: Task): boolean {
  const status = swarm.containers.get(task.id)?.status;
  const { after } = swarm.neighboursOf(task);
  // A drain keeps trying until its deadline, so the move continues while a failed successor awaits its restart.
  if (isUp(task) && after.some((successor) => isWanted(successor) && hasFailed(successor))) return true;
  const next = after.find((one) => isLive(one) && one.nodeId !== "");
  const waits = isUp(task) && /^waiting for the (?:service's update|drain's deadline)/.test(reasonOf(task));
  return next ? status === "running" || !isUp(next) : isQueued(task) || waits || awaitsImage(task);
}

export const drainsDoNotWaitInVain = neverLasts(10_000, (swarm, task) => {
  if (!isUp(task) || !swarm.isDrained(task.nodeId) || swarm.intentOf(task).definition.mode) return false;
  const stuck = swarm.view
    .tasksOfService(task.serviceId)
    .find((one) => isLive(one) && one.slot === task.slot && one.nodeId === "");
  if (!stuck || swarm.view.tasksOfNode(task.nodeId).some((one) => isMoving(swarm, one))) return false;
  return `the drain of ${task.nodeId} waits for ${taskName(stuck)}: ${reasonOf(stuck)}`;
});

export const waitsAreShown = neverLasts(20_000, (swarm, task) => {
  const isWaiting = isUp(task)
    ? swarm.isDrained(task.nodeId)
    : [TaskState.NEW, TaskState.PENDING, TaskState.READY].includes(stateOf(task));
  if (!isLive(task) || !isWaiting || reasonOf(task) !== "") return false;
  return `${taskName(task)} waits as ${TaskState[stateOf(task)]} on ${task.nodeId || "no node"} without a reason`;
});

/** The waits that end when the swarm's nodes or services are ready, or that other invariants check. */
const endsByItself =
  /^no suitable node|^waiting for (?:removed )?node|^waiting for job|skein\.after|the search|restore|the move of|is stopped|to stop(?: on node \S+)?$|Add a node|is empty, before it joins|all managers/;

/** A task that waits for the sake of its data names a command or a label, and each of them ends that wait. */
export const waitsForDataCanBeEnded: Invariant = (swarm, fail) => {
  const isPending = (task: Task | undefined) => task && isLive(task) && stateOf(task) === TaskState.PENDING;
  const lacksAdvice = (task: Task) =>
    isPending(task) &&
    swarm.intentOf(task).definition.stay &&
    !endsByItself.test(reasonOf(task)) &&
    remediesIn(reasonOf(task)).length === 0;
  const describe = (task: Task) => `${taskName(task)} does not say how to end this: ${reasonOf(task)}`;
  swarm.onLasting(20_000, () => swarm.view.all("task").filter(lacksAdvice).map(describe), fail);

  const remedied = new Map<string, { message: string; operations: number }>();
  swarm.operator.remedied.on(({ taskId, message }) =>
    remedied.set(taskId, { message, operations: swarm.operator.history.length }),
  );
  const stillWaiting = () =>
    [...remedied].flatMap(([taskId, { message, operations }]) => {
      const task = swarm.view.get("task", taskId);
      const persists = task && isPending(task) && reasonOf(task) === message;
      // A later operation may bring the wait back, and a fault may abort a move.
      if (!persists || swarm.operator.history.length > operations || !swarm.isCalm()) remedied.delete(taskId);
      return task && remedied.has(taskId) ? `the advice was followed, but ${taskName(task)} is still ${message}` : [];
    });
  swarm.onLasting(20_000, stillWaiting, fail, () => true);
};

/** Far above what heartbeats and the busiest scenario need. */
const MAX_TIMERS_PER_SECOND = 400;

export const theLeaderDoesNotSpin: Invariant = (swarm, fail) => {
  let seen = 0;
  const find = () => {
    const before = seen;
    seen = swarm.cluster.leader?.process.timersSet ?? 0;
    return seen - before > MAX_TIMERS_PER_SECOND ? ["the leader is in a busy loop"] : [];
  };
  swarm.onLasting(10_000, find, fail);
};
