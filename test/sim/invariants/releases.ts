/** A version proves itself before the working one is given up. */
import { isDeepStrictEqual } from "node:util";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isOnDrainedNode, isRebalanced, mustStopAtOnce, onReplacement, wasWorking } from "./causes.ts";
import {
  allOf,
  hasExited,
  type Invariant,
  isDown,
  isLive,
  isSameVersion,
  isUp,
  isWanted,
  type Observer,
  replicasOf,
  stateOf,
  taskName,
} from "./observer.ts";
import {
  hasProvenItsVersion,
  isCautious,
  isCertainlyUnproven,
  isSameRelease,
  mayAwaitProof,
  proofMs,
  wasCutOff,
} from "./proofs.ts";
import {
  awaitsItsData,
  containerSpecOf,
  isOutdated,
  isPaused,
  isRollingBack,
  isRollingOut,
  isStateful,
  mountSourceOf,
  releaseIn,
  rolloutOf,
} from "./specs.ts";

const OVERLAP_MS = 5_000;

/** Reports each turn of an update or a rollback in which a working task gets a replacement. */
function onTurn(swarm: Observer, listener: (task: Task, replaced: Task, service: Service) => void): void {
  onReplacement(swarm, (task, replaced, service) => {
    if (!isRollingOut(service) || !isOutdated(replaced, service) || swarm.isFailedFetch(task)) return;
    if (wasWorking(swarm, replaced) && !mustStopAtOnce(swarm, replaced)) listener(task, replaced, service);
  });
}

const batchesAreLimited: Invariant = (swarm, fail) => {
  const trials: Task[] = [];
  onTurn(swarm, (task, replaced, service) => {
    const isStillTaken = (trial: Task) => {
      if (trial.serviceId !== service.id || swarm.slotOf(trial) === swarm.slotOf(task)) return false;
      const since = [trial, ...swarm.neighboursOf(trial).after].map(({ id }) => swarm.tasks.get(id) as Task);
      const last = since.at(-1) as Task;
      if (!isWanted(last) || wasCutOff(swarm, last) || since.some((later) => later.desiredState === TaskState.REMOVE))
        return false;
      if (last.nodeId !== "" && !swarm.isAvailable(last.nodeId)) return false;
      if (awaitsItsData(swarm, last, service)) return false;
      return since.every((later) => isCertainlyUnproven(swarm, service, later.spec));
    };
    const { turns, failureRatio } = rolloutOf(swarm, service);
    const taken = new Set(trials.filter(isStillTaken).map((trial) => swarm.slotOf(trial)));
    const isRetry = swarm.neighboursOf(replaced).after.some((other) => other.id !== task.id);
    trials.push(task);
    if (isRetry || !isCautious(swarm, service) || !isCertainlyUnproven(swarm, service)) return;
    const slots = new Set(swarm.historyOf(service.id).map((other) => swarm.slotOf(other)));
    if (taken.size >= turns + Math.floor(failureRatio * slots.size) && hasProvenItsVersion(swarm, service, replaced)) {
      fail(`an unproven version replaces ${taskName(replaced)}, although releases have taken ${[...taken].join(", ")}`);
    }
  });
};

const predecessorsOverlap: Invariant = (swarm, fail) =>
  swarm.onTask((task, old) => {
    const service = swarm.view.get("service", task.serviceId);
    if (!service || !old || !isUp(old) || task.desiredState !== TaskState.SHUTDOWN || !isOutdated(task, service))
      return;
    const successor = swarm.neighboursOf(task).after.find((other) => isUp(other) && isSameVersion(other, service));
    if (!successor || isStateful(task) || isStateful(successor) || !wasWorking(swarm, task)) return;
    if (task.move || successor.failoverOf || !swarm.isAvailable(task.nodeId) || mustStopAtOnce(swarm, task)) return;
    if (!isCautious(swarm, service) || !isCertainlyUnproven(swarm, service)) return;
    if (swarm.isWithin(Math.min(OVERLAP_MS, proofMs(swarm, service)), swarm.timesOf(successor).running)) {
      fail(`${taskName(task)} stops as soon as its unproven successor runs`);
    }
  });

export const anUnprovenVersionGetsOneBatch = allOf(batchesAreLimited, predecessorsOverlap);

export const theRollbackTargetStaysProven: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    const target = service.previousSpec?.task;
    if (service.jobStatus || !old?.previousSpec || !target || isSameRelease(target, old.previousSpec.task)) return;
    const wasProven = swarm
      .historyOf(service.id)
      .some(
        (task) =>
          task.specVersion?.index === old.previousSpecVersion?.index &&
          !task.keptVersion &&
          hasProvenItsVersion(swarm, old, task),
      );
    if (wasProven && isCertainlyUnproven(swarm, service, target)) {
      fail(`the unproven ${releaseIn(target)} replaces a proven rollback target`);
    }
  });

const hasStarted = (swarm: Observer, { id }: Task, before = Number.POSITIVE_INFINITY): boolean =>
  (swarm.containers.get(id)?.startedAt ?? Number.POSITIVE_INFINITY) < before;

const provenVersionsContinue: Invariant = (swarm, fail) =>
  onReplacement(swarm, (task, replaced, service) => {
    if (!isOutdated(replaced, service) || !isCautious(swarm, service) || swarm.isFailedFetch(task)) return;
    const isRestart = hasExited(replaced) && swarm.timesOf(replaced).ended < swarm.now && !replaced.spec?.restart;
    const isOutsideTurn =
      swarm.recentServices(service.id).every(isPaused) ||
      (isRestart &&
        swarm.isPrompt() &&
        swarm.recentServices(service.id).every((recent) => isSameVersion(recent, service)));
    if (!isOutsideTurn || !isCertainlyUnproven(swarm, service) || !hasProvenItsVersion(swarm, service, replaced))
      return;
    const isReached = swarm
      .historyOf(service.id)
      .filter((other) => other.id !== task.id && other.id !== replaced.id && swarm.containers.has(other.id))
      .filter((other) => !isSameVersion(other, replaced))
      .some((other) =>
        swarm.slotOf(other) === swarm.slotOf(task)
          ? swarm.timesOf(other).created > swarm.timesOf(replaced).created
          : isStateful(other),
      );
    const hasItsNetworks = (replaced.spec?.networks.length ?? 0) <= (task.spec?.networks.length ?? 0);
    const { image = "", imagePin, registryImage } = containerSpecOf(replaced.spec) ?? {};
    const hasKnownImage = image.includes("@") || imagePin || registryImage?.digest;
    if (!isReached && hasItsNetworks && hasKnownImage)
      fail(`${taskName(replaced)} loses its proven version to ${taskName(task)}`);
  });

/** `skein.after` and pins keep earlier versions by their own rules. */
const slotsNeverGoBack: Invariant = (swarm, fail) =>
  swarm.onContainer("start", (_, task) => {
    const { created } = swarm.timesOf(task);
    const services = swarm.services.since(task.serviceId, created - OVERLAP_MS);
    const service = services.at(-1);
    if (!service || !isOutdated(task, service) || !services.every((recent) => isSameVersion(service, recent))) return;
    const { after, stay } = swarm.intentOf(service).definition;
    if (after || stay || !swarm.isPrompt(created - OVERLAP_MS) || swarm.didSince(0, "restore", "unpin")) return;
    if (!isCautious(swarm, service)) return fail(`${taskName(task)} keeps its version in a rollback or under continue`);
    const sharesData = (other: Task) =>
      isStateful(other) && other.nodeId === task.nodeId && mountSourceOf(other) === mountSourceOf(task);
    const newer = swarm
      .historyOf(service.id)
      .filter((other) => isSameVersion(other, service) && hasStarted(swarm, other, created))
      .filter((other) => Math.min(swarm.timesOf(other).running, swarm.timesOf(other).ended) < created - 1_000)
      .find((other) => swarm.slotOf(other) === swarm.slotOf(task) || sharesData(other));
    if (newer) fail(`${taskName(task)} returns to an earlier version after ${taskName(newer)} has started`);
  });

export const unreachedSlotsKeepTheirVersion = allOf(provenVersionsContinue, slotsNeverGoBack);

export const lostNodesBlockNoUpdate: Invariant = (swarm, fail) =>
  swarm.onOverdue((service) => {
    if (!isRollingOut(service) || mayAwaitProof(swarm, service)) return [];
    const tasks = swarm.historyOf(service.id);
    if (tasks.some((task) => isStateful(task) || swarm.predatesRestore(task))) return [];
    const isOnLostNode = (task: Task) => task.nodeId !== "" && isDown(swarm.view.get("node", task.nodeId));
    const isStuck = (slot: Task[]) => {
      const last = slot.at(-1) as Task;
      // A slot whose task is stopping on a responding node has an ordinary turn.
      const running = slot.filter((task) => stateOf(task) === TaskState.RUNNING);
      return (
        isOnLostNode(last) ||
        (last.desiredState === TaskState.READY && running.length > 0 && running.every(isOnLostNode))
      );
    };
    const slots = swarm.slotsOf(service);
    const others = slots.filter((slot) => !isStuck(slot));
    const changedAt = swarm.services.lastBecame(service.id, (stored) => isSameVersion(service, stored));
    const isIdle = (slot: Task[]) => {
      const last = slot.at(-1) as Task;
      const idleAt =
        Math.max(swarm.timesOf(last).running, swarm.cluster.slowUntil, changedAt) + rolloutOf(swarm, service).delayMs;
      return isUp(last) && last.waitReason === "" && idleAt < swarm.now && slot.filter(isWanted).length === 1;
    };
    const due = others.flat().find((task) => isUp(task) && isOutdated(task, service) && swarm.isAvailable(task.nodeId));
    return due && others.length < slots.length && others.every(isIdle)
      ? [`${taskName(due)} waits for a lost node`]
      : [];
  }, fail);

export const thePauseHolds: Invariant = (swarm, fail) => {
  swarm.onService((service, old) => {
    if (old && isPaused(old) && !isPaused(service) && isSameVersion(service, old) && !isRollingBack(service)) {
      fail(`the paused update of ${service.spec?.annotations?.name} resumes by itself`);
    }
    if (!old || !isPaused(old) || service.updateStatus || [0, replicasOf(old)].includes(replicasOf(service))) return;
    const isScaled = isDeepStrictEqual({ ...old.spec, mode: undefined }, { ...service.spec, mode: undefined });
    const survivor = swarm.view.tasksOfService(service.id).find((task) => isUp(task) && isOutdated(task, service));
    if (isScaled && survivor && isCautious(swarm, old) && isCertainlyUnproven(swarm, old)) {
      fail(`scaling resumes a failed release, which ${taskName(survivor)} has survived`);
    }
  });
  onReplacement(swarm, (_, replaced, service) => {
    if (!swarm.recentServices(service.id).every(isPaused) || !wasWorking(swarm, replaced)) return;
    if (mustStopAtOnce(swarm, replaced) || isOnDrainedNode(swarm, replaced) || isRebalanced(replaced)) return;
    fail(`${taskName(replaced)} is replaced while the update is paused`);
  });
};

/** The invariants of the budget and the failure action cover the other settings. */
export const rollbacksFollowTheirConfig: Invariant = (swarm, fail) => {
  const turns = new Map<string, Task[]>();
  swarm.onService(
    (service, old) => (old && isRollingBack(old) && isSameVersion(service, old)) || turns.delete(service.id),
  );
  onTurn(swarm, (task, replaced, service) => {
    if (!isRollingBack(service) || swarm.neighboursOf(replaced).after.length > 1) return;
    const config = rolloutOf(swarm, service, true);
    if (!isStateful(replaced) && isWanted(replaced) !== config.startFirst) {
      fail(`the rollback of ${taskName(replaced)} does not have the order of rollback_config`);
    }
    const starting = [...(turns.get(service.id) ?? []), task]
      .flatMap(({ id }) => swarm.view.get("task", id) ?? [])
      .filter((other) => isLive(other) && !isUp(other) && !wasCutOff(swarm, other, swarm.timesOf(other).created));
    turns.set(service.id, starting);
    if (starting.length > config.turns)
      fail(`the rollback starts ${starting.length} tasks; its parallelism is ${config.turns}`);
  });
};
