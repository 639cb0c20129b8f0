/**
 * Attachments of standalone containers to attachable networks. The managers respond to an address request with an
 * "attachment task" for this node: its assignment contains the address, and its removal releases it. The task runs
 * nothing; it represents a container that the engine connects itself.
 */
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { Emitter } from "../../base/async.ts";
import type { TaskController } from "../types.ts";

export class Attachments {
  /** Emitted when a task arrives with its addresses. */
  readonly arrivals = new Emitter<void>();
  #assigned = new Map<string, Task>();
  #waiting = new Map<string, PromiseWithResolvers<Task>>();
  /** Resolved when the container no longer needs its address. */
  #detached = new Map<string, PromiseWithResolvers<void>>();

  /** Resolves with the task once it is assigned here with its addresses. */
  async wait(id: string, signal: AbortSignal): Promise<Task> {
    const assigned = this.#assigned.get(id);
    if (assigned) return assigned;
    signal.throwIfAborted();
    const waiter = Promise.withResolvers<Task>();
    this.#waiting.set(id, waiter);
    const onAbort = () => waiter.reject(signal.reason);
    signal.addEventListener("abort", onAbort, { once: true });
    try {
      return await waiter.promise;
    } finally {
      signal.removeEventListener("abort", onAbort);
      this.#waiting.delete(id);
    }
  }

  /** The tasks that arrived in this run of the daemon and have not been detached. */
  assigned(): Task[] {
    return [...this.#assigned.values()];
  }

  /**
   * Completes the task of a container that no longer needs its address. The task remains until the managers remove it.
   */
  detached(id: string): void {
    this.#assigned.delete(id);
    this.#end(id).resolve();
  }

  #end(id: string): PromiseWithResolvers<void> {
    const end = this.#detached.get(id) ?? Promise.withResolvers<void>();
    this.#detached.set(id, end);
    return end;
  }

  /** The controller for attachment tasks. */
  controller(task: Task): TaskController {
    let current = task;
    const gone = async () => {
      this.#assigned.delete(task.id);
      this.#waiting.get(task.id)?.reject(new Error("the attachment was removed by the managers"));
    };
    const forget = () => this.#detached.delete(task.id);
    return {
      async update(changed) {
        current = changed;
      },
      async prepare() {},
      start: async () => {
        this.#assigned.set(task.id, current);
        this.#waiting.get(task.id)?.resolve(current);
        this.arrivals.emit();
      },
      wait: (signal) =>
        new Promise((resolve, reject) => {
          if (signal.aborted) reject(signal.reason);
          signal.addEventListener("abort", () => reject(signal.reason), { once: true });
          void this.#end(task.id).promise.then(resolve);
        }),
      shutdown: gone,
      async remove() {
        await gone();
        forget();
      },
      async close() {},
      status: () => undefined,
      async *logs() {},
    };
  }
}
