/**
 * Lets other parts of the manager stop, replace and start tasks within their own transaction, by the planner's rules.
 */
import { create } from "@bufbuild/protobuf";
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { type Task, type Service, TaskMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { initialHold } from "../../../specs/start-order.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { isOver } from "../../common/tasks.ts";
import { Actions } from "./actions.ts";
import { slotHistory, nextTask } from "./tasks/next-task.ts";
import { awaitsPrerequisites } from "./updates/prerequisites.ts";
import { readSlot } from "./slots/read-slot.ts";
import type { EvictionCause } from "./slots/slot.ts";
import { type SlotStep, slotSteps, stop, creation } from "./slots/steps.ts";
import { requestedStop, type OwnStop } from "./slots/stops.ts";
import { type OrchestratorInputs, tasksOfSlots } from "./inputs.ts";
import { readSlots } from "./slots/scaling.ts";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";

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
