/** The scheduler's counterpart for tasks with data. It remembers which tasks wait, and what the nodes were asked. */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { Clock } from "../../../../../base/time/clock.ts";
import type { ObjectStore, StoreChange } from "../../../../store/store.ts";
import type { Transaction } from "../../../../store/transaction.ts";
import { isAccessTask } from "../../../../volumes/access.ts";
import type { NodeCallers } from "../../../../volumes/volume-search.ts";
import type { PassRules, SchedulingRules } from "../../scheduler/rules.ts";
import { failJob, lostRestore } from "../moves/access.ts";
import { recordVolumesWithOptions } from "../pins/changes.ts";
import { assignWithData, concernsAccessJobs, freesPinned, mayConcernData } from "./assignment.ts";
import { NewStacks } from "./new-stacks.ts";
import { PinnedPlacer } from "./placer.ts";
import { SEARCH_LIFETIME_MS, VolumeSearches } from "./volume-searches.ts";

export class DataScheduling implements SchedulingRules {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #retry: (taskId: string) => void;
  readonly #searches: VolumeSearches | undefined;
  readonly #stacks: NewStacks;
  /** The pending tasks that wait for another writer or for a copy of their volume. */
  readonly #awaitingData = new Set<string>();
  /** The pending jobs with `skein.volume.access`, whose placement depends on the pins of other services. */
  readonly #accessJobs = new Set<string>();
  /** The tasks for which room was kept when tasks that need room were last tried. */
  readonly #roomHolders = new Set<string>();
  /** That of the pass that is being written. */
  #placer: PinnedPlacer | undefined;
  readonly #lostRestores: [taskId: string, reason: string][] = [];
  #cancelTimer: (() => void) | undefined;

  /** `retry` makes the scheduler try a pending task again. Without `callers`, no node is searched for volumes. */
  constructor(store: ObjectStore, clock: Clock, callers: NodeCallers | undefined, retry: (taskId: string) => void) {
    this.#store = store;
    this.#clock = clock;
    this.#retry = retry;
    this.#searches = callers && new VolumeSearches(callers, clock, retry);
    this.#stacks = new NewStacks(clock, retry);
  }

  close(): void {
    this.#stacks.close();
    this.#cancelTimer?.();
  }

  /** Retries the tasks that the changes may help. Returns whether all pending tasks must be tried again. */
  observe(changes: readonly StoreChange[]): boolean {
    for (const { kind, action, object } of changes) {
      if (kind === "service" && action === "create") this.#stacks.onCreated(object);
    }
    if (this.#accessJobs.size > 0 && changes.some(concernsAccessJobs)) this.#retryAll(this.#accessJobs);
    if (this.#awaitingData.size > 0 && changes.some(mayConcernData)) this.#retryAll(this.#awaitingData);
    const mayFreeRoom = ({ kind, object }: StoreChange) => kind !== "task" || this.#roomHolders.has(object.id);
    if (this.#roomHolders.size === 0 || !changes.some(mayFreeRoom)) return changes.some(freesPinned);
    this.#roomHolders.clear();
    return true;
  }

  #retryAll(ids: ReadonlySet<string>): void {
    for (const id of ids) this.#retry(id);
  }

  forget(taskId: string): void {
    this.#searches?.forget(taskId);
    this.#awaitingData.delete(taskId);
    this.#accessJobs.delete(taskId);
  }

  /** A restore whose node is down is not placed, and `finishPass` fails it. */
  runPass<T>(tasks: readonly Task[], pass: (due: Task[], rules: PassRules) => T): T {
    const due = tasks.filter((task) => {
      this.#awaitingData.delete(task.id);
      if (isAccessTask(task)) this.#accessJobs.add(task.id);
      const reason = lostRestore(task, this.#store.view);
      if (reason) this.#lostRestores.push([task.id, reason]);
      return !reason;
    });
    const inputs = { searches: this.#searches, stacks: this.#stacks, awaitingData: this.#awaitingData };
    this.#placer = new PinnedPlacer(this.#store.view, inputs);
    const result = pass(due, this.#placer);
    for (const id of this.#placer.roomHolders) this.#roomHolders.add(id);
    void this.#searches?.start(() => this.#store.view);
    if (this.#awaitingData.size > 0) {
      this.#cancelTimer ??= this.#clock.after(SEARCH_LIFETIME_MS, () => {
        this.#cancelTimer = undefined;
        this.#retryAll(this.#awaitingData);
      });
    }
    return result;
  }

  assign(tx: Transaction, task: Task, node: Node): Partial<Task> | undefined {
    return assignWithData(tx, task, node, this.#clock.now(), this.#placer?.remarks.get(task.id));
  }

  async finishPass(): Promise<void> {
    const withOptions = this.#placer?.withOptions ?? [];
    this.#placer = undefined;
    await this.#store.batch(withOptions, (tx, { serviceId, volumes }) =>
      recordVolumesWithOptions(tx, serviceId, volumes, this.#clock.now()),
    );
    await this.#store.batch(this.#lostRestores.splice(0), (tx, [jobTaskId, reason]) =>
      failJob(tx, { jobTaskId }, reason, this.#clock.now()),
    );
  }
}
