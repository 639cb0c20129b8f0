/** Working tasks are replaced only with a cause, in their turn, and in the requested order. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import {
  failsOver,
  isStopRequested,
  isOnDrainedNode,
  isRebalanced,
  isUpdated,
  movesStartFirst,
  mustStopAtOnce,
  onReplacement,
  wasWorking,
} from "./causes.ts";
import {
  awaitsImage,
  awaitsRoom,
  type Invariant,
  isLive,
  isPlaced,
  isSameVersion,
  isUp,
  isWanted,
  type Observer,
  REACTION_MS,
  reasonOf,
  replicasOf,
  stateOf,
  taskName,
} from "./observer.ts";
import {
  awaitsItsData,
  differsFromSpec,
  isOutdated,
  isRollingBack,
  isRollingOut,
  isStateful,
  neverRestarts,
  rolloutOf,
  STOP_WAIT_MS,
  wasJustWanted,
} from "./specs.ts";
import { mayAwaitTrial, wasCutOff } from "./trials.ts";

function isRemoved(swarm: Observer, task: Task): boolean {
  if (!swarm.serviceOf(task)) return true;
  const services = swarm.recentServices(task.serviceId);
  if (task.jobIteration) return services.some((service) => !isSameVersion(task, service));
  const others = new Set(
    swarm.view.tasksOfService(task.serviceId).flatMap((one) => (one.desiredState < TaskState.REMOVE ? one.slot : [])),
  );
  return task.desiredState === TaskState.REMOVE && services.some((service) => others.size >= replicasOf(service));
}

/** Whether the successor has come as far as the column "The old task stops" requires. */
function isHandedOver(swarm: Observer, task: Task): boolean {
  const { before, after } = swarm.neighboursOf(task);
  const rivals = [...before, ...after].filter((one) => wasJustWanted(swarm, one));
  // Of two running tasks one stops: the current one, or a successor that is cancelled.
  if (rivals.some((one) => swarm.timesOf(one).running <= swarm.now)) return true;
  const isDrained = isOnDrainedNode(swarm, task);
  const hasReached = (state: TaskState) => rivals.some((one) => one.nodeId !== "" && stateOf(one) >= state);
  return swarm.recentServices(task.serviceId).some((service) => {
    if (isUpdated(swarm, task) && (!rolloutOf(swarm, service).startFirst || (isDrained && isStateful(task))))
      return true;
    // By the limits in `docs/reference/volumes.md`.
    const isExternal = (of: Task | Service) => swarm.intentOf(of).definition.mount === "external volume";
    if (isUpdated(swarm, task) && isExternal(service) && !isExternal(task)) return true;
    if (movesStartFirst(swarm, task, service)) return false;
    return isDrained ? hasReached(TaskState.ASSIGNED) : isRebalanced(task) && hasReached(TaskState.READY);
  });
}

/** The scenarios give `skein.volume.timeout` in seconds. */
function isTimedOutLiveJob(swarm: Observer, task: Task): boolean {
  const { "skein.volume.access": access, "skein.volume.timeout": timeout } = task.serviceAnnotations?.labels ?? {};
  if (access !== "live" || timeout === undefined) return false;
  return !swarm.isWithin(Number.parseInt(timeout, 10) * 1000, swarm.timesOf(task).running);
}

export const everyStopHasACause: Invariant = (swarm, fail) => {
  swarm.onTask((task, old) => {
    const isStopped =
      old && isUp(old) && (stateOf(task) === TaskState.REJECTED || (!isWanted(task) && wasWorking(swarm, task)));
    if (!isStopped || isRemoved(swarm, task) || mustStopAtOnce(swarm, task) || isHandedOver(swarm, task)) return;
    if (isTimedOutLiveJob(swarm, task)) return;
    fail(`${taskName(task)} is stopped without a cause, or too early`);
  });
  onReplacement(swarm, (_, replaced, service) => {
    if (!wasWorking(swarm, replaced) || isUpdated(swarm, replaced) || isStopRequested(swarm, replaced)) return;
    const isReleased = swarm.didSince(swarm.decidedSince, "release");
    // The slot's last attempt was a release that has been withdrawn, so the slot is still due for the current spec.
    const lastAttempt = swarm.neighboursOf(replaced).after.at(-2);
    const isDue = lastAttempt !== undefined && !isWanted(replaced) && differsFromSpec(lastAttempt, service);
    // A start-first successor has lost its node while the outdated task still serves, so the update begins the turn again.
    const isStillUpdated = swarm.neighboursOf(replaced).before.some((one) => isUp(one) && isUpdated(swarm, one));
    if (neverRestarts(replaced) && !isReleased && !isDue && !isStillUpdated)
      fail(`${taskName(replaced)} is replaced under the restart condition none`);
    if (!mustStopAtOnce(swarm, replaced) && !isOnDrainedNode(swarm, replaced) && !isRebalanced(replaced))
      fail(`${taskName(replaced)} gets a successor without a cause`);
  });
};

interface Turn {
  readonly cause: "update" | "move";
  readonly task: Task;
  readonly replaced: Task;
  /** How long it still counts once the new task runs. */
  readonly restMs: number;
}

/** By the table "The budget". */
function isCounted(swarm: Observer, turn: Turn, against: Turn, service: Service): boolean {
  const task = swarm.view.get("task", turn.task.id);
  if (!task || !isLive(task) || swarm.slotOf(task) === swarm.slotOf(against.task)) return false;
  if (against.cause === "update" && wasCutOff(swarm, task)) return false;
  if (isUp(task)) {
    const movesAgain = !swarm.isAvailable(task.nodeId) || task.move !== undefined;
    return turn.cause === against.cause && !movesAgain && swarm.isWithin(turn.restMs, swarm.timesOf(task).running);
  }
  if (against.cause === "update") return turn.cause === "update";
  const isSuccessor = isUp(swarm.tasks.get(turn.replaced.id) as Task);
  return isSuccessor || (!movesStartFirst(swarm, against.replaced, service) && !swarm.wasJustRefused(task));
}

export const theBudgetHolds: Invariant = (swarm, fail) => {
  /** By service, since the operator's last change. */
  const taken = new Map<string, Turn[]>();
  swarm.onService((service, old) => {
    const moves = (taken.get(service.id) ?? []).filter(({ cause }) => cause !== "update");
    if (!isSameVersion(service, old)) taken.delete(service.id);
    // As on Docker, the delay lies between the turns of one update. A node that returns afterwards begins another.
    else if (service.updateStatus?.completedAt) taken.set(service.id, moves);
  });
  onReplacement(swarm, (task, replaced, service) => {
    const earlier = taken.get(service.id) ?? [];
    const isRetry = swarm.neighboursOf(replaced).after.some((one) => one.id !== task.id && isSameVersion(one, task));
    if (!wasWorking(swarm, replaced) || isRetry || (!isWanted(replaced) && mustStopAtOnce(swarm, replaced))) return;
    if (failsOver(swarm, replaced)) return;
    // The task may already have the rollback's version, and only be moving. `isOutdated` cannot compare bare tags.
    if (isRollingBack(service) && isOnDrainedNode(swarm, replaced) && !isOutdated(replaced, service)) return;
    const cause = isUpdated(swarm, replaced) && isRollingOut(service) ? "update" : "move";
    const { turns, delayMs, monitorMs } = rolloutOf(swarm, service, cause === "update" && isRollingBack(service));
    const isMonitored = cause === "move" && isRebalanced(replaced) && !isOnDrainedNode(swarm, replaced);
    const turn: Turn = { cause, task, replaced, restMs: Math.max(delayMs, isMonitored ? monitorMs : 0) };
    const busy = earlier.filter((one) => !swarm.predatesRestore(one.task) && isCounted(swarm, one, turn, service));
    taken.set(service.id, [...earlier, turn]);
    if (busy.length >= turns)
      fail(
        `the ${cause} of ${taskName(replaced)} begins during the turn of ${busy.map((one) => taskName(one.task)).join(", ")}; the parallelism is ${turns}`,
      );
  });
};

/** An update or a move waits only while its turns are taken. */
export const theBudgetIsUsed: Invariant = (swarm, fail) =>
  swarm.onOverdue((service) => {
    const isUpdate = isRollingOut(service);
    const isDue = (task: Task) =>
      isUpdate
        ? isOutdated(task, service) && swarm.isAvailable(task.nodeId, 0) && !awaitsItsData(swarm, task, service)
        : task.slot > 0 &&
          !neverRestarts(task) &&
          (swarm.isDrained(task.nodeId) || isRebalanced(task)) &&
          !swarm.wasLost(task.nodeId, swarm.now);
    if (service.jobStatus || !swarm.view.tasksOfService(service.id).some((task) => isUp(task) && isDue(task)))
      return [];
    if (isUpdate && mayAwaitTrial(swarm, service)) return [];
    const { turns, delayMs, monitorMs } = rolloutOf(swarm, service);
    const isFetching = (task: Task) =>
      awaitsImage(task) || (!swarm.isCalm() && reasonOf(task).endsWith("to get a node"));
    const hasTurn = (task: Task) => {
      const { running, ended, givenUp } = swarm.timesOf(task);
      if (isWanted(task) && (!isUp(task) || swarm.wasLost(task.nodeId, swarm.now))) return true;
      if (isFetching(task)) return true;
      if (isUpdate && isOutdated(task, service)) return false;
      const restMs = Math.max(delayMs, task.origin?.requestedAt ? monitorMs : 0);
      const changedAt = swarm.deployedAt(service);
      // A leader cannot determine the age of a timestamp from a faster clock, so it counts from when a move needs it:
      // the move's request, or the return of the task's node.
      const isAhead =
        Number(task.status?.appliedAt?.seconds) * 1000 > (swarm.cluster.leader?.process.now() ?? Infinity);
      const from = swarm.now - restMs;
      if (isAhead && (swarm.didSince(from, "drain", "rebalance") || swarm.wasLost(task.nodeId, from))) return true;
      return swarm.now < Math.max(Math.min(running, ended, givenUp), swarm.cluster.slowUntil, changedAt) + restMs;
    };
    const slots = [...Map.groupBy(swarm.historyOf(service.id), (task) => swarm.slotOf(task)).values()];
    const queued = slots
      .flatMap((slot) => slot.slice(-1))
      .find((task) => isUp(task) && isDue(task) && !isFetching(task) && !awaitsRoom(task));
    const hasSuccessor = (slot: Task[]) => slot.slice(0, -1).some(isWanted);
    const busy = slots.filter((slot) => slot.some(hasTurn) || hasSuccessor(slot)).length;
    const isUncertain = slots.flat().some((task) => swarm.predatesRestore(task));
    return queued && busy < Math.min(turns, slots.length) && !isUncertain
      ? [`${taskName(queued)} waits, although ${busy} of ${turns} turns are taken`]
      : [];
  }, fail);

/** `everyStopHasACause` keeps the old task until the new one runs. */
export const startFirstTasksDoNotWait: Invariant = (swarm, fail) =>
  onReplacement(swarm, (task, replaced, service) => {
    const isUpdate = isRollingOut(service) && isOutdated(replaced, service) && isUp(replaced) && !replaced.move;
    if (!isUpdate || !rolloutOf(swarm, service).startFirst || task.desiredState === TaskState.RUNNING) return;
    if (failsOver(swarm, replaced)) return;
    if (!swarm.neighboursOf(task).before.some((one) => isStateful(one) || !isOutdated(one, service)))
      fail(`${taskName(task)} is to start first, but waits`);
  });

/** `oneWriter` is stricter for tasks with state. */
export const stopFirstTasksDoNotOverlap: Invariant = (swarm, fail) => {
  const predecessors = new Map<string, Task>();
  onReplacement(swarm, (task, replaced) => {
    const orders = swarm
      .recentServices(task.serviceId)
      .flatMap((one) => [
        rolloutOf(swarm, one),
        ...(isWanted(replaced) && (isOnDrainedNode(swarm, replaced) || replaced.move)
          ? [rolloutOf(swarm, one, false)]
          : []),
      ]);
    if (wasWorking(swarm, replaced) && !orders.some(({ startFirst }) => startFirst))
      predecessors.set(task.id, replaced);
  });
  swarm.onContainer("start", (_, task) => {
    const old = swarm.view.get("task", predecessors.get(task.id)?.id ?? "");
    if (!old || !isPlaced(old) || swarm.predatesRestore(old)) return;
    if (swarm.wasLost(old.nodeId, swarm.timesOf(task).created - REACTION_MS)) return;
    const isUnchanged = swarm.services
      .since(task.serviceId, swarm.timesOf(task).created)
      .every((one) => isSameVersion(task, one));
    if (isUnchanged && swarm.isWithin(STOP_WAIT_MS, swarm.timesOf(old).givenUp))
      fail(`${taskName(task)} starts before ${taskName(old)} has stopped`);
  });
};
