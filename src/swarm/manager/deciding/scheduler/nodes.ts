/** The scheduler's view of each node, updated incrementally. */
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type GenericResource,
  type PortConfig,
  PortConfig_Protocol,
  PortConfig_PublishMode,
  TaskState,
} from "#proto/docker/swarmkit/types_pb.js";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange } from "../../../store/store.ts";
import { HeldResources } from "./generic.ts";
import { stateOf, isDesiredRunning } from "../../common/tasks.ts";

/** A node is avoided for a service version after this many failures within the window. */
export const MAX_FAILURES = 5;
export const FAILURE_WINDOW_MS = 300_000;

/**
 * Whether a task consumes resources on its node. A task that is pending for a preassigned node does not; otherwise two
 * such tasks could block each other.
 */
const isActive = (task: Task) =>
  stateOf(task) >= TaskState.ASSIGNED && stateOf(task) <= TaskState.RUNNING && task.nodeId !== "";

const versionKey = (task: Task) => `${task.serviceId}@${task.specVersion?.index ?? 0n}`;

export function hostPorts({ endpoint }: Task): string[] {
  // Room is also kept for a task that the allocator has yet to see.
  const ports = endpoint?.ports.length ? endpoint.ports : (endpoint?.spec?.ports ?? []);
  return ports
    .filter((port: PortConfig) => port.publishMode === PortConfig_PublishMode.HOST && port.publishedPort > 0)
    .map((port) => `${PortConfig_Protocol[port.protocol]}/${port.publishedPort}`);
}

/** A task's assigned generic resources, or its requested ones if it was scheduled before assignments were recorded. */
export const genericOf = (task: Task): readonly GenericResource[] =>
  task.assignedGenericResources.length > 0
    ? task.assignedGenericResources
    : (task.spec?.resources?.reservations?.generic ?? []);

export class NodeInfo {
  node: Node;
  readonly tasks = new Map<string, Task>();
  /** The number of tasks of each service that should run here. */
  readonly byService = new Map<string, number>();
  desired = 0;
  nanoCpus = 0n;
  memoryBytes = 0n;
  readonly #generic = new HeldResources();
  readonly ports = new Map<string, number>();
  /** The latest failure times of each service version, the version that failed longest ago first. */
  readonly #failures = new Map<string, number[]>();

  constructor(node: Node) {
    this.node = node;
  }

  add(task: Task): void {
    if (this.tasks.has(task.id) || !isActive(task)) return;
    this.tasks.set(task.id, task);
    this.#count(task, 1);
  }

  remove(id: string): void {
    const task = this.tasks.get(id);
    if (!task) return;
    this.tasks.delete(id);
    this.#count(task, -1);
  }

  /** The generic resources that a task requests, with what is free of each. */
  genericSupply(task: Task) {
    const wanted = task.spec?.resources?.reservations?.generic ?? [];
    return this.#generic.supply(this.node.description?.resources?.generic ?? [], wanted);
  }

  #count(task: Task, sign: 1 | -1): void {
    if (isDesiredRunning(task)) {
      this.desired += sign;
      bump(this.byService, task.serviceId, sign);
    }
    const reserved = task.spec?.resources?.reservations;
    this.nanoCpus += (reserved?.nanoCpus ?? 0n) * BigInt(sign);
    this.memoryBytes += (reserved?.memoryBytes ?? 0n) * BigInt(sign);
    this.#generic.count(genericOf(task), sign);
    for (const port of hostPorts(task)) bump(this.ports, port, sign);
  }

  /** The generic resources that this task would get here; undefined when there are too few. */
  claim(task: Task): GenericResource[] | undefined {
    return this.#generic.claim(
      this.node.description?.resources?.generic ?? [],
      task.spec?.resources?.reservations?.generic ?? [],
    );
  }

  failed(task: Task, now: number): void {
    const key = versionKey(task);
    const times = [...this.#recent(key, now), now].slice(-MAX_FAILURES);
    this.#failures.delete(key);
    this.#failures.set(key, times);
    for (const known of this.#failures.keys()) {
      if (this.#recent(known, now).length > 0) break;
      this.#failures.delete(known);
    }
  }

  /** Whether this version of the service has recently failed here too often. */
  isPenalised(task: Task, now: number): boolean {
    return this.#failures.size > 0 && this.#recent(versionKey(task), now).length >= MAX_FAILURES;
  }

  #recent(key: string, now: number): number[] {
    return (this.#failures.get(key) ?? []).filter((at) => now - at < FAILURE_WINDOW_MS);
  }
}

function bump(map: Map<string, number>, key: string, by: number): void {
  const value = (map.get(key) ?? 0) + by;
  if (value === 0) map.delete(key);
  else map.set(key, value);
}

export class NodeSet {
  readonly #nodes = new Map<string, NodeInfo>();

  static of(store: Reader): NodeSet {
    const set = new NodeSet();
    for (const node of store.all("node")) set.#nodes.set(node.id, new NodeInfo(node));
    for (const task of store.all("task")) set.#nodes.get(task.nodeId)?.add(task);
    return set;
  }

  get(id: string): NodeInfo | undefined {
    return this.#nodes.get(id);
  }

  all(): NodeInfo[] {
    return [...this.#nodes.values()];
  }

  /** Applies a store change. Returns true if a pending task may now be schedulable. */
  apply(change: StoreChange, store: Reader, now: number): boolean {
    if (change.kind === "node") {
      if (change.action === "remove") return this.#nodes.delete(change.object.id);
      const info = this.#nodes.get(change.object.id);
      if (info) info.node = change.object;
      else {
        const fresh = new NodeInfo(change.object);
        for (const task of store.tasksOfNode(change.object.id)) fresh.add(task);
        this.#nodes.set(change.object.id, fresh);
      }
      return matters(change.old, change.object);
    }
    if (change.kind !== "task") return false;
    const { object: task, old } = change;
    if (old?.nodeId) this.#nodes.get(old.nodeId)?.remove(task.id);
    if (change.action === "remove") return old !== undefined && isActive(old);
    const info = this.#nodes.get(task.nodeId);
    info?.add(task);
    const failed = [TaskState.FAILED, TaskState.REJECTED].includes(stateOf(task));
    if (failed && old && stateOf(old) !== stateOf(task)) info?.failed(task, now);
    return old !== undefined && isActive(old) && (!isActive(task) || isDesiredRunning(old) !== isDesiredRunning(task));
  }
}

/** A report that changes nothing relevant needs no new scheduling pass. */
function matters(old: Node | undefined, node: Node): boolean {
  return (
    old?.status?.state !== node.status?.state ||
    old?.status?.addr !== node.status?.addr ||
    old?.spec !== node.spec ||
    old?.description !== node.description ||
    old?.role !== node.role
  );
}
