/**
 * Reads the state of a slot (see `slot.ts`): which task is current, which one is replacing it
 * and why, and what they wait for. This module is pure.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hasBegunMove, isDesiredRunning, isGlobal, isOver, stateOf, byAge } from "../../../common/tasks.ts";
import { handoverOf, isOutdated, isUp, moveCause, updateCause, updateObstacle, updateOf } from "./causes.ts";
import { standingInDrain } from "../moves/drain.ts";
import { isFailingOver, isInReturnWindow } from "../moves/failover.ts";
import { neverRestarts, hasExitedByItself, shouldRestart } from "../../records/restarts.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { reasonToCancelMove } from "../moves/move-cancellation.ts";
import type { OccupiedSlot, PacedCause, Slot, SlotHistory, TaskStop, TaskWait, VacantSlot } from "./slot.ts";
import { decideStart } from "./starts.ts";
import { nodeReturnedStop, type OwnStop, ownStop, surplusStops } from "./stops.ts";
import { isOfVersion } from "../tasks/task.ts";
import { lastHolder } from "../../records/slot.ts";
import { isRollingBack, isUpdatePaused } from "../../records/update-status.ts";
import { isOneOff } from "../../../../specs/one-off.ts";

/** `stopOf` decides whether a task that should be running has to stop. Evictions and previews supply their own. */
export function readSlot(history: SlotHistory, world: OrchestratorInputs, stopOf = ownStop): Slot {
  const live: Task[] = [];
  const stops: OwnStop[] = [];
  /** Set if the newest task must stop. Older tasks need no replacement, because they already have one. */
  let ended: OwnStop | undefined;
  for (const task of history.tasks) {
    if (!isDesiredRunning(task)) continue;
    ended = stopOf(task, world);
    if (ended?.reason === "failover" && live.length === 0 && isInReturnWindow(task, world)) ended = undefined;
    if (ended) stops.push(ended);
    else live.push(task);
  }
  const current = live.find(hasBegunMove) ?? live.find((task) => stateOf(task) === TaskState.RUNNING) ?? live[0];
  const found = { history, live, stops, ended };
  if (!current) return readVacant(found, world);
  const slot = readFailover(current, found, world) ?? readOccupied(current, found, world);
  const marked = (stop: TaskStop): TaskStop =>
    byAge(current, stop.task) < 0 ? { ...stop, isCancelled: true, isFinal: hasExitedForGood(stop.task) } : stop;
  return { ...slot, stops: slot.stops.map(marked) };
}

interface ClassifiedTasks {
  readonly history: SlotHistory;
  /** The tasks that should run and can continue, oldest first. */
  readonly live: readonly Task[];
  readonly stops: readonly OwnStop[];
  readonly ended: OwnStop | undefined;
}

function readVacant({ history, stops, ended }: ClassifiedTasks, world: OrchestratorInputs): VacantSlot {
  const empty: VacantSlot = { ...history, phase: "empty", update: "none", stops };
  if (ended?.reason === "removed") return empty;
  if (ended && isReplaced(ended, world)) {
    const { task: last, reason: cause } = ended;
    const update = updateOf(last, world);
    // Replacing an ended task is normally not a step of the rolling update, even if the task is outdated. It is one if
    // the task exited during a rollback, or if its volume has moved to a node that only the new spec allows.
    const isUpdateStep = (cause === "restart" && isRollingBack(world.service)) || world.volumes.cannotFollowData(last);
    return {
      ...history,
      phase: "interrupted",
      last,
      cause,
      stops,
      update: update === "due" && !isUpdateStep ? "none" : update,
    };
  }
  const last = lastHolder(history.tasks);
  if (!last || last.desiredState >= TaskState.REMOVE) return empty;
  // A global service starts again on a node that returns, whatever its restart condition.
  const isFinished = hasExitedForGood(last) || (neverRestarts(last) && !isGlobal(world.service));
  return isFinished ? { ...history, phase: "finished", last, stops, update: updateOf(last, world) } : empty;
}

/** Whether a task that cannot continue gets a replacement. */
function isReplaced({ task, reason }: OwnStop, world: OrchestratorInputs): boolean {
  if (reason === "restart") return shouldRestart(task);
  if (reason === "removed" || isGlobal(world.service)) return false;
  // What an operator has requested overrides the restart condition, as an update does.
  if (reason === "volume move" || reason === "request") return !isOneOff(task.serviceAnnotations);
  return !neverRestarts(task) || task.desiredState < TaskState.RUNNING;
}

/** Whether the task exited by itself and must not be restarted. */
export function hasExitedForGood(task: Task): boolean {
  if (!hasExitedByItself(task) || task.desiredState >= TaskState.REMOVE) return false;
  return !shouldRestart(task);
}

/**
 * Reads a slot that is failing over while its node may still return, or whose node has just returned. Returns undefined
 * for any other slot, including one whose successor was created for another reason.
 */
function readFailover(current: Task, found: ClassifiedTasks, world: OrchestratorInputs): OccupiedSlot | undefined {
  const { history, live, stops, ended } = found;
  let successor = live.findLast((task) => task !== current);
  if (successor && successor.failoverOf !== current.id) return undefined;

  if (!isFailingOver(current, world) && !(successor && isUp(successor, world))) {
    if (!successor && ended?.task.failoverOf !== current.id) return undefined;
    const kept = readOccupied(
      current,
      { ...found, live: live.filter((task) => task !== successor), ended: undefined },
      world,
    );
    return successor ? { ...kept, stops: [...kept.stops, nodeReturnedStop(successor)] } : kept;
  }

  // A successor that already runs is kept, because nothing else serves the slot.
  if (successor && !isUp(successor, world) && isWithdrawn(successor, current, world)) successor = undefined;
  const slot = {
    ...history,
    phase: "replacing",
    cause: "failover",
    current,
    successor,
    retry: ended && !successor && isReplaced(ended, world) ? ended : undefined,
    update: updateOf(current, world),
    cancelledMove: undefined,
    stops: [...stops, ...surplusStops(live, current, successor)],
  } as const;
  return { ...slot, ...readWaits(slot, world) };
}

function readOccupied(current: Task, found: ClassifiedTasks, world: OrchestratorInputs): OccupiedSlot {
  const { history, live, ended } = found;
  const candidate = successorAmong(live, current, world);
  const restart = ended && !candidate && isReplaced(ended, world) ? ended : undefined;

  let update = updateOf(current, world);
  const last = lastHolder(history.tasks) ?? current;
  if (update !== "none" && !candidate && !restart && last !== current) {
    if (isOfVersion(world.service, last) && hasExitedForGood(last)) update = "failed";
  }

  const cancelledMove = reasonToCancelMove(current, candidate, update, world);
  let cause: PacedCause | undefined;
  if (update === "due") cause = updateCause(world.service);
  else if (!cancelledMove) cause = moveCause(current, world);
  const isMoving = update !== "due" && cause !== undefined && hasBegunMove(current);

  // A successor is kept only while the move or update that created it still applies.
  let successor: Task | undefined;
  let retry: OwnStop | undefined;
  if (isMoving) {
    if (candidate && !isWithdrawn(candidate, current, world)) successor = candidate;
    retry = restart;
  } else if (!cancelledMove) {
    if (candidate && continuesUpdate(current, candidate, world)) successor = candidate;
    if (restart && retriesUpdate(current, restart.task, world)) retry = restart;
    if (successor || retry) cause = updateCause(world.service);
  }

  const slot = {
    ...history,
    phase: isMoving || successor || retry ? ("replacing" as const) : phaseOf(current),
    current,
    successor,
    retry,
    cause,
    update,
    cancelledMove,
    stops: [...found.stops, ...surplusStops(live, current, successor)],
  };
  return { ...slot, ...readWaits(slot, world) };
}

function phaseOf(task: Task): OccupiedSlot["phase"] {
  if (task.desiredState === TaskState.READY) return "waiting";
  return stateOf(task) === TaskState.RUNNING ? "running" : "starting";
}

/** The candidate successor is the newest task. One that is older than `current` qualifies only in a rollback to it. */
function successorAmong(live: readonly Task[], current: Task, world: OrchestratorInputs): Task | undefined {
  if (live.at(-1) !== current) return live.at(-1);
  return live.findLast((task) => task !== current && !isOutdated(task, world) && isOutdated(current, world));
}

/** Whether a handover would take the slot from the service's spec to another one, as after a rollback. */
const isWithdrawn = (successor: Task, current: Task, world: OrchestratorInputs): boolean =>
  isOutdated(successor, world) && !isOutdated(current, world);

/** While an update is paused, a version that may be failing is not tried beside one that runs. */
function needsNewVersion(current: Task, world: OrchestratorInputs): boolean {
  if (isUpdatePaused(world.service) && stateOf(current) === TaskState.RUNNING) return false;
  return isOutdated(current, world);
}

/** Whether to keep the successor of a start-first update. A running one is kept unless it alone is outdated. */
function continuesUpdate(current: Task, successor: Task, world: OrchestratorInputs): boolean {
  if (!isUp(successor, world)) return needsNewVersion(current, world);
  return !isWithdrawn(successor, current, world);
}

/**
 * Whether a successor that has ended is retried. A retry gets the service's spec, so an outdated successor is not
 * retried, and its slot waits for a new turn.
 */
function retriesUpdate(current: Task, ended: Task, world: OrchestratorInputs): boolean {
  return needsNewVersion(current, world) && !isOutdated(ended, world) && updateObstacle(world) === undefined;
}

function readWaits(
  { tasks, current, successor, cause }: Pick<OccupiedSlot, "tasks" | "current" | "successor" | "cause">,
  world: OrchestratorInputs,
): Pick<OccupiedSlot, "startable" | "waits"> {
  const startable: Task[] = [];
  const waits: TaskWait[] = [];
  for (const task of successor ? [current, successor] : [current]) {
    if (standingInDrain(task, world) === "stops last") waits.push({ task, reason: { for: "rest of the drain" } });
    if (task.desiredState !== TaskState.READY) continue;
    if (task === successor && !isOver(task) && handoverOf(cause, current, world.service).isStopFirst) {
      waits.push({ task, reason: { for: "predecessor", predecessor: current } });
      continue;
    }
    const stopped = tasks.filter((other) => other !== current && other !== successor);
    const { mayStart, reason } = decideStart(task, stopped, world);
    if (mayStart) startable.push(task);
    if (reason) waits.push({ task, reason });
  }
  return { startable, waits };
}
