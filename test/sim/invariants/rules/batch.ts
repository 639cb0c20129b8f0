/** Rules 2 and 3: a rollout on trial replaces one batch of working slots, and the broken ones before those. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { onTurn } from "../causes.ts";
import {
  allOf,
  awaitsImage,
  awaitsRoom,
  hasExited,
  hasFailed,
  type Invariant,
  isSameVersion,
  isLive,
  isUp,
  isWanted,
  type Observer,
  REACTION_MS,
  replicasOf,
  taskName,
} from "../observer.ts";
import {
  awaitsItsData,
  culpritOf,
  isHeldBack,
  isOutdated,
  isPaused,
  isRollingOut,
  meetsConstraints,
  rolloutOf,
} from "../specs.ts";
import {
  hasCertainlyPassed,
  isCautious,
  isKept,
  rolloutBeganAt,
  serviceBefore,
  wasBroken,
  wasCutOff,
} from "../trials.ts";
import { BatchMembers, hasKeptWorking, isProtected } from "./batch-members.ts";

/** The task is of the deploy at `since`, and has exited by itself. */
function hasFailedSince(swarm: Observer, task: Task, service: Service, since: number): boolean {
  const { created, ended, givenUp } = swarm.timesOf(task);
  return created >= since && hasExited(task) && ended < givenUp && !isOutdated(task, service);
}

const isInReach = (swarm: Observer, task: Task, service: Service): boolean =>
  swarm.isAvailable(task.nodeId, swarm.now - swarm.deployedAt(service)) && !awaitsItsData(swarm, task, service);

/** The outdated tasks that certainly work, and whose turn has not come. */
const waitingTasks = (swarm: Observer, service: Service): Task[] =>
  swarm.view
    .tasksOfService(service.id)
    .filter((task) => isUp(task) && isOutdated(task, service) && hasKeptWorking(swarm, task, service))
    .filter((task) => isInReach(swarm, task, service) && swarm.neighboursOf(task).after.length === 0);

const batchesAreLimited: Invariant = (swarm, fail) => {
  const batch = new BatchMembers(swarm, (replaced, service) => {
    const { turns, failureRatio } = rolloutOf(swarm, service);
    const members = batch.of(service);
    const isRetry = members.has(swarm.slotOf(replaced)) || swarm.neighboursOf(replaced).after.length > 1;
    // An earlier rollout may have taken the slot without this observer being certain.
    const before = serviceBefore(swarm, service);
    const mayBeMember =
      before &&
      !isOutdated(replaced, before) &&
      !hasCertainlyPassed(swarm, before) &&
      swarm.neighboursOf(replaced).before.length > 0;
    if (!isRetry && !mayBeMember && batch.isFull(service, turns, failureRatio))
      fail(
        `${taskName(replaced)} is replaced during a trial, although the batch has ${[...members.keys()].join(", ")}`,
      );
  });
};

/** While working slots wait, every exit of a new task in the batch is a failure, and each deploy retries the batch. */
const batchesFailOrRetry: Invariant = (swarm, fail) => {
  const batch = new BatchMembers(swarm);
  swarm.onService((service, old) => {
    const culprit = culpritOf(swarm, service);
    if (!old || !culprit || isPaused(old) || !isPaused(service) || !isProtected(swarm, old)) return;
    const since = swarm.deployedAt(old);
    const isLeftOver = swarm.timesOf(culprit).givenUp < since - REACTION_MS && swarm.isPrompt(since);
    if (isLeftOver && batch.of(old).has(swarm.slotOf(culprit)) && waitingTasks(swarm, old).length > 0)
      fail(`the deploy fails because of ${taskName(culprit)}, without retrying its slot`);
  });
  swarm.onOverdue((service) => {
    if (!isRollingOut(service) || !isCautious(swarm, service) || hasCertainlyPassed(swarm, service)) return [];
    const since = swarm.deployedAt(service);
    const [waiting] = waitingTasks(swarm, service);
    if (!waiting || !swarm.isPrompt(since) || !isProtected(swarm, service)) return [];
    const members = [...batch.of(service).values()];
    // No failure counts while the update waits for `skein.after`.
    const begunAt = swarm.services.lastBecame(service.id, (stored) => !stored || !isHeldBack(stored));
    const hasJustExited = (task: Task) =>
      hasFailedSince(swarm, task, service, since) && swarm.timesOf(task).ended >= begunAt;
    const failed = members.flatMap((tasks) => tasks.find(hasJustExited) ?? []);
    const slots = Math.max(replicasOf(service), swarm.slotHistoriesOf(service).length);
    if (failed.length / slots > rolloutOf(swarm, service).failureRatio)
      return [`the update goes on after the exit of ${failed.map(taskName).join(", ")} in its batch`];
    // A retry needs a turn, and other broken slots may have them all.
    const isStarting = (task: Task) =>
      isWanted(task) && task.nodeId !== "" && !isUp(task) && isSameVersion(task, service);
    if (swarm.view.tasksOfService(service.id).filter(isStarting).length >= rolloutOf(swarm, service).turns) return [];
    const isIdle = (tasks: Task[]) => tasks.every((task) => !isWanted(task) && swarm.timesOf(task).created < since);
    // The update's `delay` also follows the turn of each broken slot.
    const turnEnds = swarm.slotHistoriesOf(service).flatMap((tasks) => {
      const first = tasks.map((task) => swarm.timesOf(task)).find(({ created }) => created >= since);
      return first ? [Math.min(first.running, first.ended)].filter(Number.isFinite) : [];
    });
    const dueAt = Math.max(since, ...turnEnds) + rolloutOf(swarm, service).delayMs;
    return members.length > 0 && members.every(isIdle) && swarm.now > dueAt
      ? [`the deploy does not retry the batch, for which ${taskName(waiting)} waits`]
      : [];
  }, fail);
};

/**
 * Working slots wait only for a slot that may yet pass the trial. One that has failed either ends the update or makes
 * room, and one that was broken or is out of reach takes none.
 */
const trialsDoNotStall: Invariant = (swarm, fail) => {
  const stalled = (service: Service): string[] => {
    const since = swarm.deployedAt(service);
    if (!isRollingOut(service) || !isCautious(swarm, service) || !swarm.isPrompt(since)) return [];
    const waiting = waitingTasks(swarm, service).filter((task) => !awaitsImage(task) && !awaitsRoom(task));
    const isOutOfReach = ({ slot, nodeId }: Task) => slot === 0n && !swarm.isAvailable(nodeId, 0);
    // A pause does not end a turn whose task has yet to run. Another turn would exceed the parallelism.
    const isCaughtInTurn = (task: Task) =>
      isLive(task) && !isUp(task) && !isOutdated(task, service) && swarm.neighboursOf(task).before.length > 0;
    const holdsNothingUp = (slot: Task[]) => {
      const last = slot.at(-1) as Task;
      if (waiting.some(({ id }) => id === last.id) || last.desiredState === TaskState.REMOVE) return true;
      const hasHadFailure = slot.some((task) => hasFailedSince(swarm, task, service, since));
      const hasRecovered = swarm.outside.keepsRunning(swarm.containers.get(last.id));
      return (isOutOfReach(last) && !isCaughtInTurn(last)) || (hasHadFailure && !hasRecovered);
    };
    const isStalled = waiting.length > 0 && swarm.slotHistoriesOf(service).every(holdsNothingUp);
    return isStalled ? [`${taskName(waiting[0] as Task)} waits, although no slot is on trial`] : [];
  };
  // Longer than any delay.
  swarm.onLasting(12_000, () => swarm.view.all("service").flatMap(stalled), fail);
};

export const aRolloutGetsOneBatch = allOf(batchesAreLimited, batchesFailOrRetry, trialsDoNotStall);

/**
 * The slots that were broken from the beginning of the rollout until it reached them, each with all its tasks. None if
 * the rollout may have inherited a batch. A slot that waits for a lost node holds up no other, so it is left out.
 */
function brokenSlots(swarm: Observer, service: Service): Task[][] {
  const before = serviceBefore(swarm, service);
  const since = rolloutBeganAt(swarm, service);
  if (!before || !hasCertainlyPassed(swarm, before) || !swarm.isPrompt(since)) return [];
  if (since !== swarm.deployedAt(service) || !isCautious(swarm, service)) return [];
  return swarm.slotHistoriesOf(service).filter((slot) => {
    const at = slot.findLastIndex((task) => isOutdated(task, service));
    const [last, newest] = [slot[at], slot.at(-1) as Task];
    if (!last || swarm.timesOf(last).created >= since || !swarm.view.get("task", newest.id)) return false;
    if ([last, newest].some(({ desiredState }) => desiredState === TaskState.REMOVE)) return false;
    if (last.slot === 0n && !meetsConstraints(service.spec?.task, swarm.view.get("node", last.nodeId))) return false;
    const reachedAt = Math.min(swarm.now, ...slot.slice(at + 1).map((task) => swarm.timesOf(task).created));
    // A later task from before the rollout has a tag whose image is unknown, and may have worked.
    if (reachedAt < since || !isInReach(swarm, last, service) || wasCutOff(swarm, last, since)) return false;
    return wasBroken(swarm, slot.slice(0, at + 1), since, reachedAt);
  });
}

const isReached = (slot: Task[], service: Service): boolean => !isOutdated(slot.at(-1) as Task, service);

const brokenSlotsComeFirst: Invariant = (swarm, fail) =>
  onTurn(swarm, (_, replaced, service) => {
    // Turns that have come together begin in any order. A slot that has no room for its update leaves its turn to others.
    if (rolloutOf(swarm, service).turns > 1 || !hasKeptWorking(swarm, replaced, service)) return;
    const hasHadTurn = (slot: Task[]) =>
      isReached(slot, service) ||
      swarm
        .historyOf(service.id)
        .some((task) => swarm.isFailedFetch(task) && swarm.slotOf(task) === swarm.slotOf(slot[0] as Task));
    // If a slot that rule 4 is still restarting went first, a single crash would cost a replica.
    const isRestarting = (task: Task) =>
      isKept(swarm, task) && swarm.timesOf(task).ended >= rolloutBeganAt(swarm, service) - REACTION_MS;
    // A slot whose tasks have yet to start, because an earlier one is still stopping, would gain nothing from its turn.
    const awaitsStop = (slot: Task[]) => {
      const started = slot.findLast((task) => swarm.timesOf(task).running < Infinity);
      return (
        swarm.running.some((container) => swarm.taskOf(container).id === started?.id) && !isWanted(started as Task)
      );
    };
    const last = brokenSlots(swarm, service)
      .find((slot) => !hasHadTurn(slot) && !isRestarting(slot.at(-1) as Task) && !awaitsStop(slot))
      ?.at(-1);
    if (last && last.waitReason === "") fail(`${taskName(replaced)} is updated before the broken ${taskName(last)}`);
  });

/** Their failures count only once no working slot is outdated. */
const brokenSlotsHoldUpNoOther: Invariant = (swarm, fail) => {
  swarm.onService((service, old) => {
    const culprit = culpritOf(swarm, service);
    if (!old || !culprit || old.updateStatus?.state !== UpdateStatus_UpdateState.UPDATING) return;
    const isBroken = brokenSlots(swarm, old).some((slot) => swarm.slotOf(slot[0] as Task) === swarm.slotOf(culprit));
    const [waiting] = isBroken ? waitingTasks(swarm, old) : [];
    if (waiting) fail(`the failure of the broken ${taskName(culprit)} keeps the update from ${taskName(waiting)}`);
  });
};

/** Then the failure action applies. */
const brokenSlotsFailTheUpdate: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    if (!old || !isRollingOut(old) || service.updateStatus?.state !== UpdateStatus_UpdateState.COMPLETED) return;
    const { failureRatio, monitorMs } = rolloutOf(swarm, old);
    const failsEarly = (task: Task) =>
      hasFailed(task) &&
      swarm.timesOf(task).ended <
        Math.min(swarm.timesOf(task).givenUp, swarm.timesOf(task).running + monitorMs - REACTION_MS);
    const failed = brokenSlots(swarm, old).find((slot) => {
      const first = slot.find(
        (task) => !isOutdated(task, old) && swarm.timesOf(task).created >= rolloutBeganAt(swarm, old),
      );
      return (
        first && failsEarly(first) && !slot.some((task) => swarm.outside.keepsRunning(swarm.containers.get(task.id)))
      );
    });
    if (failed && failureRatio === 0)
      fail(`the update completes, although ${taskName(failed.at(-1) as Task)} still fails`);
  });

export const brokenSlotsGoFirst = allOf(brokenSlotsComeFirst, brokenSlotsHoldUpNoOther, brokenSlotsFailTheUpdate);
