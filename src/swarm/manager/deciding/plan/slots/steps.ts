/**
 * Decides which of a slot's tasks to stop, create and start, given its state and the decision of `budget.ts`. This
 * module is pure. docs/internals/slots.md has the state diagram.
 *
 *     urgent cause, stop-first update:  stop + create (READY) ──> predecessor gone ──> start
 *     start-first update or move:       create (RUNNING) ──> successor runs ──> stop
 *     stop-first move:                  create (READY) ──> successor prepared ──> stop ──> predecessor gone ──> start
 *
 * A task is created as RUNNING only if it may run beside its predecessors. Any other waits in READY for `starts.ts`, so
 * that a slot has one writer. The steps follow from the store, so a new leader can continue after any of them.
 */
import { create } from "@bufbuild/protobuf";
import {
  type Replacement,
  Replacement_Cause,
  ReplacementSchema,
  type Task,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isStateful } from "../../../../volumes/storage.ts";
import { hasBegunMove, isOnNode, isToMove } from "../../../common/tasks.ts";
import type { Admission } from "./budget.ts";
import { handoverOf, isLeavingWriter, isOutdated, isToLeaveNode, updateObstacle } from "./causes.ts";
import type { OrchestratorInputs } from "../inputs.ts";
import { nextTask, updatedTask } from "../tasks/next-task.ts";
import { hasExitedForGood } from "./read-slot.ts";
import { hasExitedByItself, sharesAttempts, withRestart } from "../../records/restarts.ts";
import {
  isMoveCause,
  isOccupied,
  type OccupiedSlot,
  type Slot,
  type StopReason,
  type TaskStop,
  type TaskWait,
  type VacantSlot,
  type WaitReason,
} from "./slot.ts";
import { handoverStop, turnStops } from "./stops.ts";
import { isKeptForTrial } from "../rollouts/earlier-version.ts";
import { lastHolder, replacementOf } from "../../records/slot.ts";
import { updatesStartFirst } from "../../records/update-status.ts";
import { isRestartOf } from "./starts.ts";

const { READY, RUNNING } = TaskState;
const { UPDATE, MOVE, FAILOVER } = Replacement_Cause;

interface Creation {
  readonly do: "create";
  readonly task: Task;
  /** The task that this one restarts. */
  readonly exited?: Task;
  /** The update under way, if the task replaces an outdated one outside a turn. */
  readonly dueIn?: bigint;
  /** Set if the task is a successor. */
  readonly replacement?: Replacement;
}

/** The steps that change the store. */
export type StoreStep =
  | Creation
  | { readonly do: "start" | "begin move"; readonly task: Task }
  | { readonly do: "add to history"; readonly task: Task; readonly before: Task }
  | { readonly do: "cancel move"; readonly task: Task; readonly reason: string }
  | ({ readonly do: "stop" } & TaskStop)
  | ({ readonly do: "wait" } & TaskWait);

export type SlotStep =
  | StoreStep
  /** These steps change only the progress of an update. */
  | { readonly do: "await image"; readonly task: Task }
  | { readonly do: "count rejection"; readonly task: Task }
  | { readonly do: "monitor"; readonly task: Task };

export const stop = (decided: TaskStop): StoreStep => ({ do: "stop", ...decided });
const wait = (task: Task, reason: WaitReason): StoreStep => ({ do: "wait", task, reason });

export function creation(task: Task, replaced: Task | undefined, world: OrchestratorInputs, isTurn = false): Creation {
  if (!replaced) return { do: "create", task };
  const { update } = world.rollout;
  const wasDue = update && !isTurn && replaced.desiredState !== TaskState.REMOVE && isOutdated(replaced, world);
  return {
    do: "create",
    task,
    ...(isRestartOf(replaced, task, world) && { exited: replaced }),
    ...(wasDue && { dueIn: update.id }),
  };
}

/** Makes the new task the successor of `current`. A leader of 0.7 reads the cause from the task. */
function beside(current: Task, slot: OccupiedSlot, step: Creation): Creation {
  const currentId = current.id;
  // An update's successor also completes a move that has begun.
  const moves = isMoveCause(slot.cause) || (hasBegunMove(current) && !slot.cancelledMove);
  const cause = slot.cause === "failover" ? FAILOVER : moves ? MOVE : UPDATE;
  if (cause === FAILOVER) step.task.failoverOf = currentId;
  return { ...step, replacement: create(ReplacementSchema, { currentId, successorId: step.task.id, cause }) };
}

/**
 * The steps that are due in a slot. `admission` is undefined if the slot has not requested a turn. If a task has
 * several wait steps, users see the first.
 */
export function slotSteps(slot: Slot, admission: Admission | undefined, world: OrchestratorInputs): SlotStep[] {
  const steps = isOccupied(slot) ? occupiedSteps(slot, admission, world) : vacantSteps(slot, admission, world);
  return [...slot.stops.map(stop), ...steps];
}

function vacantSteps(slot: VacantSlot, admission: Admission | undefined, world: OrchestratorInputs): SlotStep[] {
  switch (slot.phase) {
    case "empty": {
      // Scaled down and up again: the earlier task may still write a volume that other nodes mount too.
      const hasWriter = slot.tasks.some((task) => isOnNode(task) && isStateful(task));
      const last = lastHolder(slot.tasks);
      return [creation(nextTask(slot, last, hasWriter ? READY : RUNNING, world), last, world)];
    }
    case "interrupted":
      if (slot.update === "due") return createForUpdate(slot, slot.last, world);
      return [replaceEnded(slot, slot.last, slot.cause, world)];
    case "finished":
      return admission === "admitted"
        ? createForUpdate(slot, slot.last, world)
        : awaitPrerequisite(slot, slot.last, world);
    case "removed":
      return [];
  }
}

function occupiedSteps(slot: OccupiedSlot, admission: Admission | undefined, world: OrchestratorInputs): SlotStep[] {
  const replacement = replacementSteps(slot, admission, world);
  const isStopped = (task: Task) => replacement.some((step) => step.do === "stop" && step.task === task);
  const steps: SlotStep[] = [];
  if (slot.cancelledMove) steps.push({ do: "cancel move", task: slot.current, reason: slot.cancelledMove });
  for (const { task, reason } of slot.waits) if (!isStopped(task)) steps.push(wait(task, reason));
  // If this plan stops the current task, start nothing yet. The next plan waits for that task as a predecessor.
  if (!isStopped(slot.current))
    for (const task of slot.startable) if (!isStopped(task)) steps.push({ do: "start", task });
  return [...steps, ...replacement];
}

function replacementSteps(slot: OccupiedSlot, admission: Admission | undefined, world: OrchestratorInputs): SlotStep[] {
  const { current, retry, cause } = slot;
  if (admission === "admitted" && slot.update === "due" && cause !== "failover") return beginUpdate(slot, world);
  if (admission === "admitted" && slot.phase === "running") return beginMove(slot, world);

  const handover = handoverStop(slot, world);
  if (handover) return admission === "turn" ? [wait(current, { for: "turn" })] : [stop(handover)];

  const steps: SlotStep[] = retry ? [beside(current, slot, replaceEnded(slot, retry.task, retry.reason, world))] : [];
  if (cause === "failover") return [...steps, ...continueFailover(slot, world)];
  if (slot.phase === "replacing" && isMoveCause(cause)) return [...steps, ...continueMove(slot, world)];

  steps.push(...awaitPrerequisite(slot, current, world));
  if (!isMoveCause(cause)) {
    if (cause && isToLeaveNode(current, world)) steps.push(wait(current, { for: "update" }));
  } else if (admission && admission !== "admitted") steps.push(wait(current, { for: admission }));
  return steps;
}

function continueFailover(slot: OccupiedSlot, world: OrchestratorInputs): SlotStep[] {
  const { current, successor, retry } = slot;
  const hasFailed = replacementOf(current, world.view)?.cause === FAILOVER && hasFailedSuccessor(slot);
  if (successor || retry || hasFailed) return [];
  return [beside(current, slot, creation(nextTask(slot, current, READY, world), current, world))];
}

const hasFailedSuccessor = ({ tasks, current }: OccupiedSlot): boolean =>
  hasExitedForGood(lastHolder(tasks) ?? current);

/** A restart that keeps its version for the trial uses no attempt, so that one is left for the service's spec. */
function replaceEnded(slot: Slot, ended: Task, reason: StopReason, world: OrchestratorInputs): Creation {
  const task = nextTask(slot, ended, READY, world);
  const isAttempt = reason === "restart" && hasExitedByItself(ended) && sharesAttempts(ended, task);
  if (isAttempt && task.restarts && !isKeptForTrial(task, world)) task.restarts = withRestart(task.restarts, ended);
  return creation(task, ended, world);
}

/** Begins the slot's update. An existing successor is reused if it already has the right version. */
function beginUpdate(slot: OccupiedSlot, world: OrchestratorInputs): SlotStep[] {
  const { current, successor } = slot;
  const stops = turnStops(slot, world);
  if (successor && !isOutdated(successor, world)) return [...stops.map(stop), { do: "monitor", task: successor }];
  const replaced = isToLeaveNode(current, world) ? current : (successor ?? current);
  const serving = [current, successor].find((task) => !stops.some((decided) => decided.task === task));
  return [...stops.map(stop), ...createForUpdate(slot, replaced, world, serving)];
}

function createForUpdate(slot: Slot, replaced: Task, world: OrchestratorInputs, serving?: Task): SlotStep[] {
  const startsFirst = updatesStartFirst(world.service) && !slot.tasks.some((task) => isLeavingWriter(task, world));
  const task = updatedTask(slot, replaced, startsFirst ? RUNNING : READY, world);
  const step = creation(task, replaced, world, true);
  return [serving && isOccupied(slot) ? beside(serving, slot, step) : step, { do: "monitor", task }];
}

function beginMove(slot: OccupiedSlot, world: OrchestratorInputs): SlotStep[] {
  const { current, cause } = slot;
  const task = nextTask(slot, current, handoverOf(cause, current, world.service).isStopFirst ? READY : RUNNING, world);
  if (current.move && isToMove(current)) task.preferredNodeId = current.move.to;
  return [beside(current, slot, creation(task, current, world)), { do: "begin move", task: current }];
}

/** A move keeps its turn until the handover, also if its successor is lost. */
function continueMove(slot: OccupiedSlot, world: OrchestratorInputs): SlotStep[] {
  const { current, successor, retry, cause } = slot;
  if (successor || retry) return [wait(current, { for: handoverOf(cause, current, world.service).wait })];
  return hasFailedSuccessor(slot) ? [wait(current, { for: "drain deadline" })] : beginMove(slot, world);
}

function awaitPrerequisite(slot: Slot, task: Task, world: OrchestratorInputs): SlotStep[] {
  if (slot.update !== "waiting") return [];
  const text = updateObstacle(world) ?? world.volumes.dataWait(task);
  if (text !== undefined) return [wait(task, { for: "prerequisite", text })];
  const refusal = world.volumes.blockedWait(task);
  return refusal ? [wait(task, { for: "room", refusal })] : [];
}
