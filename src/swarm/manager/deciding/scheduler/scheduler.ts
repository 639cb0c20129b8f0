/** The scheduler assigns a node to each PENDING task, or records in its status why none is suitable. */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { isStateful } from "../../../volumes/storage.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore, StoreChange } from "../../../store/store.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { isDesiredRunning, isOnNode } from "../../common/tasks.ts";
import { NodeSet } from "./nodes.ts";
import { type Decision, type Refuse, schedulePass, serviceHold } from "./pass.ts";
import { yieldingTasks } from "./precedence.ts";
import type { SchedulingRules } from "./rules.ts";

/**
 * Free resources change with every task that starts or stops. Each pass updates the amounts in the errors of this many
 * pending tasks; the others keep those of their status timestamp.
 */
const MAX_NEW_AMOUNTS = 20;
/** Long enough to batch tasks that arrive together, and short enough not to delay a service. */
const DEBOUNCE_MS = 1;

const isWaiting = (task: Task) => task.status?.state === TaskState.PENDING && task.desiredState <= TaskState.COMPLETE;

export class Scheduler {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  /** The pending tasks, and why each was last refused. */
  readonly #waiting = new Map<string, { cause?: string }>();
  readonly #untried = new Set<string>();
  /** Set when a node or its tasks have changed since all pending tasks were last tried. */
  #retryAll = true;
  #nodes: NodeSet;
  readonly #rules: SchedulingRules;

  /** With `retry`, the rules make the scheduler try a pending task again. */
  constructor(
    store: ObjectStore,
    clock: Clock,
    log: Logger,
    rulesOf: (retry: (taskId: string) => void) => SchedulingRules,
  ) {
    this.#rules = rulesOf((taskId) => {
      this.#untried.add(taskId);
      this.#loop.mark();
    });
    this.#store = store;
    this.#clock = clock;
    this.#log = log;
    this.#nodes = NodeSet.of(store.view);
    this.#loop = new ReconcileLoop({
      name: "scheduler",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () =>
        this.#tick().catch((error) => {
          this.#rebuildNodes();
          for (const id of this.#waiting.keys()) this.#waiting.set(id, {});
          throw error;
        }),
    });
    for (const task of store.view.all("task")) if (isWaiting(task)) this.#waiting.set(task.id, {});
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    this.#loop.mark();
  }

  get nodes(): NodeSet {
    return this.#nodes;
  }

  get pendingTasks(): Task[] {
    return [...this.#waiting.keys()].flatMap((id) => this.#store.view.get("task", id) ?? []);
  }

  close(): void {
    this.#stopWatching();
    this.#rules.close();
    this.#loop.close();
  }

  #onCommit(changes: StoreChange[]): void {
    for (const change of changes) {
      if (this.#nodes.apply(change, this.#store.view, this.#clock.steady())) this.#retryAll = true;
      if (change.kind === "service" && change.old && serviceHold(change.old) !== serviceHold(change.object))
        this.#retryAll = true;
      if (change.kind !== "task") continue;
      const { id } = change.object;
      if (change.action === "remove" || !isWaiting(change.object)) {
        this.#waiting.delete(id);
        this.#rules.forget(id);
      } else if (!this.#waiting.has(id) || change.old?.desiredState !== change.object.desiredState) {
        this.#waiting.set(id, {});
        this.#untried.add(id);
      }
    }
    if (this.#rules.observe(changes)) this.#retryAll = true;
    if (this.#untried.size > 0 || (this.#retryAll && this.#waiting.size > 0)) this.#loop.mark();
  }

  /** The tasks to try now. An unschedulable task is retried only after a change that could help it. */
  #due(): Task[] {
    const ids = [...(this.#retryAll ? this.#waiting.keys() : this.#untried)];
    this.#retryAll = false;
    this.#untried.clear();
    const pending = ids.flatMap((id) => this.#store.view.get("task", id) ?? []).filter(isWaiting);
    const yielding = yieldingTasks(pending, this.#store.view);
    for (const { id } of yielding) this.#untried.add(id);
    return pending.filter((task) => !yielding.has(task));
  }

  /** Rebuilds the node set after reservations that were not committed. */
  #rebuildNodes(): void {
    this.#nodes = NodeSet.of(this.#store.view);
    this.#retryAll = true;
  }

  async #tick(): Promise<void> {
    const now = this.#clock.steady();
    const reasons = new Map<string, string>();
    let newAmounts = 0;
    const refuse: Refuse = ({ id, status }, reason, cause = reason) => {
      const isSameCause = this.#waiting.get(id)?.cause === cause;
      this.#waiting.set(id, { cause });
      if (status?.err === reason) return;
      if (!isSameCause || newAmounts++ < MAX_NEW_AMOUNTS) reasons.set(id, reason);
    };
    const placements = this.#rules.runPass(this.#due(), (due, rules) =>
      schedulePass(due, { view: this.#store.view, nodes: this.#nodes, rules, now, refuse }),
    );
    await this.#write(placements, reasons);
    await this.#rules.finishPass();
  }

  async #write(placements: Decision[], reasons: Map<string, string>): Promise<void> {
    const timestamp = timestampFromMs(this.#clock.now());
    let lost = false;
    const slotOf = slotReader(this.#store.view);
    await Promise.all([
      this.#store.batch(placements, (tx, { task: { id }, nodeId, generic, message }) => {
        const task = tx.get("task", id);
        const node = tx.get("node", nodeId);
        const isDue = task && node && isWaiting(task) && !tx.get("service", task.serviceId)?.stopped;
        const fields = isDue && this.#rules.assign(tx, task, node);
        if (!task?.status || !fields) {
          lost = true;
          return;
        }
        const status = { ...task.status, state: TaskState.ASSIGNED, message, err: "", timestamp };
        tx.update("task", {
          ...task,
          ...fields,
          ...(awaitsPredecessor(task, nodeId, slotOf) && { desiredState: TaskState.READY }),
          nodeId,
          status,
          assignedGenericResources: [...generic],
        });
      }),
      this.#store.batch([...reasons], (tx, [id, err]) => {
        const task = tx.get("task", id);
        if (!task?.status || !isWaiting(task) || task.status.err === err) return;
        tx.update("task", { ...task, status: { ...task.status, err, timestamp } });
      }),
    ]);
    if (placements.length > 0)
      this.#log.debug("placed tasks", { placed: placements.length, waiting: this.#waiting.size });
    if (lost) {
      this.#rebuildNodes();
      if (this.#waiting.size > 0) this.#loop.mark();
    }
  }
}

/** The tasks of a task's slot. Each service's tasks are grouped once. */
function slotReader(view: Reader): (task: Task) => Task[] {
  const services = new Map<string, Map<bigint, Task[]>>();
  return ({ serviceId, slot }) => {
    const slots = services.get(serviceId) ?? Map.groupBy(view.tasksOfService(serviceId), (task) => task.slot);
    services.set(serviceId, slots);
    return slots.get(slot) ?? [];
  };
}

/**
 * A stateful task that was pending when its predecessor's node returned goes back to READY, because Docker's agents would
 * start it while the old one runs. No node has seen its desired state yet, so lowering it is safe.
 */
const awaitsPredecessor = (task: Task, nodeId: string, slotOf: (task: Task) => Task[]): boolean =>
  task.nodeId === "" &&
  task.desiredState === TaskState.RUNNING &&
  !task.startFirst &&
  isStateful(task) &&
  slotOf(task).some((other) => other.nodeId === nodeId && isOnNode(other) && !isDesiredRunning(other));
