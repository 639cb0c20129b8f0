/**
 * Lets other parts of the manager stop, replace, start and amend tasks by the planner's rules. A request takes effect in the
 * caller's transaction, so no task can start between a change of its data and the change of the task.
 */
import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { type Task, type Service, TaskMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { initialHold } from "../../../specs/start-order.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { awaitsStart, byAge, hasStarted, isDesiredRunning, isOnNode, isOver, stateOf } from "../../common/tasks.ts";
import { Actions } from "./actions.ts";
import { slotHistory, nextTask } from "./tasks/next-task.ts";
import { awaitsPrerequisites } from "./updates/prerequisites.ts";
import { readSlot } from "./slots/read-slot.ts";
import type { EvictionCause } from "./slots/slot.ts";
import { type SlotStep, slotSteps, stop, creation } from "./slots/steps.ts";
import { endTask, type OwnStop, requestedStop } from "./slots/stops.ts";
import { type OrchestratorInputs, tasksOfSlots } from "./inputs.ts";
import { readSlots } from "./slots/scaling.ts";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { asPredecessor, writtenSources } from "../records/predecessor.ts";

function applyNow(tx: Transaction, steps: readonly SlotStep[], service: Service | undefined, wall: number): void {
  const actions = new Actions(service);
  for (const step of steps) if (step.do === "stop" || step.do === "create") actions.add(step, wall);
  for (let left = actions; !left.isEmpty;) left = left.apply(tx);
}

/** `reason` is shown with the task in `service ps`. `world` is undefined if the task has no service. */
export function replaceOnRequest(
  tx: Transaction,
  task: Task,
  cause: EvictionCause,
  reason: string | undefined,
  world: OrchestratorInputs | undefined,
  wall: number,
): void {
  if (reason !== undefined) tx.update("task", { ...task, evictionReason: reason });
  const request = requestedStop(task, cause);
  applyNow(tx, world ? evictionSteps(request, world) : [stop(request)], world?.service, wall);
}

/**
 * Creates a replacement only for a replica that loses its last task. The orchestrator's next plan handles the other
 * cases.
 */
function evictionSteps(request: OwnStop, inputs: OrchestratorInputs): SlotStep[] {
  const { service, view } = inputs;
  const { task } = request;
  if (service.spec?.mode.case !== "replicated") return [stop(request)];
  const waitingFor = awaitsPrerequisites(service, view) ? initialHold(service.spec) : undefined;
  const world = { ...inputs, waitingFor: () => waitingFor };
  const history = slotHistory({ slot: task.slot, nodeId: "" }, tasksOfSlots(world).get(String(task.slot)) ?? []);
  const slot = readSlot(history, world, ({ id }) => (id === task.id ? request : undefined));
  return slot.phase === "interrupted" ? slotSteps(slot, undefined, world) : [stop(request)];
}

/** Gives each finished slot a new task, whatever its restart policy. */
export function startFinishedSlots(tx: Transaction, world: OrchestratorInputs): void {
  const steps = readSlots(world).flatMap((slot): SlotStep | [] => {
    if (slot.phase !== "finished") return [];
    const desiredState = isOver(slot.last) ? TaskState.RUNNING : TaskState.READY;
    return creation(nextTask(slot, slot.last, desiredState, world), slot.last, world);
  });
  applyNow(tx, steps, world.service, world.wall);
}

/** Asks for a rebalance's move. It begins in the slot's turn. */
export function requestMove(tx: Transaction, taskId: string, to: string, requestedAt: Timestamp): void {
  const task = tx.get("task", taskId);
  if (task) tx.update("task", { ...task, move: create(TaskMoveSchema, { to, requestedAt }) });
}

/** Replaces the task's stop grace period, before a stop on request. */
export function setStopTimeout(tx: Transaction, taskId: string, stopTimeoutSeconds: number): void {
  const task = tx.get("task", taskId);
  if (task) tx.update("task", { ...task, stopTimeoutSeconds });
}

/** Ends the tasks of a node that is being removed, and will never report their end. */
export function orphanTasksOf(tx: Transaction, nodeId: string, wall: number): void {
  for (const task of tx.tasksOfNode(nodeId)) {
    if (!isOver(task)) endTask(tx, task, { state: TaskState.ORPHANED, message: "node removed" }, wall);
  }
}

export const removeOnRequest = (tx: Transaction, taskId: string): void => tx.remove("task", taskId);

/** Shows a job's attempt as failed, even if it has completed. One that is on a node is stopped first. */
export function failOnRequest(
  tx: Transaction,
  { task, reason, isFinal }: { readonly task: Task; readonly reason: string; readonly isFinal: boolean },
  world: OrchestratorInputs | undefined,
  wall: number,
): void {
  if (task.desiredState > TaskState.SHUTDOWN || stateOf(task) > TaskState.COMPLETE) return;
  const failed = { ...task, noRetry: task.noRetry || isFinal };
  const state = isOver(task) ? TaskState.FAILED : TaskState.REJECTED;
  if (isOnNode(task)) replaceOnRequest(tx, failed, "volume move", reason, world, wall);
  else endTask(tx, { ...failed, evictionReason: "" }, { state, err: reason }, wall);
}

/** Replaces what a node checks before it starts the task. That is too late once the task runs. */
export function renewChecks(
  tx: Transaction,
  taskId: string,
  checks: Partial<Pick<Task, "startCheck" | "requiredVolumes" | "writerCheck">>,
): void {
  const task = tx.get("task", taskId);
  if (task && awaitsStart(task)) tx.update("task", { ...task, ...checks });
}

/** A task may start after its replacement has been created. Call this in the transaction that stores its status. */
export function becomePredecessor(tx: Transaction, before: Task, task: Task): void {
  if (hasStarted(before) || !hasStarted(task) || writtenSources(task).length === 0) return;
  for (const next of tx.tasksOfService(task.serviceId)) {
    if (next.slot === task.slot && next.nodeId === "" && isDesiredRunning(next) && byAge(task, next) < 0)
      tx.update("task", { ...next, predecessor: asPredecessor(task) });
  }
}

/** Names the anonymous volumes that a task has already, or that a task without a node is to mount. */
export function setKeptVolumes(tx: Transaction, taskId: string, keptVolumes: Task["keptVolumes"]): void {
  const task = tx.get("task", taskId);
  if (task) tx.update("task", { ...task, keptVolumes });
}

export function setLateCopyWarning(tx: Transaction, task: Task, lateCopyWarning: string): void {
  if (lateCopyWarning !== task.lateCopyWarning) tx.update("task", { ...task, lateCopyWarning });
}
