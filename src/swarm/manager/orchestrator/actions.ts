/** What a planner wants done with the tasks of one service, and the doing of it. */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Transaction } from "../../store/transaction.ts";

/** Writes per step: what is left over is for the next one. */
const MAX_WRITES = 1000;

export class Actions {
  readonly created: Task[] = [];
  readonly desired = new Map<string, TaskState>();
  /** New values of `Task.waitReason`, by task id. */
  readonly waitReasons = new Map<string, string>();
  /** Changes of the service itself. */
  service: ((service: Service) => Service) | undefined;
  /** When to look again although nothing happened, steady milliseconds. */
  wakeAt = Number.POSITIVE_INFINITY;

  create(task: Task): Task {
    this.created.push(task);
    return task;
  }

  want(task: Task, state: TaskState): void {
    if (task.desiredState >= state) return;
    this.desired.set(task.id, state);
  }

  /** One that is only about to be made is not made. */
  giveUp(task: Task, state: TaskState): void {
    const at = this.created.indexOf(task);
    if (at >= 0) this.created.splice(at, 1);
    else this.want(task, state);
  }

  wake(at: number): void {
    this.wakeAt = Math.min(this.wakeAt, at);
  }

  get isEmpty(): boolean {
    return this.created.length === 0 && this.desired.size + this.waitReasons.size === 0 && this.service === undefined;
  }

  /**
   * Writes the actions, or so many of them as fit into a step; gives the others. A desired state never goes back.
   * `planned`: the service as the planner saw it.
   */
  apply(tx: Transaction, planned: Service | undefined): Actions {
    const service = planned && tx.get("service", planned.id);
    const left = new Actions();
    let room = MAX_WRITES;
    for (const [id, state] of this.desired) {
      if (room-- <= 0) {
        left.desired.set(id, state);
        continue;
      }
      const task = tx.get("task", id);
      if (task && task.desiredState < state) tx.update("task", { ...task, desiredState: state });
    }
    for (const [id, waitReason] of this.waitReasons) {
      const task = tx.get("task", id);
      if (room-- <= 0) left.waitReasons.set(id, waitReason);
      else if (task) tx.update("task", { ...task, waitReason });
    }
    if (!service) return left;
    for (const task of this.created) {
      if (room-- > 0) tx.create("task", task);
      else left.created.push(task);
    }
    // What became of an update says nothing of one that a user has made meanwhile.
    if (this.service && service.spec === planned.spec) tx.update("service", this.service(service));
    return left;
  }
}
