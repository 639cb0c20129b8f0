/** Rolling updates act on failures, deliver what was asked for, and can be undone. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState, UpdateStatus_UpdateState } from "#proto/docker/swarmkit/types_pb.js";
import { fullName, isGlobal, prerequisiteOf } from "../scenario/workload.ts";
import { mustStopAtOnce, onReplacement, wasWorking } from "./causes.ts";
import {
  allOf,
  awaitsImage,
  awaitsRoom,
  hasExited,
  hasFailed,
  type Invariant,
  isDown,
  isLive,
  isSameVersion,
  isUp,
  isWanted,
  type Observer,
  REACTION_MS,
  replicasOf,
  stateOf,
  taskName,
} from "./observer.ts";
import {
  awaitsData,
  awaitsItsData,
  culpritOf,
  differsFromSpec,
  isFinal,
  isOutdated,
  isPaused,
  isRollingBack,
  isRollingOut,
  meetsConstraints,
  neverRestarts,
  releaseIn,
  RETURN_MS,
  rolloutOf,
  wasJustWanted,
} from "./specs.ts";
import { isCertainlyOnTrial, isCautious, mayAwaitTrial, workedAt } from "./trials.ts";

const { COMPLETED, ROLLBACK_COMPLETED, ROLLBACK_STARTED } = UpdateStatus_UpdateState;

/** Reports the new tasks that an update has put in the place of working ones, and that it must therefore monitor. */
function trackMonitored(swarm: Observer): (service: Service) => Task[] {
  const ids = new Set<string>();
  onReplacement(swarm, (task, replaced, service) => {
    const isTurn = isRollingOut(service) && isOutdated(replaced, service) && wasWorking(swarm, replaced);
    // The failure of a slot that was broken before counts only later.
    const counts = !isCautious(swarm, service) || workedAt(swarm, replaced, swarm.deployedAt(service) - REACTION_MS);
    if (isTurn && counts && !mustStopAtOnce(swarm, replaced)) ids.add(task.id);
  });
  return (service) =>
    swarm
      .historyOf(service.id)
      .filter(
        (task) =>
          ids.has(task.id) && swarm.timesOf(task).created >= swarm.deployedAt(service) && !swarm.predatesRestore(task),
      );
}

export const updatesEndAfterTheMonitorPeriod: Invariant = (swarm, fail) => {
  const monitoredOf = trackMonitored(swarm);
  swarm.onService((service, old) => {
    if (!old || !isRollingOut(old) || ![COMPLETED, ROLLBACK_COMPLETED].includes(service.updateStatus?.state ?? 0))
      return;
    const early = monitoredOf(service).find(
      (task) => isLive(task) && swarm.isWithin(rolloutOf(swarm, old).monitorMs, swarm.timesOf(task).running),
    );
    if (early) fail(`the update completes within the monitor period of ${taskName(early)}`);
  });
  swarm.onOverdue((service) => {
    const { name } = swarm.intentOf(service);
    const tasks = swarm.view.tasksOfService(service.id);
    const isLeft = (task: Task) => isUp(task) && isOutdated(task, service) && swarm.isAvailable(task.nodeId);
    if (!service.updateStatus && !service.jobStatus && tasks.some(isLeft))
      return [`the update of ${name} does not begin`];
    if (!isRollingOut(service) || tasks.some((task) => isUp(task) && task.status?.ending)) return [];
    const { monitorMs, delayMs } = rolloutOf(swarm, service);
    const events = swarm
      .historyOf(service.id)
      .flatMap((task) => [...Object.values(swarm.timesOf(task)), swarm.containers.get(task.id)?.servingAt ?? 0])
      .filter(Number.isFinite);
    const isQuiet =
      swarm.now >
      Math.max(swarm.cluster.slowUntil, swarm.deployedAt(service), ...events) + Math.max(monitorMs, delayMs);
    const hasHadTurn = (task: Task) =>
      swarm.neighboursOf(task).after.some((one) => isSameVersion(one, service) && isFinal(swarm, one));
    const isDue = (task: Task) =>
      isUp(task) && isOutdated(task, service) && !awaitsItsData(swarm, task, service) && !hasHadTurn(task);
    // A rebuilt image is a new version too, and `isOutdated` cannot compare bare tags.
    const mayBeDue = (task: Task) => isUp(task) && differsFromSpec(task, service) && !hasHadTurn(task);
    if (tasks.some(mayBeDue) && mayAwaitTrial(swarm, service)) return [];
    if (awaitsData(swarm, service) && !tasks.some(isDue)) return [];
    if (tasks.some((task) => awaitsImage(task) || awaitsRoom(task) || (!swarm.isCalm() && task.waitReason !== "")))
      return [];
    // A failover takes precedence over the update for as long as the node may still return.
    const isFailingOver = ({ nodeId }: Task) =>
      nodeId !== "" &&
      isDown(swarm.view.get("node", nodeId)) &&
      swarm.isWithin(RETURN_MS, swarm.nodes.lastBecame(nodeId, isDown));
    if (tasks.some((task) => isDue(task) && isFailingOver(task))) return [];
    return isQuiet && tasks.filter(isWanted).every(isUp) ? [`the update of ${name} does not end`] : [];
  }, fail);
};

/** Whether the operator has resumed a rollback that paused after the task's end, with slots left to replace. */
function isResumedAfter(swarm: Observer, task: Task, service: Service): boolean {
  const pausedAt = swarm.services.lastBecame(service.id, (stored) => stored !== undefined && isPaused(stored));
  if (pausedAt < swarm.timesOf(task).ended || !swarm.didSince(swarm.timesOf(task).ended, "rollback")) return false;
  const resumedAt = swarm.services.lastBecame(service.id, (stored) => stored !== undefined && isRollingBack(stored));
  const isLeft = (other: Task) => differsFromSpec(other, service) && swarm.timesOf(other).givenUp >= resumedAt;
  return pausedAt < resumedAt && swarm.historyOf(service.id).some(isLeft);
}

const failuresHaveTheirAction: Invariant = (swarm, fail) => {
  const monitoredOf = trackMonitored(swarm);
  swarm.onOverdue((service) => {
    const since = swarm.deployedAt(service);
    const start = swarm.services.since(service.id, since).find((one) => isSameVersion(service, one));
    if (!start || !service.updateStatus || isPaused(service)) return [];
    const { monitorMs, onFailure, failureRatio } = rolloutOf(swarm, start);
    const failed = monitoredOf(service).filter((task) => {
      const { created, running, ended, givenUp } = swarm.timesOf(task);
      if (isResumedAfter(swarm, task, service)) return false;
      // An exit with status 0 is the success of a migration.
      const isFailure = swarm.intentOf(task).definition.restart ? hasFailed(task) : hasExited(task);
      if (swarm.isFailedFetch(task)) return swarm.isPrompt(created);
      return isFailure && swarm.isPrompt(created) && ended < Math.min(givenUp, running + monitorMs - REACTION_MS);
    });
    const slots = replicasOf(service) || swarm.view.all("node").length + Number(swarm.didSince(since, "rejoin"));
    const count = new Set(failed.map((task) => swarm.slotOf(task))).size;
    return onFailure !== "continue" && count / slots > failureRatio
      ? [`the update goes on after the failure of ${failed.map(taskName).join(", ")}`]
      : [];
  }, fail);
};

const actionsHaveTheirFailures: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    const message = service.updateStatus?.message ?? "";
    const culprit = culpritOf(swarm, service);
    if (!old || !culprit || swarm.predatesRestore(culprit)) return;
    // The message of a rollback also changes when it begins to wait for something.
    if (old.updateStatus?.state === service.updateStatus?.state && old.updateStatus?.message.includes(culprit.id))
      return;
    if (message === old.updateStatus?.message) return;
    const { monitorMs, onFailure, failureRatio } = rolloutOf(swarm, old);
    const refuse = (why: string) => fail(`"${message}", although ${why}`);
    // A first batch that was stopped or orphaned, and is not restarted, can never pass its trial.
    if (!hasExited(culprit) && !isLive(culprit) && neverRestarts(culprit) && mayAwaitTrial(swarm, old)) return;
    if (!hasExited(culprit)) return refuse("that task has not exited by itself");
    // A replica that keeps its old task, because the new one is not restarted, ends the update as paused.
    const keepsOldTask = swarm.neighboursOf(culprit).before.some((one) => wasJustWanted(swarm, one));
    if (isPaused(service) && isFinal(swarm, culprit) && keepsOldTask) return;
    const expected =
      onFailure === "rollback" && (!old.previousSpec || message.includes("cannot be rolled back"))
        ? "pause"
        : onFailure;
    if (expected !== (isPaused(service) ? "pause" : "rollback")) return refuse(`the failure action is ${onFailure}`);
    const since = swarm.deployedAt(old);
    if (!swarm.isPrompt(since)) return;
    const { running, ended } = swarm.timesOf(culprit);
    // Every exit in the batch is a failure while working slots wait.
    if (ended > running + monitorMs + REACTION_MS && !mayAwaitTrial(swarm, old) && !culprit.status?.ending)
      return refuse("that task outlasted the monitor period");
    const tasks = swarm.historyOf(service.id).filter((task) => !swarm.predatesRestore(task));
    const failed = tasks.filter(
      (task) =>
        hasExited(task) && (swarm.timesOf(task).givenUp >= since || isFinal(swarm, task)) && !isOutdated(task, old),
    );
    const outdated = tasks.filter((task) => {
      const times = swarm.timesOf(task);
      return (
        isOutdated(task, old) &&
        times.running < since &&
        times.ended > since + REACTION_MS &&
        times.givenUp > since &&
        task.desiredState < TaskState.REMOVE &&
        swarm.isAvailable(task.nodeId, swarm.now - since) &&
        !task.move &&
        meetsConstraints(old.spec?.task, swarm.view.get("node", task.nodeId))
      );
    });
    const slots = new Set(outdated.map((task) => swarm.slotOf(task))).size;
    if (failed.length / slots <= failureRatio) refuse(`only ${failed.length} of ${slots} tasks have failed`);
  });

export const failureActionHolds = allOf(failuresHaveTheirAction, actionsHaveTheirFailures);

const completedUpdatesRunTheRequestedImage: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    const state = service.updateStatus?.state;
    if ((state !== COMPLETED && state !== ROLLBACK_COMPLETED) || old?.updateStatus?.state === state) return;
    const { definition, acceptsImage } = swarm.intentOf(service);
    for (const task of swarm.view.tasksOfService(service.id).filter(isUp)) {
      const container = swarm.containers.get(task.id);
      // As on Docker, an update skips a global service's task on a paused node.
      if (!container || (isGlobal(definition) && !swarm.isAvailable(task.nodeId))) continue;
      const [release] = container.request.config.Env;
      if (release === releaseIn(service.spec?.task) && acceptsImage(container.image)) continue;
      fail(`the update has completed, but ${taskName(task)} runs build ${container.image.build} with ${release}`);
    }
    for (const task of swarm.view.tasksOfService(service.id)) {
      if (isGlobal(definition) || !isWanted(task) || stateOf(task) >= TaskState.RUNNING) continue;
      if (isOutdated(task, service))
        fail(`the update has completed, but the outdated ${taskName(task)} is yet to start`);
    }
  });

const rollbacksSkipHeldVersions: Invariant = (swarm, fail) => {
  const held = new Set<string>();
  swarm.onService((service, old) => {
    const release = releaseIn(service.spec?.task);
    const version = `${release} of ${service.id}`;
    if (service.updateStatus?.message.includes("skein.after")) held.add(version);
    if (service.updateStatus?.state !== ROLLBACK_STARTED || old?.updateStatus?.state === ROLLBACK_STARTED) return;
    const wasRolledOut = swarm.historyOf(service.id).some((task) => releaseIn(task.spec) === release);
    if (held.has(version) && !wasRolledOut)
      fail(`${service.spec?.annotations?.name} is rolled back to ${release}, which was held back`);
  });
};

/** Whether no reading of the table in `docs/reference/releases.md` makes the prerequisite ready. */
function isUnready(swarm: Observer, other: Service): boolean {
  const tasks = swarm.historyOf(other.id);
  const recent = swarm.services.since(other.id, swarm.decidedSince);
  if (!recent.every((one) => isSameVersion(other, one)) || tasks.some((task) => swarm.predatesRestore(task)))
    return false;
  const completed = tasks.filter((task) => stateOf(task) === TaskState.COMPLETE);
  if (other.jobStatus) return completed.filter((task) => isSameVersion(task, other)).length < replicasOf(other);
  if (completed.length > 0 || replicasOf(other) === 0) return false;
  const mayRun = (task: Task) => swarm.timesOf(task).running <= swarm.now && wasJustWanted(swarm, task);
  const isStarting = (slot: Task[]) =>
    !slot.some((task) => mayRun(task) || swarm.wasJustRefused(task)) &&
    slot.some((task) => isLive(task) && (swarm.containers.get(task.id)?.startedAt ?? Infinity) < swarm.decidedSince);
  // A paused update is no obstacle once it has passed its trial and runs everywhere.
  const isLeftBehind = (task: Task) => isUp(task) && isOutdated(task, other) && swarm.isAvailable(task.nodeId);
  const isStuck = isCertainlyOnTrial(swarm, other) || swarm.view.tasksOfService(other.id).some(isLeftBehind);
  return (
    recent.every((one) => one && (isRollingOut(one) || (isPaused(one) && isStuck))) ||
    !tasks.some(mayRun) ||
    swarm.slotsOf(other).some(isStarting)
  );
}

const versionsWaitForPrerequisites: Invariant = (swarm, fail) => {
  const check = (service: Service) => {
    const { name, definition } = swarm.intentOf(service);
    const wanted = prerequisiteOf(name, definition);
    const other = wanted && swarm.view.byName("service", fullName(wanted));
    if (other && isUnready(swarm, other)) fail(`${name} goes ahead, although ${wanted} is not ready`);
  };
  swarm.onService((service, old) => old?.startHold && service.startHold === "" && check(service));
  swarm.onAssignment((task) => {
    if (swarm.serviceOf(task) && swarm.recentServices(task.serviceId).every(({ startHold }) => startHold !== ""))
      fail(`${taskName(task)} is assigned while its service waits`);
  });
  onReplacement(swarm, (_, replaced, service) => {
    if (!isOutdated(replaced, service) || service.startHold !== "") return;
    const states = swarm.services.since(service.id, swarm.deployedAt(service));
    if (states.some((one) => one && isSameVersion(one, service) && (isRollingBack(one) || isPaused(one)))) return;
    check(service);
  });
};

export const versionsAreInOrder = allOf(
  completedUpdatesRunTheRequestedImage,
  rollbacksSkipHeldVersions,
  versionsWaitForPrerequisites,
);

/** The operator never removes one, and no scenario lasts 30 days. */
export const secretsAreKept: Invariant = (swarm, fail) =>
  void swarm.cluster.changes.on(({ kind, action, object }) => {
    if (kind === "secret" && action === "remove")
      fail(`the only copy of secret ${object.spec?.annotations?.name} is deleted`);
  });
