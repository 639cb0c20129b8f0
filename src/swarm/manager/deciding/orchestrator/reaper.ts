/**
 * The task reaper deletes stopped tasks that are marked for removal, orphaned tasks, and tasks beyond the history
 * limit.
 */

import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Logger } from "../../../../base/log.ts";
import { withFailuresOf } from "../../../status/failures.ts";
import type { StoreChange, ObjectStore } from "../../../store/store.ts";
import { TASK_HISTORY } from "../../common/defaults.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { isOver, slotOf, stateOf, byAge } from "../../common/tasks.ts";
import { taskVersionKey } from "../records/revision.ts";
import { lastHolder, changeSlot, placeKey, lastTaskForgotten } from "../records/slot.ts";
import { isOfCurrentRun } from "../jobs/record.ts";

const DEBOUNCE_MS = 100;

/** Whether no node runs the task: it is terminal or was never assigned. */
const isInactive = (task: Task) => stateOf(task) >= TaskState.COMPLETE || stateOf(task) < TaskState.ASSIGNED;

const isWaiting = (task: Task | undefined) => task?.desiredState === TaskState.READY;

/** Whether the task can be deleted regardless of the other tasks in its slot. */
function isReapable(task: Task): boolean {
  if (stateOf(task) === TaskState.ORPHANED) return true;
  // An attachment has no service that needs its exit status.
  if (task.serviceId === "") return isOver(task);
  return task.desiredState === TaskState.REMOVE && isInactive(task);
}

/** The tasks of one slot beyond the history limit, oldest first. Running tasks are never included, nor is the slot's last, which shows its state. */
function surplusHistory(slot: readonly Task[], limit: number): Task[] {
  if (limit < 0 || slot.length <= limit) return [];
  const sorted = slot.toSorted(byAge);
  const last = lastHolder(sorted);
  const past = sorted.filter((task) => task !== last && task.desiredState > TaskState.COMPLETE && isInactive(task));
  // The task before a waiting one shows why it waits.
  if (slot.some(isWaiting)) past.pop();
  return past.slice(0, slot.length - limit);
}

/** Chooses the task that inherits what is shown of a slot's deleted tasks, preferably one that has ended too. */
function heirAmong(kept: readonly Task[]): Task | undefined {
  const sorted = kept.toSorted(byAge);
  return sorted.findLast(isOver) ?? sorted.at(-1);
}

/** The report of a rebalance would otherwise lose the slot, and could show a cancelled move as a success. */
function withCancelledRebalanceOf({ move }: Task, heir: Task): Task {
  if (!move?.cancelled || !move.requestedAt || heir.move) return heir;
  return { ...heir, move: { ...move, to: "", begunAt: undefined } };
}

export class Reaper {
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #clock: Clock;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  readonly #reapable = new Set<string>();
  readonly #slots = new Set<string>();

  constructor(store: ObjectStore, clusterId: string, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clusterId = clusterId;
    this.#clock = clock;
    this.#loop = new ReconcileLoop({
      name: "task reaper",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () => this.#tick(),
    });
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    for (const task of store.view.all("task")) this.#consider(task);
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }

  #onCommit(changes: StoreChange[]): void {
    for (const { kind, action, object, old } of changes) {
      if (kind === "task" && action !== "remove") this.#consider(object, isWaiting(old) && !isWaiting(object));
    }
  }

  #consider(task: Task, hasWaited = false): void {
    if (isReapable(task)) this.#reapable.add(task.id);
    else if ((hasWaited || task.desiredState > TaskState.COMPLETE) && task.serviceId)
      this.#slots.add(`${task.serviceId} ${slotOf(task)}`);
    else return;
    this.#loop.mark();
  }

  async #tick(): Promise<void> {
    const { view } = this.#store;
    const limit = Number(
      view.get("cluster", this.#clusterId)?.spec?.orchestration?.taskHistoryRetentionLimit ?? BigInt(TASK_HISTORY),
    );
    const doomed = new Set(this.#reapable);
    this.#reapable.clear();
    const heirs = new Map<string, string>();
    const byService = Map.groupBy([...this.#slots], (key) => key.split(" ")[0] ?? "");
    this.#slots.clear();
    for (const [serviceId, keys] of byService) {
      const service = view.get("service", serviceId);
      // A job's earlier runs must not displace the attempts of the current one. `jobs.ts` limits them.
      const tasks = view.tasksOfService(serviceId).filter((task) => !service || isOfCurrentRun(task, service));
      const slots = Map.groupBy(tasks, (task) => `${serviceId} ${slotOf(task)}`);
      for (const key of keys) {
        const slot = slots.get(key) ?? [];
        const surplus = surplusHistory(slot, limit);
        for (const { id } of surplus) doomed.add(id);
        const remaining = slot.filter(({ id }) => !doomed.has(id));
        for (const task of surplus) {
          // Another version must not be blamed for this one's failures.
          const isRelated = (other: Task) =>
            !service || taskVersionKey(service, other) === taskVersionKey(service, task);
          const heir = heirAmong(remaining.filter(isRelated));
          if (heir) heirs.set(task.id, heir.id);
        }
      }
    }
    await this.#store.batch([...doomed], (tx, id) => {
      const task = tx.get("task", id);
      const heir = tx.get("task", heirs.get(id) ?? "");
      if (!task) return;
      const updated = heir && withCancelledRebalanceOf(task, withFailuresOf(task, heir, this.#clock.now()) ?? heir);
      if (updated && updated !== heir) tx.update("task", updated);
      tx.remove("task", id);
      // Nothing is known of an orphaned task's end, so its slot starts afresh.
      const service = stateOf(task) === TaskState.ORPHANED && tx.get("service", task.serviceId);
      if (service) changeSlot(tx, service.id, placeKey(task, service), [lastTaskForgotten(task)]);
    });
  }
}
