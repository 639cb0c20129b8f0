/**
 * Lets other parts of the manager stop, replace and start tasks within their own transaction, by the planner's rules.
 */
import type { Task, Service } from "#proto/docker/swarmkit/objects_pb.js";
import { initialHold } from "../../../specs/start-order.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { byAge, isOver } from "../../common/tasks.ts";
import { Actions } from "./actions.ts";
import { slotHistory, nextTask } from "./tasks/next-task.ts";
import { awaitsPrerequisites } from "./updates/prerequisites.ts";
import { readSlot } from "./slots/read-slot.ts";
import type { EvictionCause } from "./slots/slot.ts";
import { type SlotStep, slotSteps, stop } from "./slots/steps.ts";
import { requestedStop, type OwnStop } from "./slots/stops.ts";
import type { OrchestratorInputs } from "./inputs.ts";
import { readSlots } from "./slots/scaling.ts";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";

function applyNow(tx: Transaction, steps: readonly SlotStep[], service: Service | undefined, wall: number): void {
  const actions = new Actions();
  for (const step of steps) if (step.do === "stop" || step.do === "create") actions.add(step, wall);
  for (let left = actions; !left.isEmpty;) left = left.apply(tx, service);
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
  const tasks = view.tasksOfService(service.id).filter(({ slot }) => slot === task.slot);
  const history = slotHistory({ slot: task.slot, nodeId: "" }, tasks.sort(byAge));
  const slot = readSlot(history, world, ({ id }) => (id === task.id ? request : undefined));
  return slot.phase === "interrupted" ? slotSteps(slot, undefined, world) : [stop(request)];
}

/** Gives each finished slot a new task, whatever its restart policy. */
export function startFinishedSlots(tx: Transaction, world: OrchestratorInputs): void {
  const steps = readSlots(world).flatMap((slot): SlotStep | [] => {
    if (slot.phase !== "finished") return [];
    const desiredState = isOver(slot.last) ? TaskState.RUNNING : TaskState.READY;
    return { do: "create", task: nextTask(slot, slot.last, desiredState, world) };
  });
  applyNow(tx, steps, world.service, world.wall);
}
