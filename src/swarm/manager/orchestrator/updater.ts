/**
 * Rolling updates and rollbacks of one service. A state machine stepped by the orchestrator: what it remembers is only
 * which slots are in hand and which of its tasks are still being watched; all else is in the store, so a manager that
 * starts again goes on where the last one stopped.
 */
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  TaskState,
  type UpdateConfig,
  UpdateConfig_FailureAction,
  UpdateConfig_UpdateOrder,
  UpdateStatus_UpdateState,
  UpdateStatusSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { maxOf } from "../../../base/collections/list.ts";
import { durationMs, timestampMs, UPDATE_MONITOR_MS } from "../defaults.ts";
import { isGlobal, isInvalid, isLost, isOver, isDesiredRunning, slotOf, stateOf } from "../tasks.ts";
import type { Actions } from "./actions.ts";
import { isFilled, isPermanentlyStopped, slotsOf, stateSince, type OrchestratorInputs } from "./plan.ts";
import { hasExitedByItself } from "./restarts.ts";
import { createdAt, isDirty, newTask } from "./task.ts";

const { UPDATING, PAUSED, COMPLETED, ROLLBACK_STARTED, ROLLBACK_PAUSED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;

interface Worker {
  /** The slot in hand and the task that shall fill it. */
  job: { slot: string; taskId: string } | undefined;
  /** Not before this time the next slot. */
  nextAt: number;
}

/** What is remembered of one update. */
export interface UpdateRun {
  /** The version that is being rolled out. */
  readonly version: bigint;
  readonly rollback: boolean;
  readonly workers: Worker[];
  /** Slots that had to be updated when the run began. */
  readonly total: number;
  /** Tasks of this update, and when each was seen running (0 = not yet). */
  readonly watched: Map<string, number>;
  readonly failed: Set<string>;
}

function statusChange(actions: Actions, state: UpdateStatus_UpdateState, message: string, wall: number): void {
  actions.service = (service) => {
    const done = state === COMPLETED || state === ROLLBACK_COMPLETED;
    const time = timestampFromMs(wall);
    const status = create(UpdateStatusSchema, { state, message, startedAt: service.updateStatus?.startedAt ?? time });
    if (done) status.completedAt = time;
    return { ...service, updateStatus: status };
  };
}

/** The service as it was before its last update. */
export function rolledBack(service: Service, message: string, now: number): Service {
  const updateStatus = create(UpdateStatusSchema, {
    state: ROLLBACK_STARTED,
    message,
    startedAt: timestampFromMs(now),
  });
  return {
    ...service,
    spec: service.previousSpec,
    specVersion: service.previousSpecVersion,
    previousSpec: undefined,
    previousSpecVersion: undefined,
    updateStatus,
  };
}

/** One step. `run` is what the last step returned; undefined = nothing in hand. */
export function stepUpdate(
  service: Service,
  tasks: readonly Task[],
  world: OrchestratorInputs,
  run: UpdateRun | undefined,
  actions: Actions,
): UpdateRun | undefined {
  const state = service.updateStatus?.state;
  if (state === PAUSED || state === ROLLBACK_PAUSED) {
    settleSlots(service, tasks, world, actions);
    return undefined;
  }
  const rollback = state === ROLLBACK_STARTED;
  const version = service.specVersion?.index ?? 0n;
  const config = rollback ? service.spec?.rollback : service.spec?.update;
  const dirty = slotsToUpdate(service, tasks, world);
  const current = run && run.version === version && run.rollback === rollback ? run : undefined;
  if (current) return work(service, tasks, dirty, config, world, current, actions);
  const isUnderWay = state === UPDATING || rollback;
  if (!isUnderWay) {
    if (dirty.length === 0) return undefined;
    statusChange(actions, UPDATING, "update in progress", world.wall);
  }
  const begun = isUnderWay ? begunTasks(service, tasks, actions) : [];
  const total = new Set([...dirty.map(([slot]) => slot), ...begun.map(slotOf)]).size;
  const parallelism = Number(config ? config.parallelism : 1n) || total;
  const workers = Array.from({ length: Math.min(parallelism, total) }, () => ({ job: undefined, nextAt: 0 }));
  const fresh = { version, rollback, workers, total, watched: new Map(), failed: new Set<string>() };
  resume(fresh, begun, config, world);
  return work(service, tasks, dirty, config, world, fresh, actions);
}

/** What another leader has made for this update, a task for each slot. What it saw failing is the restart policy's business. */
function begunTasks(service: Service, tasks: readonly Task[], actions: Actions): Task[] {
  const startedAt = timestampMs(service.updateStatus?.startedAt);
  const wasWanted = (task: Task) => isDesiredRunning(task) || actions.desired.has(task.id);
  return [...slotsOf(tasks).values()].flatMap((slot) => {
    const own = slot.filter((task) => isOfVersion(service, task) && createdAt(task) >= startedAt);
    if (own.some((task) => hasExitedByItself(task) && !wasWanted(task))) return [];
    // A further replica that finds no node holds up no update.
    return own.findLast((task) => wasWanted(task) && (slot.length > 1 || stateOf(task) >= TaskState.ASSIGNED)) ?? [];
  });
}

/** Watches these tasks on. Workers wait for those that do not run yet, then for the delay after those that ran last. */
function resume(
  run: UpdateRun,
  begun: readonly Task[],
  config: UpdateConfig | undefined,
  world: OrchestratorInputs,
): void {
  const busy: Worker[] = [];
  const resting: Worker[] = [];
  for (const task of begun) {
    const since = stateOf(task) === TaskState.RUNNING ? stateSince(task, world) : 0;
    run.watched.set(task.id, since);
    if (since === 0) busy.push({ job: { slot: slotOf(task), taskId: task.id }, nextAt: 0 });
    else resting.push({ job: undefined, nextAt: since + durationMs(config?.delay, 0) });
  }
  const former = [...busy, ...resting.sort((a, b) => b.nextAt - a.nextAt)];
  for (const [at, worker] of former.slice(0, run.workers.length).entries()) run.workers[at] = worker;
}

const isOfVersion = (service: Service, task: Task): boolean => task.specVersion?.index === service.specVersion?.index;

/**
 * The slots that are to do what the service says, with the tasks that do it. That is also one whose task ended for good
 * (its job is done, its attempts are used up): the next version begins there anew. Nothing is done on a paused or lost node,
 * where no other task could follow.
 */
function slotsToKeep(service: Service, tasks: readonly Task[], world: OrchestratorInputs): [string, Task[]][] {
  const global = isGlobal(service);
  return [...slotsOf(tasks)].flatMap(([key, slot]): [string, Task[]][] => {
    const node = global ? world.node(key) : undefined;
    if (node && (isLost(node) || node.spec?.availability === NodeSpec_Availability.PAUSE)) return [];
    const wanted = slot.filter(isDesiredRunning);
    const last = slot.at(-1);
    // Start-first, and the new one ended for good: the old one serves on until there is another version.
    if (wanted.length === 1 && last && isOfVersion(service, last) && isPermanentlyStopped(service, last, world))
      return [];
    if (wanted.length > 0) return [[key, wanted]];
    if (!last || (global && isInvalid(node)) || !isFilled(service, slot, world)) return [];
    return [[key, [last]]];
  });
}

/** Those whose tasks are not what the service asks for now. */
export function slotsToUpdate(service: Service, tasks: readonly Task[], world: OrchestratorInputs): [string, Task[]][] {
  return slotsToKeep(service, tasks, world).filter(
    ([, slot]) => slot.length > 1 || slot.some((task) => isDirty(service, task, world.node(task.nodeId))),
  );
}

/**
 * While an update stands still each place has one task: the new one where it runs already, else the old one, which serves
 * on. Without this, what a start-first update was trying would be tried beside it for ever.
 */
function settleSlots(service: Service, tasks: readonly Task[], world: OrchestratorInputs, actions: Actions): void {
  for (const slot of slotsOf([...tasks, ...actions.created]).values()) {
    const wanted = slot.filter(isDesiredRunning);
    const running = wanted.filter((task) => stateOf(task) === TaskState.RUNNING);
    const keep = running.findLast((task) => !isDirty(service, task, world.node(task.nodeId))) ?? running.at(-1);
    if (!keep) continue;
    for (const task of wanted) if (task !== keep) actions.giveUp(task, TaskState.SHUTDOWN);
  }
}

function complete(rollback: boolean, actions: Actions, wall: number): void {
  if (rollback) statusChange(actions, ROLLBACK_COMPLETED, "rollback completed", wall);
  else statusChange(actions, COMPLETED, "update completed", wall);
}

function work(
  service: Service,
  tasks: readonly Task[],
  dirty: [string, Task[]][],
  config: UpdateConfig | undefined,
  world: OrchestratorInputs,
  run: UpdateRun,
  actions: Actions,
): UpdateRun | undefined {
  const { now } = world;
  const monitorMs = durationMs(config?.monitor, UPDATE_MONITOR_MS);
  const byId = new Map([...tasks, ...actions.created].map((task) => [task.id, task]));
  passOn(run, byId, actions);
  const failure = watch(run, byId, monitorMs, now, actions);
  if (failure !== undefined && act(service, tasks, run, config, failure, actions, world)) return undefined;

  const startFirst = config?.order === UpdateConfig_UpdateOrder.START_FIRST;
  const todo = dirty.filter(([slot]) => !run.workers.some((worker) => worker.job?.slot === slot));
  for (const worker of run.workers) {
    if (worker.job) {
      const task = byId.get(worker.job.taskId);
      const running = task && stateOf(task) === TaskState.RUNNING;
      if (task && isDesiredRunning(task) && !running && !isOver(task)) continue;
      // Running, or failed and now the restart policy's business. Start-first: the old one goes when the new one runs.
      if (running)
        for (const other of tasks)
          if (sameSlot(other, task) && isDesiredRunning(other)) actions.want(other, TaskState.SHUTDOWN);
      worker.job = undefined;
      worker.nextAt = now + durationMs(config?.delay, 0);
    }
    if (worker.nextAt > now) {
      if (todo.length > 0) actions.wake(worker.nextAt);
      continue;
    }
    const next = todo.shift();
    if (next) worker.job = begin(service, next, startFirst, world, run, actions);
  }
  const busy = run.workers.some((worker) => worker.job !== undefined);
  if (busy || dirty.length > 0) return run;
  // All replaced: the last ones are watched to the end before the update counts as done.
  const end = maxOf(
    [...run.watched.values()].map((since) => since + monitorMs),
    0,
  );
  if (end > now) {
    actions.wake(end);
    return run;
  }
  complete(run.rollback, actions, world.wall);
  return undefined;
}

const sameSlot = (a: Task, b: Task) => a.id !== b.id && a.slot === b.slot && (a.slot > 0n || a.nodeId === b.nodeId);

/** Replaces the tasks of a slot; a task in it that is right already is kept. */
function begin(
  service: Service,
  [slot, tasks]: [string, Task[]],
  startFirst: boolean,
  world: OrchestratorInputs,
  run: UpdateRun,
  actions: Actions,
): Worker["job"] {
  const [first] = tasks;
  if (!first) return undefined;
  const clean = tasks.findLast((task) => !isDirty(service, task, world.node(task.nodeId)));
  const desiredState = startFirst ? TaskState.RUNNING : TaskState.READY;
  const nodeId = first.slot > 0n ? "" : first.nodeId;
  const place = { service, slot: first.slot, nodeId, desiredState };
  const fresh = clean ?? actions.create(newTask(place, tasks, world));
  // One that has not run yet is as much on trial as a new one.
  if (!clean || stateOf(clean) < TaskState.RUNNING) run.watched.set(fresh.id, 0);
  const old = tasks.filter((task) => task !== fresh);
  // One serves on, also where an earlier update has left two.
  const serving = startFirst ? (old.findLast((task) => stateOf(task) === TaskState.RUNNING) ?? old.at(-1)) : undefined;
  for (const task of old) if (task !== serving) actions.want(task, TaskState.SHUTDOWN);
  return { slot, taskId: fresh.id };
}

/** A starting task whose node is lost or drained has proved nothing: its replacement is on trial in its place. */
function passOn(run: UpdateRun, tasks: Map<string, Task>, actions: Actions): void {
  const made = new Map(actions.created.map((task) => [slotOf(task), task]));
  for (const { job } of run.workers) {
    if (!job) continue;
    const [task, next] = [tasks.get(job.taskId), made.get(job.slot)];
    if (!task || !next || isDesiredRunning(task) || hasExitedByItself(task)) continue;
    run.watched.delete(task.id);
    run.watched.set(next.id, 0);
    job.taskId = next.id;
  }
}

/** Looks at the tasks of this update; returns one that has just failed within its time of watching. */
function watch(
  run: UpdateRun,
  tasks: Map<string, Task>,
  monitorMs: number,
  now: number,
  actions: Actions,
): string | undefined {
  let failure: string | undefined;
  for (const [id, since] of run.watched) {
    const task = tasks.get(id);
    if (!task) {
      run.watched.delete(id);
      continue;
    }
    if (since !== 0 && now - since >= monitorMs) continue;
    if (isOver(task)) {
      run.watched.delete(id);
      // Shut down by somebody else (scale, drain) is no failure.
      if (stateOf(task) === TaskState.SHUTDOWN || stateOf(task) === TaskState.ORPHANED) continue;
      run.failed.add(id);
      failure = id;
    } else if (since === 0 && stateOf(task) === TaskState.RUNNING) {
      run.watched.set(id, now);
      actions.wake(now + monitorMs);
    }
  }
  return failure;
}

/** Does what the failure action says; true when the run ends by it. */
function act(
  service: Service,
  tasks: readonly Task[],
  run: UpdateRun,
  config: UpdateConfig | undefined,
  taskId: string,
  actions: Actions,
  world: OrchestratorInputs,
): boolean {
  const { wall } = world;
  // The limit has 32 bits: 0.7 is a little less than seven of ten.
  if (Math.fround(run.failed.size / run.total) <= (config?.maxFailureRatio ?? 0)) return false;
  let why = `due to failure or early termination of task ${taskId}`;
  switch (config?.failureAction ?? UpdateConfig_FailureAction.PAUSE) {
    case UpdateConfig_FailureAction.CONTINUE:
      return false;
    case UpdateConfig_FailureAction.ROLLBACK:
      if (!run.rollback && service.previousSpec) {
        const obstacle = world.rollbackObstacle();
        if (obstacle === undefined) {
          actions.service = (current) => rolledBack(current, `update rolled back ${why}`, wall);
          return true;
        }
        why += `; it cannot be rolled back: ${obstacle}`;
      }
      break;
    case UpdateConfig_FailureAction.PAUSE:
  }
  if (run.rollback) statusChange(actions, ROLLBACK_PAUSED, `rollback paused ${why}`, wall);
  else statusChange(actions, PAUSED, `update paused ${why}`, wall);
  settleSlots(service, tasks, world, actions);
  return true;
}
