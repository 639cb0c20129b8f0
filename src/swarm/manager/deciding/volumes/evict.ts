/** Asks the planner to replace a task. It does so in the caller's transaction, and so together with any change of pins. */
import type { Transaction } from "../../../store/transaction.ts";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { EvictionCause } from "../plan/slots/slot.ts";
import { replaceOnRequest } from "../plan/requests.ts";
import { storedInputs } from "./slot-volumes.ts";
import type { OrchestratorInputs } from "../plan/inputs.ts";

export function inputsOfTask({ serviceId }: Task, tx: Transaction, wall: number): OrchestratorInputs | undefined {
  const service = tx.get("service", serviceId);
  return service && storedInputs(service, tx, wall);
}

/** `reason` is shown with the task in `service ps`. */
export const evict = (tx: Transaction, task: Task, cause: EvictionCause, wall: number, reason?: string): void =>
  replaceOnRequest(tx, task, cause, reason, inputsOfTask(task, tx, wall), wall);
