/**
 * The constraint enforcer rejects tasks whose node no longer meets their constraints or reservations (changed labels,
 * fewer resources). The orchestrator then replaces them on other nodes. A node is checked when it changes, and when a
 * leader starts.
 */
import type { Node, Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../../../base/log.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { isStateful } from "../../../volumes/storage.ts";
import type { Reader } from "../../../store/memory.ts";
import type { ObjectStore, StoreChange } from "../../../store/store.ts";
import { dataWait, evict, pinInputs } from "../volumes/index.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { constraintsOf, meets } from "../records/constraints.ts";
import { HeldResources, stillHas } from "../scheduler/generic.ts";
import { genericOf } from "../scheduler/nodes.ts";
import { isDesiredRunning, isLost, isOnNode, byAge } from "../../common/tasks.ts";
import { awaitsPrerequisites } from "../plan/updates/prerequisites.ts";
import { endTask } from "../plan/slots/stops.ts";

const DEBOUNCE_MS = 100;

/**
 * The tasks that must leave a node. This function is pure. The service's current placement applies, because a task that
 * satisfies new constraints is not replaced and retains its old spec.
 */
export function misplaced(
  node: Node,
  tasks: readonly Task[],
  service: (id: string) => Service | undefined,
  awaitsUpdate = (_task: Task) => false,
): Task[] {
  // The orchestrator handles drained nodes, and a paused node retains its tasks.
  if (isLost(node) || node.spec?.availability !== NodeSpec_Availability.ACTIVE) return [];
  const has = node.description?.resources;
  let cpus = has?.nanoCpus ?? 0n;
  let memory = has?.memoryBytes ?? 0n;
  const generic = new HeldResources();
  const result: Task[] = [];
  for (const task of [...tasks].sort(byAge)) {
    if (!isOnNode(task) || !isDesiredRunning(task) || task.spec?.runtime.case === "attachment") continue;
    const wants = task.spec?.resources?.reservations;
    const fits =
      !has ||
      !wants ||
      (wants.nanoCpus <= cpus && wants.memoryBytes <= memory && stillHas(has.generic, generic, genericOf(task)));
    // A job's run keeps the spec that it began with.
    const current = task.jobIteration ? undefined : service(task.serviceId);
    const isAllowed = meets(node, constraintsOf(current?.spec?.task ?? task.spec) ?? []) || awaitsUpdate(task);
    if (!fits || !isAllowed) {
      result.push(task);
      continue;
    }
    cpus -= wants?.nanoCpus ?? 0n;
    memory -= wants?.memoryBytes ?? 0n;
    generic.count(genericOf(task), 1);
  }
  return result;
}

/**
 * The misplaced tasks, except those that are left to their update: a change of the spec has excluded them, and not the
 * node's change from `before`. This function is pure.
 */
export function tasksToEvict(node: Node, before: Node, view: Reader): Task[] {
  const awaitsUpdate = (task: Task) => {
    const service = view.get("service", task.serviceId);
    if (!service) return false;
    if (dataWait(task, pinInputs(service, view))) return true;
    return meets(node, constraintsOf(task.spec) ?? []) && !meets(before, constraintsOf(service.spec?.task) ?? []);
  };
  const tasks = view.tasksOfNode(node.id);
  const byOwnSpec = misplaced(node, tasks, () => undefined);
  // The constraints of a spec that waits for its prerequisites are not in force yet.
  return misplaced(node, tasks, (service) => view.get("service", service), awaitsUpdate).filter((task) => {
    const service = view.get("service", task.serviceId);
    return byOwnSpec.includes(task) || !service || !awaitsPrerequisites(service, view);
  });
}

export class Enforcer {
  readonly #store: ObjectStore;
  readonly #clock: Clock;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  /** The nodes to check, each as it was before its changes. */
  readonly #dirty = new Map<string, Node>();

  constructor(store: ObjectStore, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clock = clock;
    this.#loop = new ReconcileLoop({
      name: "constraint enforcer",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () => this.#tick(),
    });
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    for (const node of store.view.all("node")) this.#dirty.set(node.id, node);
    this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#loop.close();
  }

  #onCommit(changes: StoreChange[]): void {
    for (const { kind, action, object, old } of changes) {
      if (kind !== "node" || action !== "update") continue;
      if (object.spec === old?.spec && object.description === old?.description && object.role === old?.role) continue;
      if (!this.#dirty.has(object.id)) this.#dirty.set(object.id, old ?? object);
      this.#loop.mark();
    }
  }

  async #tick(): Promise<void> {
    const { view } = this.#store;
    const tasks = [...this.#dirty].flatMap(([id, before]) => {
      const node = view.get("node", id);
      return node ? tasksToEvict(node, before, view) : [];
    });
    this.#dirty.clear();
    await this.#store.batch(tasks, (tx, { id }) => {
      const task = tx.get("task", id);
      if (!task || !isOnNode(task) || !isDesiredRunning(task)) return;
      // A rejected task counts as stopped immediately. A stateful task, or one on a disconnected node, is evicted
      // instead, so that its node has to confirm the stop.
      const mustConfirm = isStateful(task) || tx.get("node", task.nodeId)?.status?.state !== NodeStatus_State.READY;
      const err = "assigned node no longer meets constraints";
      if (mustConfirm && task.desiredState >= TaskState.RUNNING) {
        // Store the error with a job's task, because the run reports it as its reason for failing.
        return evict(tx, task, "eviction", this.#clock.now(), task.jobIteration && err);
      }
      const end = { state: TaskState.REJECTED, message: "task rejected by constraint enforcer", err };
      endTask(tx, task, end, this.#clock.now());
    });
  }
}
