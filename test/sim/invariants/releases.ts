/** What holds up an update or a rollback, and what does not. `rules/` has the five rules of a rollout. */
import { isDeepStrictEqual } from "node:util";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { onTurn } from "./causes.ts";
import {
  hasExited,
  type Invariant,
  isDown,
  isLive,
  isSameVersion,
  isUp,
  isWanted,
  replicasOf,
  stateOf,
  taskName,
} from "./observer.ts";
import { isOutdated, isPaused, isRollingBack, isRollingOut, isStateful, rolloutOf } from "./specs.ts";
import { isCautious, isCertainlyOnTrial, mayAwaitTrial, wasCutOff } from "./trials.ts";

export const lostNodesBlockNoUpdate: Invariant = (swarm, fail) =>
  swarm.onOverdue((service) => {
    if (!isRollingOut(service) || mayAwaitTrial(swarm, service)) return [];
    const tasks = swarm.historyOf(service.id);
    if (tasks.some((task) => isStateful(task) || swarm.predatesRestore(task))) return [];
    const isOnLostNode = (task: Task) => task.nodeId !== "" && isDown(swarm.view.get("node", task.nodeId));
    const isStuck = (slot: Task[]) => {
      const last = slot.at(-1) as Task;
      // A slot whose task is stopping on a responding node has an ordinary turn.
      const running = slot.filter((task) => stateOf(task) === TaskState.RUNNING);
      // Once a later task has started and exited, the slot waits for its restart, and no longer for that node.
      const hasGoneOn = slot.slice(slot.indexOf(running.at(-1) as Task) + 1).some(hasExited);
      return (
        isOnLostNode(last) ||
        (last.desiredState === TaskState.READY && running.length > 0 && running.every(isOnLostNode) && !hasGoneOn)
      );
    };
    const slots = swarm.slotsOf(service);
    const others = slots.filter((slot) => !isStuck(slot));
    const changedAt = swarm.deployedAt(service);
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

/** `everyStopHasACause` keeps a paused update from replacing a working task. */
export const thePauseHolds: Invariant = (swarm, fail) =>
  swarm.onService((service, old) => {
    if (old && isPaused(old) && !isPaused(service) && isSameVersion(service, old) && !isRollingBack(service)) {
      fail(`the paused update of ${service.spec?.annotations?.name} resumes by itself`);
    }
    if (!old || !isPaused(old) || service.updateStatus || [0, replicasOf(old)].includes(replicasOf(service))) return;
    const isScaled = isDeepStrictEqual({ ...old.spec, mode: undefined }, { ...service.spec, mode: undefined });
    const survivor = swarm.view.tasksOfService(service.id).find((task) => isUp(task) && isOutdated(task, service));
    if (isScaled && survivor && isCautious(swarm, old) && isCertainlyOnTrial(swarm, old)) {
      fail(`scaling resumes a failed release, which ${taskName(survivor)} has survived`);
    }
  });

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
