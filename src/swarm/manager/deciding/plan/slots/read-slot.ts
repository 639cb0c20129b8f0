/**
 * Reads the state of a slot (see `slot.ts`) from its record and its tasks' reports: whether its replacement still has
 * its cause, and what its tasks wait for. This module is pure.
 */
import { type Replacement, Replacement_Cause, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hasBegunMove, isDesiredRunning, isGlobal, isOver, stateOf, byAge } from "../../../common/tasks.ts";
import { handoverOf, isOutdated, isUp, moveCause, updateCause, updateObstacle, updateOf } from "./causes.ts";
import { standingInDrain } from "../moves/drain.ts";
import { awaitsItsData, isFailingOver, isInReturnWindow } from "../moves/failover.ts";
import { neverRestarts, hasExitedByItself, shouldRestart } from "../../records/restarts.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { reasonToCancelMove } from "../moves/move-cancellation.ts";
import type { OccupiedSlot, Slot, SlotHistory, TaskStop, TaskWait, VacantSlot } from "./slot.ts";
import { decideStart } from "./starts.ts";
import { type OwnStop, ownStop, surplusStop } from "./stops.ts";
import { isOfVersion } from "../tasks/task.ts";
import { lastHolder, replacementOf } from "../../records/slot.ts";
import { isRollingBack, isUpdatePaused } from "../../records/update-status.ts";
import { isOneOff } from "../../../../specs/one-off.ts";

const { MOVE, FAILOVER } = Replacement_Cause;

/** `stopOf` decides whether a task that should be running has to stop. Evictions and previews supply their own. */
export function readSlot(history: SlotHistory, world: OrchestratorInputs, stopOf = ownStop): Slot {
  const live: Task[] = [];
  const stops: OwnStop[] = [];
  for (const task of history.tasks.filter(isDesiredRunning)) {
    const stop = stopOf(task, world);
    if (!stop || (stop.reason === "failover" && live.length === 0 && mayReturn(task, world))) live.push(task);
    else stops.push(stop);
  }
  const roles = rolesAmong(live, world);
  if (!roles) return readVacant(history, stops, world);

  const { current, candidate, replacement } = roles;
  const ended = stops.find(({ task }) => task.id === replacement?.successorId);
  const restart = ended && isReplaced(ended, world) ? ended : undefined;
  const wasFailover = replacement?.cause === FAILOVER;
  // Once its successor runs, a failover is completed even if the node has returned.
  const failsOver = candidate
    ? wasFailover && (isFailingOver(current, true, world) || isUp(candidate, world))
    : isFailingOver(current, false, world);
  const state = failsOver
    ? readFailover({ current, candidate, restart }, world)
    : readPaced(wasFailover ? { current } : { current, candidate, restart }, history, world);

  const cancellation =
    wasFailover && !failsOver ? "node returned" : replacement?.cause === MOVE ? "move cancelled" : undefined;
  const surplus = live.filter((task) => task !== current && task !== state.successor);
  const marked = (stop: TaskStop): TaskStop =>
    byAge(current, stop.task) < 0 ? { ...stop, isCancelled: true, isFinal: hasExitedForGood(stop.task) } : stop;
  const all = [...stops, ...surplus.map((task) => surplusStop(task, task === candidate ? cancellation : undefined))];
  const slot = { ...history, ...state, current, stops: all.map(marked) };
  return { ...slot, ...readWaits(slot, world) };
}

/** Whether a task is kept on a node that is down. One that an update would replace anyway must not hold that update up. */
const mayReturn = (task: Task, world: OrchestratorInputs): boolean =>
  isInReturnWindow(task, world) || (awaitsItsData(task, world) && updateOf(task, world) !== "due");

interface Roles {
  readonly current: Task;
  /** The successor, if its cause still applies. */
  readonly candidate?: Task | undefined;
  readonly replacement?: Replacement | undefined;
  /** The stop of a successor that has ended, and whose restart policy allows another. */
  readonly restart?: OwnStop | undefined;
}

type ReplacementState = Pick<OccupiedSlot, "phase" | "cause" | "successor" | "retry" | "update" | "cancelledMove">;

const isRunning = (task: Task): boolean => stateOf(task) === TaskState.RUNNING;

/**
 * Finds the record's tasks among those that can continue. Any other is surplus, as when a request and a plan have both
 * replaced the same task.
 */
function rolesAmong(live: readonly Task[], world: OrchestratorInputs): Roles | undefined {
  const current = live.find((task) => replacementOf(task, world.view)) ?? live.find(isRunning) ?? live[0];
  if (!current) return undefined;
  const replacement = replacementOf(current, world.view);
  const candidate = live.find(({ id }) => id === replacement?.successorId);
  if (!candidate || isRunning(current) || !isRunning(candidate)) return { current, candidate, replacement };
  // A successor that runs first serves the slot. After a rollback, the task that it has overtaken takes over again.
  return { current: candidate, candidate: isWithdrawn(candidate, current, world) ? current : undefined };
}

function readVacant(history: SlotHistory, stops: readonly OwnStop[], world: OrchestratorInputs): VacantSlot {
  // Only the newest task needs a replacement, because an older one has had it.
  const ended = stops.at(-1);
  const empty: VacantSlot = { ...history, phase: "empty", update: "none", stops };
  if (ended?.reason === "removed") return empty;
  if (ended && isReplaced(ended, world)) {
    const { task: last, reason: cause } = ended;
    const update = updateOf(last, world);
    // Replacing an ended task is normally not a step of the rolling update, even if the task is outdated. It is one if
    // the task exited during a rollback, or if its volume has moved to a node that only the new spec allows.
    const isUpdateStep = (cause === "restart" && isRollingBack(world.service)) || world.volumes.cannotFollowData(last);
    return { ...empty, phase: "interrupted", last, cause, update: update === "due" && !isUpdateStep ? "none" : update };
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

function readFailover({ current, candidate, restart }: Roles, world: OrchestratorInputs): ReplacementState {
  // A successor that already runs is kept, because nothing else serves the slot.
  const isKept = candidate && (isUp(candidate, world) || !isWithdrawn(candidate, current, world));
  const successor = isKept ? candidate : undefined;
  return { phase: "replacing", cause: "failover", successor, retry: restart, update: updateOf(current, world) };
}

/** A successor is kept only while the move or the update that created it still applies. */
function readPaced(
  { current, candidate, restart }: Roles,
  { tasks }: SlotHistory,
  world: OrchestratorInputs,
): ReplacementState {
  let update = updateOf(current, world);
  const last = lastHolder(tasks) ?? current;
  if (update !== "none" && !candidate && !restart && last !== current) {
    if (isOfVersion(world.service, last) && hasExitedForGood(last)) update = "failed";
  }
  const phase = phaseOf(current);
  const due = update === "due" ? updateCause(world.service) : undefined;
  const cancelledMove = reasonToCancelMove(current, candidate, update, world);
  if (cancelledMove) return { phase, cause: due, update, cancelledMove };

  const cause = due ?? moveCause(current, world);
  if (!due && cause && hasBegunMove(current)) {
    const successor = candidate && !isWithdrawn(candidate, current, world) ? candidate : undefined;
    return { phase: "replacing", cause, successor, retry: restart, update };
  }
  const successor = candidate && continuesUpdate(current, candidate, world) ? candidate : undefined;
  const retry = restart && retriesUpdate(current, restart.task, world) ? restart : undefined;
  if (!successor && !retry) return { phase, cause, update };
  return { phase: "replacing", cause: updateCause(world.service), successor, retry, update };
}

function phaseOf(task: Task): OccupiedSlot["phase"] {
  if (task.desiredState === TaskState.READY) return "waiting";
  return isRunning(task) ? "running" : "starting";
}

/** Whether a handover would take the slot from the service's spec to another one, as after a rollback. */
const isWithdrawn = (successor: Task, current: Task, world: OrchestratorInputs): boolean =>
  isOutdated(successor, world) && !isOutdated(current, world);

/** While an update is paused, a version that may be failing is not tried beside one that runs. */
function needsNewVersion(current: Task, world: OrchestratorInputs): boolean {
  if (isUpdatePaused(world.service) && isRunning(current)) return false;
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
