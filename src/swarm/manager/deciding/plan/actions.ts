/** Collects the store writes for the steps of one service's plan, and applies them in transactions of limited size. */
import { create, equals } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import {
  type Rollout,
  RolloutSchema,
  type Service,
  type Task,
  TaskMoveSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { relabelled } from "../../../policy/specs.ts";
import type { Transaction } from "../../../store/transaction.ts";
import { isToMove, slotOf } from "../../common/tasks.ts";
import type { TaskStop } from "./slots/slot.ts";
import type { StoreStep } from "./slots/steps.ts";
import { desiredStateAfter, endIfUnassigned } from "./slots/stops.ts";
import { datedBefore, hasOutdatedPolicy } from "./tasks/task.ts";
import type { ServiceEdit } from "../records/update-status.ts";
import { waitText } from "./slots/wait-texts.ts";
import { storedRollout } from "../records/rollout.ts";
import {
  type SlotChange,
  taskCreated,
  changeSlot,
  slotEnded,
  taskStopped,
  placeKey,
  replacementEnded,
} from "../records/slot.ts";
import { turnChanged } from "../records/turn.ts";

/** Once a transaction has this many writes, the remaining slots are left for the next transaction. */
const MAX_WRITES = 1000;

/** One write of a task. `service` is the task's service as stored now, or undefined if it was removed. */
type TaskWrite = (tx: Transaction, service: Service | undefined) => void;

/** Stores a changed service with its pins, because an automatic rollback may undo a rename, or bring a volume back. */
type StoreService = (tx: Transaction, before: Service, after: Service) => void;

interface SlotWrites {
  readonly tasks: TaskWrite[];
  readonly record: SlotChange[];
}

export class Actions {
  readonly #serviceId: string;
  /** The service as the plan saw it; undefined if it was removed. */
  readonly #planned: Service | undefined;
  /**
   * The writes, grouped by slot. A slot's writes share a transaction, so that a new leader never finds a stopped task
   * without its replacement.
   */
  readonly #writes = new Map<string, SlotWrites>();
  /** New values of `Task.waitReason`, by task id. */
  readonly #waitReasons = new Map<string, string>();
  /** A change to the service itself. */
  service: ServiceEdit | undefined;
  /** The new `Service.rollout`, without the slots in `#joining`. */
  #rollout: Rollout | undefined;
  readonly #joining: string[] = [];

  constructor(planned: Service | undefined, serviceId = planned?.id ?? "") {
    this.#planned = planned;
    this.#serviceId = serviceId;
  }

  changeRecord(key: string, change: SlotChange): void {
    this.#writesOf(key).record.push(change);
  }

  setRollout(rollout: Rollout): void {
    const stored = this.#planned && storedRollout(this.#planned);
    if (!stored || (stored !== rollout && !equals(RolloutSchema, stored, rollout))) this.#rollout = rollout;
  }

  /** A slot joins the batch in the transaction that begins its update. */
  addToBatch(key: string): void {
    this.#joining.push(key);
  }

  add(step: StoreStep, wall: number): void {
    const { task } = step;
    switch (step.do) {
      case "create":
        this.#write(task, (tx, service) => service && tx.create("task", task));
        this.#record(task, taskCreated(task, step.exited, step.replacement));
        if (step.dueIn !== undefined) this.#record(task, turnChanged(step.dueIn, { wasDue: true }));
        break;
      case "add to history":
        this.#write(task, (tx, service) => service && tx.create("task", task));
        this.#edit(task, (stored) => datedBefore(step.before, stored));
        break;
      case "start":
        this.#raiseDesiredState(task, TaskState.RUNNING);
        break;
      case "stop":
        this.#raiseDesiredState(task, desiredStateAfter(step));
        if (step.isCancelled) this.#edit(task, (stored) => ({ ...stored, neverHeldSlot: true }));
        if (step.isFinal) this.#edit(task, (stored) => ({ ...stored, noRetry: true }));
        if (step.note) this.#edit(task, (stored) => ({ ...stored, evictionReason: step.note ?? "" }));
        if (step.reason === "run ended") this.#write(task, (tx) => endIfUnassigned(tx, task.id, wall));
        this.#recordStop(step);
        break;
      case "begin move": {
        const move = task.move && isToMove(task) ? task.move : create(TaskMoveSchema);
        this.#edit(task, (stored) => ({ ...stored, move: { ...move, begunAt: timestampFromMs(wall) } }));
        break;
      }
      case "cancel move":
        this.#edit(task, (stored) => task.move && { ...stored, move: { ...task.move, cancelled: step.reason } });
        break;
      case "wait":
        if (!this.#waitReasons.has(task.id)) this.#waitReasons.set(task.id, waitText(step.reason));
    }
  }

  /**
   * Completes the plan: stores why each task waits, clears outdated wait reasons, and updates network policy labels.
   */
  finish(service: Service, tasks: readonly Task[]): void {
    for (const task of tasks) {
      const waitReason = this.#waitReasons.get(task.id) ?? "";
      if (waitReason !== task.waitReason) this.#edit(task, (stored) => ({ ...stored, waitReason }));
      if (hasOutdatedPolicy(task, service)) this.#edit(task, (stored, latest) => latest && relabelled(stored, latest));
    }
  }

  get isEmpty(): boolean {
    return (
      this.#writes.size === 0 && this.service === undefined && this.#rollout === undefined && this.#joining.length === 0
    );
  }

  /** Writes as much as fits into one transaction and returns the rest. */
  apply(tx: Transaction, storeService?: StoreService): Actions {
    const planned = this.#planned;
    if (planned) this.#writeRollout(tx, planned);
    const service = planned && tx.get("service", planned.id);
    const left = new Actions(service, this.#serviceId);
    let written = 0;
    for (const [slot, writes] of this.#writes) {
      if (written >= MAX_WRITES) {
        left.#writes.set(slot, writes);
        continue;
      }
      for (const write of writes.tasks) write(tx, service);
      changeSlot(tx, this.#serviceId, slot, service ? writes.record : [slotEnded]);
      written += writes.tasks.length + Math.min(writes.record.length, 1);
    }
    // An update's status does not apply to a newer spec that a user has written meanwhile.
    if (this.service && service && service.spec === planned.spec) storeService?.(tx, service, this.service(service));
    return left;
  }

  /** If a user has deployed meanwhile, the newer record gets only the slots that this plan takes. */
  #writeRollout(tx: Transaction, planned: Service): void {
    const service = (this.#rollout || this.#joining.length > 0) && tx.get("service", planned.id);
    if (!service) return;
    const rollout = (service.spec === planned.spec && this.#rollout) || service.rollout;
    if (!rollout) return;
    const batch = rollout.passed ? [] : [...new Set([...rollout.batch, ...this.#joining])];
    tx.update("service", { ...service, proofs: undefined, rollout: { ...rollout, batch } });
  }

  /** A desired state never decreases. */
  #raiseDesiredState(task: Task, desiredState: TaskState): void {
    if (task.desiredState >= desiredState) return;
    this.#edit(task, (stored) => (stored.desiredState < desiredState ? { ...stored, desiredState } : undefined));
  }

  #edit(task: Task, change: (stored: Task, service: Service | undefined) => Task | undefined): void {
    this.#write(task, (tx, service) => {
      const stored = tx.get("task", task.id);
      const changed = stored && change(stored, service);
      if (changed) tx.update("task", changed);
    });
  }

  #write(task: Task, write: TaskWrite): void {
    this.#writesOf(this.#keyOf(task)).tasks.push(write);
  }

  #record(task: Task, change: SlotChange): void {
    this.changeRecord(this.#keyOf(task), change);
  }

  /** A removed slot's stops recur in each plan until its tasks are deleted, and then change nothing. */
  #recordStop(stop: TaskStop): void {
    const { task } = stop;
    if (task.desiredState >= TaskState.REMOVE) return;
    if (!stop.isFinal) this.#record(task, replacementEnded(task));
    if (!stop.isHandover) this.#record(task, taskStopped(task, desiredStateAfter(stop) === TaskState.REMOVE));
  }

  #keyOf(task: Task): string {
    return this.#planned ? placeKey(task, this.#planned) : slotOf(task);
  }

  #writesOf(key: string): SlotWrites {
    return this.#writes.getOrInsertComputed(key, () => ({ tasks: [], record: [] }));
  }
}
