/** Asks the planner to replace a task. It does so in the caller's transaction, and so together with any change of pins. */
import type { Transaction } from "../../../store/transaction.ts";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { EvictionCause } from "../plan/slots/slot.ts";
import { replaceOnRequest } from "../plan/requests.ts";
import { storedInputs } from "./slot-volumes.ts";

/** `reason` is shown with the task in `service ps`. */
export function evict(tx: Transaction, task: Task, cause: EvictionCause, wall: number, reason?: string): void {
  const service = tx.get("service", task.serviceId);
  replaceOnRequest(tx, task, cause, reason, service && storedInputs(service, tx, wall), wall);
}
