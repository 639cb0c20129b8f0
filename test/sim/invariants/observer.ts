/**
 * What invariants may look at: the containers, the objects as a client could list them, and what the operator asked for.
 * Nothing in this folder imports code from `src/`, or a wrong predicate there would vouch for itself.
 */
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { SimCluster } from "../cluster/cluster.ts";
import { type ContainerEvent, hasPlugin, type SimContainer } from "../fakes/machine.ts";
import type { Intent, Operator } from "../scenario/operator.ts";
import { isGlobal, meetsConstraint } from "../scenario/workload.ts";

/** Subscribes to what it needs, and calls `fail` with a description of each violation. */
export type Invariant = (swarm: Observer, fail: (message: string) => void) => void;

export const stateOf = (task: Task | undefined): TaskState => task?.status?.state ?? TaskState.NEW;
export const isWanted = (task: Task): boolean => task.desiredState < TaskState.SHUTDOWN;
export const isLive = (task: Task): boolean => isWanted(task) && stateOf(task) <= TaskState.RUNNING;
export const isUp = (task: Task): boolean => isWanted(task) && stateOf(task) === TaskState.RUNNING;
/** The error column of `docker service ps`. */
export const reasonOf = (task: Task): string => task.status?.err || task.waitReason;
export const taskName = (task: Task): string => `${task.serviceAnnotations?.name}.${task.slot}.${task.id.slice(0, 4)}`;

export function replicasOf({ spec }: Service): number {
  if (spec?.mode.case === "replicatedJob") return Number(spec.mode.value.totalCompletions);
  return spec?.mode.case === "replicated" ? Number(spec.mode.value.replicas) : 0;
}

export class Observer {
  readonly cluster: SimCluster;
  readonly operator: Operator;
  /** The last version of every task that has existed, oldest task first. */
  readonly tasks = new Map<string, Task>();
  readonly createdAt = new Map<string, number>();
  /** The latest container of every task, by the task's id. After a restore, a task can be placed a second time. */
  readonly containers = new Map<string, SimContainer>();
  /** When each node was last seen down. */
  readonly downAt = new Map<string, number>();
  /** When each node was last seen down, unknown, paused or drained. */
  readonly #unavailableAt = new Map<string, number>();

  constructor(cluster: SimCluster, operator: Operator) {
    this.cluster = cluster;
    this.operator = operator;
    this.onTask((task, old) => {
      this.tasks.set(task.id, task);
      if (!old) this.createdAt.set(task.id, cluster.now);
    });
    cluster.containerEvents.on(
      ({ action, container }) => action === "create" && this.containers.set(container.taskId, container),
    );
    cluster.changes.on(({ kind, object, old }) => {
      if (kind !== "node") return;
      if ([object, old].some((node) => node?.status?.state === NodeStatus_State.DOWN))
        this.downAt.set(object.id, cluster.now);
      const hasChanged =
        object.status?.state !== old?.status?.state || object.spec?.availability !== old?.spec?.availability;
      if (hasChanged) this.#unavailableAt.set(object.id, cluster.now);
    });
  }

  get now(): number {
    return this.cluster.now;
  }

  get view() {
    return this.cluster.view;
  }

  get running(): SimContainer[] {
    return this.cluster.hosts.flatMap(({ machine }) => machine.running);
  }

  onTask(listener: (task: Task, old: Task | undefined) => void): void {
    this.cluster.changes.on(
      ({ kind, action, object, old }) => kind === "task" && action !== "remove" && listener(object, old),
    );
  }

  onService(listener: (service: Service, old: Service | undefined) => void): void {
    this.cluster.changes.on(
      ({ kind, action, object, old }) => kind === "service" && action !== "remove" && listener(object, old),
    );
  }

  onContainer(wanted: ContainerEvent["action"], listener: (container: SimContainer, task: Task) => void): void {
    this.cluster.containerEvents.on(
      ({ action, container }) => action === wanted && listener(container, this.taskOf(container)),
    );
  }

  /** Reports each description that `find` keeps returning for `ms` without a fault. */
  onLasting(ms: number, find: () => string[], report: (description: string) => void): void {
    let since = new Map<string, number>();
    this.cluster.time.every(1_000, () => {
      since = new Map((this.isCalm() ? find() : []).map((found) => [found, since.get(found) ?? this.now]));
      for (const [found, at] of since) if (this.now - at >= ms) report(`for ${ms / 1000} s: ${found}`);
    });
  }

  /** Whether the last fault ended so long ago that all nodes have reconnected. */
  isCalm(): boolean {
    return this.now > this.cluster.faultyUntil + 20_000;
  }

  taskOf({ taskId }: SimContainer): Task {
    return this.tasks.get(taskId) as Task;
  }

  intentOf(object: Task | Service): Intent {
    return this.operator.intentOf(("slot" in object ? object.serviceAnnotations : object.spec?.annotations)?.labels);
  }

  /** It survives the removal of the service, as its volumes do. */
  slotOf(task: Task): string {
    return `${task.serviceAnnotations?.name}.${isGlobal(this.intentOf(task).definition) ? task.nodeId : task.slot}`;
  }

  /** The tasks that came before and after this one in its slot. */
  neighboursOf(task: Task): { before: Task[]; after: Task[] } {
    const slot = [...this.tasks.values()].filter(
      (one) => one.serviceId === task.serviceId && this.slotOf(one) === this.slotOf(task),
    );
    const at = slot.findIndex(({ id }) => id === task.id);
    return { before: slot.slice(0, at), after: slot.slice(at + 1) };
  }

  /** Whether the node has been ready and active for `ms`. Decisions take a moment to be written. */
  isAvailable(host: string, ms = 5_000): boolean {
    const node = this.view.get("node", host);
    const isNow =
      node?.status?.state === NodeStatus_State.READY && node.spec?.availability === NodeSpec_Availability.ACTIVE;
    return isNow && this.now - (this.#unavailableAt.get(host) ?? 0) >= ms;
  }

  isDrained(host: string): boolean {
    return this.view.get("node", host)?.spec?.availability === NodeSpec_Availability.DRAIN;
  }

  /** Whether Docker's scheduler could put the task there. */
  fits(task: Task, host: string): boolean {
    const { definition } = this.intentOf(task);
    const others = this.view.tasksOfNode(host).filter((one) => one.id !== task.id && stateOf(one) <= TaskState.RUNNING);
    const hasHostPort = (one: Task) => one.endpoint?.ports.some(({ publishedPort }) => publishedPort === 8080);
    if (hasHostPort(task) && others.some(hasHostPort)) return false;
    if (definition.onePerNode && others.some((one) => one.serviceId === task.serviceId && isWanted(one))) return false;
    if (definition.mount === "plugin" && !hasPlugin(host)) return false;
    const [constraint] = task.spec?.placement?.constraints ?? [];
    return this.isAvailable(host) && meetsConstraint({ constraint: constraint as never }, host);
  }

  /** Whether the operator has begun such an operation since then. */
  didSince(at: number, ...operations: string[]): boolean {
    return this.operator.history.some((one) => one.at >= at && operations.includes(one.do));
  }
}
