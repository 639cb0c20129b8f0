/**
 * The allocator assigns cluster-wide resources: subnets and VNIs to networks, virtual IPs and published ports to
 * services, and addresses to tasks and load balancers. Commits mark objects as dirty; each tick plans and writes them.
 * If an allocation fails, the reason goes into the task's status, and it is retried when a resource is released.
 */
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { parseIpv4Subnet } from "../../../../base/net/address.ts";
import { hostOfAddress } from "../../../../base/net/host-port.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import type { Logger } from "../../../../base/log.ts";
import { type AnyObject, type ObjectKind, type ObjectOf, versionOf } from "../../../store/objects.ts";
import type { StoreChange, ObjectStore } from "../../../store/store.ts";
import { ReconcileLoop } from "../../common/loop.ts";
import { isAllocated } from "./drivers.ts";
import { CannotAllocate, type DefaultPools, planNetwork, planNode, planServiceAllocation, planTask } from "./plan.ts";
import { AllocatorState, isDead } from "./state.ts";
import { isIngress } from "../../../specs/ingress.ts";

const DEBOUNCE_MS = 1;
const RETRY_MS = 30_000;
const DEFAULT_POOL = "10.0.0.0/8";
const DEFAULT_SIZE = 24;
/** Objects planned per commit. */
const CHUNK = 500;

type Allocated = "network" | "service" | "task" | "node";

export class Allocator {
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #stopWatching: () => void;
  #state: AllocatorState;
  #dirty: Record<Allocated, Set<string>> = empty();
  #blocked: Record<Allocated, Set<string>> = empty();
  /** The last reported reason why each blocked object could not be allocated. */
  readonly #reasons = new Map<string, string>();
  #cancelRetry: (() => void) | undefined;

  constructor(store: ObjectStore, clusterId: string, clock: Clock, log: Logger) {
    this.#store = store;
    this.#clusterId = clusterId;
    this.#clock = clock;
    this.#log = log;
    this.#state = AllocatorState.of(store.view, clock);
    this.#loop = new ReconcileLoop({
      name: "allocator",
      clock,
      log,
      debounceMs: DEBOUNCE_MS,
      work: () => this.#tick(),
    });
    for (const kind of ["network", "service", "node"] as const) {
      for (const { id } of store.view.all(kind)) this.#dirty[kind].add(id);
    }
    for (const task of store.view.all("task")) if (isNew(task)) this.#dirty.task.add(task.id);
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    this.#loop.mark();
  }

  close(): void {
    this.#stopWatching();
    this.#cancelRetry?.();
    this.#loop.close();
  }

  /** The current allocations, for request validation and consistency checks. */
  get state(): AllocatorState {
    return this.#state;
  }

  #onCommit(changes: StoreChange[]): void {
    let freed = false;
    for (const change of changes) {
      if (this.#state.apply(change, this.#clock.steady())) freed = true;
      this.#markChange(change);
    }
    if (freed) this.#unblock();
    if (Object.values(this.#dirty).some((set) => set.size > 0)) this.#loop.mark();
  }

  #markChange(change: StoreChange): void {
    const { kind, object } = change;
    if (change.action === "remove") {
      this.#reasons.delete(object.id);
      if (kind === "task" && object.nodeId) this.#dirty.node.add(object.nodeId);
      if (kind === "network") {
        const on = (node: Node) => node.attachments.some(({ network }) => network?.id === object.id);
        for (const node of this.#store.view.all("node")) if (on(node)) this.#dirty.node.add(node.id);
      }
      return;
    }
    if (kind === "network") {
      if (!isAllocated(object)) this.#dirty.network.add(object.id);
      else if (change.action === "update" && !(change.old && isAllocated(change.old))) this.#unblock();
      if (isIngress(object)) for (const node of this.#store.view.all("node")) this.#dirty.node.add(node.id);
    } else if (kind === "service") {
      const hasLostVip = (object.endpoint?.virtualIps.length ?? 0) < (change.old?.endpoint?.virtualIps.length ?? 0);
      if (change.old?.spec !== object.spec || !object.endpoint || hasLostVip) this.#dirty.service.add(object.id);
      if (change.old && change.old.endpoint !== object.endpoint) {
        for (const task of this.#store.view.tasksOfService(object.id)) if (isNew(task)) this.#dirty.task.add(task.id);
      }
    } else if (kind === "task") {
      if (isNew(object)) this.#dirty.task.add(object.id);
      for (const nodeId of new Set([object.nodeId, change.old?.nodeId])) if (nodeId) this.#dirty.node.add(nodeId);
    } else if (kind === "node" && (!change.old || object.attachments.length < change.old.attachments.length)) {
      this.#dirty.node.add(object.id);
    }
  }

  #unblock(): void {
    this.#cancelRetry?.();
    this.#cancelRetry = undefined;
    for (const kind of ["network", "service", "task", "node"] as const) {
      for (const id of this.#blocked[kind]) this.#dirty[kind].add(id);
      this.#blocked[kind].clear();
    }
    this.#loop.mark();
  }

  async #tick(): Promise<void> {
    await this.#allocate("network", (network) => {
      return isAllocated(network) ? undefined : planNetwork(network, this.#state, this.#pools());
    });
    await this.#allocate("service", (service) =>
      planServiceAllocation(service, this.#store.view, this.#state, this.#clock.steady()),
    );
    // Nodes come before tasks: a task cannot run until its node has an address on the network.
    await this.#allocate("node", (node) => planNode(node, this.#store.view, this.#state, this.#clock.steady()));
    await this.#allocate("task", (task) => {
      // The service has been removed; the orchestrator will remove the task.
      if (task.serviceId && !this.#store.view.get("service", task.serviceId)) return undefined;
      if (!isNew(task)) return undefined;
      // A task waits for its service, even if the service's write only lost a race and is being replanned. Otherwise it
      // would copy the service's previous address, which may have been reassigned, and still count as up to date.
      if (this.#blocked.service.has(task.serviceId)) {
        throw new CannotAllocate(this.#reasons.get(task.serviceId) ?? "the service is not allocated yet");
      }
      if (this.#dirty.service.has(task.serviceId)) {
        this.#dirty.task.add(task.id);
        this.#loop.mark();
        return undefined;
      }
      return planTask(task, this.#store.view, this.#state, this.#clock.steady());
    });
    if (Object.values(this.#blocked).some((set) => set.size > 0)) {
      this.#cancelRetry ??= this.#clock.after(RETRY_MS, () => this.#unblock());
    }
  }

  #pools(): DefaultPools {
    const cluster = this.#store.view.get("cluster", this.#clusterId);
    const configured = cluster?.defaultAddressPool.length ? cluster.defaultAddressPool : [DEFAULT_POOL];
    const subnets = configured.flatMap((cidr) => parseIpv4Subnet(cidr) ?? []);
    const hosts = this.#store.view
      .all("node")
      .flatMap(({ status, managerStatus }) => [status?.addr ?? "", hostOfAddress(managerStatus?.addr ?? "")])
      .flatMap((address) => parseIpv4Subnet(`${address}/32`) ?? []);
    return { subnets, hosts, size: cluster?.subnetSize || DEFAULT_SIZE, seed: this.#clusterId };
  }

  /** Plans all dirty objects of one kind and writes them in chunks. */
  async #allocate<K extends Allocated>(kind: K, plan: (object: ObjectOf<K>) => ObjectOf<K> | undefined): Promise<void> {
    const ids = [...this.#dirty[kind]];
    if (kind === "network") ids.sort((a, b) => this.#networkRank(a) - this.#networkRank(b));
    for (let at = 0; at < ids.length; at += CHUNK) {
      const planned: { base: bigint; next: ObjectOf<K> }[] = [];
      for (const id of ids.slice(at, at + CHUNK)) {
        this.#dirty[kind].delete(id);
        const object = this.#store.view.get(kind, id);
        const next = object && this.#plan(kind, object, plan);
        if (object && next) {
          planned.push({ base: versionOf(object), next });
          // Apply it now, so that the next plan in this tick sees the subnet as allocated.
          if (kind === "network")
            this.#state.apply({ action: "update", kind, object: next } as StoreChange, this.#clock.steady());
        }
      }
      if (planned.length > 0) await this.#write(kind, planned);
    }
  }

  /**
   * Networks that request a specific subnet come first, then ingress (which gets the pool's first subnet), then the
   * rest.
   */
  #networkRank(id: string): number {
    const network = this.#store.view.get("network", id);
    if (network?.spec?.ipam?.configs.some(({ subnet }) => subnet !== "")) return 0;
    return network && isIngress(network) ? 1 : 2;
  }

  #plan<K extends Allocated>(
    kind: K,
    object: ObjectOf<K>,
    plan: (object: ObjectOf<K>) => ObjectOf<K> | undefined,
  ): ObjectOf<K> | undefined {
    try {
      const planned = plan(object);
      this.#reasons.delete(object.id);
      return planned;
    } catch (error) {
      this.#blocked[kind].add(object.id);
      if (!(error instanceof CannotAllocate)) {
        // One invalid object must not block allocation for the others.
        this.#log.error("failed to allocate addresses or ports; skipping the object", {
          kind,
          id: object.id,
          error,
        });
        return undefined;
      }
      if (this.#reasons.get(object.id) !== error.message) {
        this.#log.warn("waiting for addresses or ports to become available", {
          kind,
          id: object.id,
          reason: error.message,
        });
        this.#reasons.set(object.id, error.message);
      }
      if (kind === "service") this.#explain(this.#store.view.tasksOfService(object.id), error.message);
      if (kind === "task") this.#explain([object as Task], error.message);
      return undefined;
    }
  }

  /** Records the reason in the status of the waiting tasks. */
  #explain(tasks: Task[], reason: string): void {
    const waiting = tasks.filter((task) => isNew(task) && task.status?.err !== reason);
    if (waiting.length === 0) return;
    void this.#store
      .batch(waiting, (tx, { id }) => {
        const task = tx.get("task", id);
        if (!task?.status || !isNew(task)) return;
        const timestamp = timestampFromMs(this.#clock.now());
        tx.update("task", { ...task, status: { ...task.status, err: reason, timestamp } });
      })
      .catch((error) => this.#log.warn("failed to record why a task is waiting", { error }));
  }

  async #write<K extends Allocated>(kind: K, planned: { base: bigint; next: ObjectOf<K> }[]): Promise<void> {
    let skipped: string[] = [];
    try {
      await this.#store.update((tx) => {
        skipped = [];
        for (const { base, next } of planned) {
          const current = tx.get(kind as ObjectKind, next.id);
          if (!current) skipped.push(next.id);
          else if (kind === "node") tx.update("node", withAttachments(current, next));
          else if (versionOf(current) !== base) skipped.push(next.id);
          else tx.update(kind as ObjectKind, next as never);
        }
      });
    } catch (error) {
      // The in-memory allocations were not committed: rebuild the state from the store.
      this.#state = AllocatorState.of(this.#store.view, this.#clock, this.#state);
      for (const { next } of planned) this.#dirty[kind].add(next.id);
      throw error;
    }
    this.#release(kind, planned);
    if (skipped.length === 0) return;
    this.#state = AllocatorState.of(this.#store.view, this.#clock, this.#state);
    for (const id of skipped) this.#dirty[kind].add(id);
    this.#loop.mark();
  }

  /**
   * Releases allocations that were overwritten within their own commit. A commit reports only the net result of its
   * writes, so if another write removed the object, no change event mentions what it was allocated.
   */
  #release(kind: Allocated, planned: readonly { next: AnyObject }[]): void {
    let freed = false;
    for (const { next } of planned) {
      const now = this.#store.view.get(kind, next.id);
      const change = { action: now ? "update" : "remove", kind, object: now ?? next, old: next } as StoreChange;
      if (this.#state.apply(change, this.#clock.steady())) freed = true;
    }
    if (freed) this.#unblock();
  }
}

/** Only the allocator adds attachments, so they can be applied to any version of the node. */
function withAttachments(current: AnyObject, planned: AnyObject): Node {
  return { ...(current as Node), attachments: (planned as Node).attachments };
}

function empty(): Record<Allocated, Set<string>> {
  return { network: new Set(), service: new Set(), task: new Set(), node: new Set() };
}

function isNew(task: Task): boolean {
  return (
    (task.status?.state ?? TaskState.NEW) === TaskState.NEW && !isDead(task) && task.desiredState <= TaskState.COMPLETE
  );
}
