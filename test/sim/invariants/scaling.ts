/** A service has the slots that its spec asks for. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isGlobal, isJob } from "../scenario/workload.ts";
import {
  allOf,
  hasExited,
  type Invariant,
  isActive,
  isLive,
  isPlaced,
  isSameVersion,
  isUp,
  isWanted,
  replicasOf,
  stateOf,
  taskName,
} from "./observer.ts";
import { differsFromSpec, isFinal, isPaused, meetsConstraints } from "./specs.ts";
import { hasCertainlyPassed, wasBroken, workedAt } from "./trials.ts";

/** The slots at any moment. `convergence.ts` checks at the end of a run that each runs, or has a true reason not to. */
export const slotsAreFilled: Invariant = (swarm, fail) =>
  swarm.onOverdue((service) => {
    const { name, definition } = swarm.intentOf(service);
    if (isJob(definition)) return [];
    const slots = swarm.slotsOf(service);
    const unreplaced = slots.flat().find((task) => task.desiredState === TaskState.RUNNING && !isLive(task));
    if (unreplaced) return [`${taskName(unreplaced)} has ended, and nothing is done about it`];
    // A pause cancels a start-first successor, which leaves the slot to its predecessor.
    const isFinished = (slot: Task[]) => {
      const last = slot.at(-1) as Task;
      if (isFinal(swarm, last)) return true;
      const overlapping = slot.filter((task) => swarm.timesOf(task).ended >= swarm.timesOf(last).created);
      // A predecessor that has outlasted its successor gets no fresh attempts from a return to its spec.
      const isSurvivor = (task: Task) => swarm.timesOf(task).givenUp > swarm.timesOf(last).givenUp;
      if (last.startFirst && overlapping.some((task) => isSurvivor(task) && isFinal(swarm, task))) return true;
      const hasEnded = overlapping.some((task) => differsFromSpec(task, service) && isFinal(swarm, task));
      return isPaused(service) && last.startFirst && hasEnded;
    };
    const filled = slots.filter((slot) => slot.some(isWanted) || isFinished(slot));
    if (isGlobal(definition)) {
      const due = swarm.view.all("node").filter((node) => isActive(node) && meetsConstraints(service.spec?.task, node));
      const empty = due.filter(({ id }) => !filled.some(([task]) => task?.nodeId === id));
      return empty.map(({ id }) => `${name} has no task on ${id}`);
    }
    const isRight =
      filled.length >= replicasOf(service) && slots.filter((slot) => slot.some(isWanted)).length <= replicasOf(service);
    return isRight ? [] : [`${name} has ${filled.length} of ${replicasOf(service)} slots`];
  }, fail);

/** Pins aside, no working replica is removed while a broken one stays. */
const workingSlotsAreKept: Invariant = (swarm, fail) =>
  swarm.onStop(TaskState.REMOVE, (task, service) => {
    const { mode, stay } = swarm.intentOf(service).definition;
    if (mode || stay || !workedAt(swarm, task, swarm.decidedSince) || !swarm.isAvailable(task.nodeId)) return;
    const broken = swarm.slotHistoriesOf(service).find((slot) => {
      const last = slot.at(-1) as Task;
      const isKept = last.desiredState < TaskState.REMOVE && swarm.view.get("task", last.id) !== undefined;
      const isNew = slot.every(
        (other) => swarm.timesOf(other).created >= swarm.decidedSince || other.desiredState === TaskState.REMOVE,
      );
      return isKept && !isNew && last.slot !== task.slot && wasBroken(swarm, slot, swarm.decidedSince);
    });
    if (broken) fail(`scaling down removes ${taskName(task)}, and keeps the broken ${taskName(broken.at(-1) as Task)}`);
  });

const removalsFollowTheOrder: Invariant = (swarm, fail) =>
  swarm.onStop(TaskState.REMOVE, (task, service) => {
    if (!swarm.isPrompt()) return;
    const { mode, stay } = swarm.intentOf(service).definition;
    const kept = swarm
      .slotsOf(service)
      .map((slot) => slot.filter(isWanted))
      .filter((slot) => slot.length > 0);
    const isChanging = (one: Task) =>
      Object.values(swarm.timesOf(one)).some((at) => at >= swarm.decidedSince && at < swarm.now);
    if (mode || swarm.historyOf(service.id).some(isChanging) || kept.flat().some(({ slot }) => slot === task.slot))
      return;
    const refuse = (why: string) => fail(`scaling down removes ${taskName(task)}, although ${why}`);
    if (stay) return kept.flat().some(({ slot }) => slot > task.slot) && refuse("a higher slot remains");
    const beginsOrHandsOver = (other: Task) =>
      swarm.timesOf(other).created === swarm.now ||
      swarm.neighboursOf(other).before.some((earlier) => swarm.timesOf(earlier).givenUp === swarm.now);
    const isReplacing = kept.some((slot) => slot.length > 1 || slot.some(beginsOrHandsOver));
    if (isReplacing || !swarm.isAvailable(task.nodeId) || stateOf(task) !== TaskState.RUNNING) return;
    if (!kept.flat().every(isUp) || swarm.neighboursOf(task).before.some(hasExited)) return;
    // The batch of a failed release goes before the slots that have survived it.
    if (isPaused(service) && !hasCertainlyPassed(swarm, service)) return;
    const countOn = (id: string) => kept.flat().filter(({ nodeId }) => nodeId === id).length;
    const worse = kept
      .flat()
      .find(({ nodeId, slot }) => (countOn(nodeId) - countOn(task.nodeId) - 1 || slot - task.slot) > 0);
    if (worse) refuse(`${taskName(worse)} is on a fuller node, or has a higher number`);
  });

export const scalingDownKeepsTheBestSlots = allOf(workingSlotsAreKept, removalsFollowTheOrder);

export const jobsKeepToTheirCounts: Invariant = (swarm, fail) => {
  const limitsOf = (service: Service) => {
    const { mode, replicas = 1, maxConcurrent = replicas } = swarm.intentOf(service).definition;
    if (mode !== "job") return undefined;
    const tasks = swarm.slotsOf(service).flat();
    const completed = tasks.filter((task) => isWanted(task) && stateOf(task) === TaskState.COMPLETE).length;
    return { live: tasks.filter(isLive).length, due: Math.min(maxConcurrent, replicas - completed) };
  };
  swarm.onNewTask((task, service) => {
    const { live = 0, due = 0 } = limitsOf(service) ?? {};
    if (live > due) fail(`with ${taskName(task)}, the job has ${live} tasks instead of ${due}`);
  });
  swarm.onOverdue((service) => {
    const { live = 0, due = 0 } = limitsOf(service) ?? {};
    const mayDelay = (task: Task) => !isWanted(task) && (isPlaced(task) || isSameVersion(task, service));
    return live < due && !swarm.view.tasksOfService(service.id).some(mayDelay)
      ? [`job ${swarm.intentOf(service).name} has ${live} tasks instead of ${due}`]
      : [];
  }, fail);
};

export const historyIsKeptAndBounded: Invariant = (swarm, fail) => {
  const limit = () => Number(swarm.view.all("cluster")[0]?.spec?.orchestration?.taskHistoryRetentionLimit);
  swarm.cluster.changes.on(({ kind, action, object: task }) => {
    if (kind !== "task" || action !== "remove" || !swarm.serviceOf(task)) return;
    if (isPlaced(task)) fail(`${taskName(task)} is deleted before it has stopped`);
    if (task.desiredState === TaskState.REMOVE || stateOf(task) === TaskState.ORPHANED) return;
    const { before, after } = swarm.neighboursOf(task);
    const failedFetches = swarm
      .historyOf(task.serviceId)
      .filter((one) => one.id !== task.id && swarm.isFailedFetch(one) && swarm.slotOf(one) === swarm.slotOf(task));
    const kept = failedFetches.length + after.length + before.filter(({ id }) => swarm.view.get("task", id)).length;
    if (kept < limit() - 1 && swarm.isPrompt()) fail(`${taskName(task)} is deleted from a short history`);
  });
  // As in Docker, a slot keeps a task for each restart attempt, and its last one under any limit.
  const mostKept = ([task]: Task[]) =>
    Math.max(
      limit(),
      Number(swarm.view.get("service", task?.serviceId ?? "")?.spec?.task?.restart?.maxAttempts ?? 0) + 1,
    );
  const find = () => {
    const past = swarm.view.all("task").filter((task) => !isPlaced(task) && !isWanted(task));
    // As in Docker, slot 0 has a history on each node.
    const slots = [...Map.groupBy(past, (task) => `${task.serviceId} ${task.slot || task.nodeId}`).values()];
    return [
      ...past.filter((task) => task.desiredState === TaskState.REMOVE),
      ...slots.flatMap((slot) => (slot.length > mostKept(slot) ? slot : [])),
    ].map((task) => `${taskName(task)} is not deleted`);
  };
  swarm.onLasting(5_000, find, fail);
};
