/**
 * Lets other parts of the manager stop and replace a task within their own transaction, by the orchestrator's rules.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { initialHold } from "../../../specs/start-order.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { byAge } from "../../common/tasks.ts";
import { Actions } from "./actions.ts";
import { storedInputs } from "./inputs.ts";
import { slotHistory } from "./tasks/next-task.ts";
import { awaitsPrerequisites } from "./updates/prerequisites.ts";
import { readSlot } from "./slots/read-slot.ts";
import type { EvictionCause } from "./slots/slot.ts";
import { type SlotStep, slotSteps, stop } from "./slots/steps.ts";
import { requestedStop } from "./slots/stops.ts";

/** `reason` is shown with the task in `service ps`. */
export function evict(tx: Transaction, task: Task, cause: EvictionCause, wall: number, reason?: string): void {
  if (reason !== undefined) tx.update("task", { ...task, evictionReason: reason });
  const actions = new Actions();
  for (const step of evictionSteps(tx, task, cause, wall)) {
    if (step.do === "stop" || step.do === "create") actions.add(step, wall);
  }
  actions.apply(tx, tx.get("service", task.serviceId));
}

/**
 * Creates a replacement only for a replica that loses its last task. The orchestrator's next plan handles the other
 * cases.
 */
function evictionSteps(tx: Transaction, task: Task, cause: EvictionCause, wall: number): SlotStep[] {
  const service = tx.get("service", task.serviceId);
  const request = requestedStop(task, cause);
  if (service?.spec?.mode.case !== "replicated") return [stop(request)];
  const waitingFor = awaitsPrerequisites(service, tx) ? initialHold(service.spec) : undefined;
  const world = { ...storedInputs(service, tx, wall), waitingFor: () => waitingFor };
  const tasks = tx.tasksOfService(service.id).filter(({ slot }) => slot === task.slot);
  const history = slotHistory({ slot: task.slot, nodeId: "" }, tasks.sort(byAge));
  const slot = readSlot(history, world, ({ id }) => (id === task.id ? request : undefined));
  return slot.phase === "interrupted" ? slotSteps(slot, undefined, world) : [stop(request)];
}
