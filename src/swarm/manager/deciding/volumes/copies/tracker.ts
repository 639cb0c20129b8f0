/**
 * The leader's loop that tracks which nodes have which copies of pinned volumes; start reading here. It sends a node
 * its request (`requests.ts`) when it connects and whenever that request changes, and polls the nodes that have data.
 * Each node has at most one request in flight, so its reports arrive in order.
 */
import { isDeepStrictEqual } from "node:util";
import type { Node, PinRecord, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { messageOf } from "../../../../../base/errors.ts";
import type { Logger } from "../../../../../base/log.ts";
import { backoffDelay } from "../../../../../base/time/backoff.ts";
import type { Clock } from "../../../../../base/time/clock.ts";
import type { ObjectStore, StoreChange } from "../../../../store/store.ts";
import { reportsCopies } from "../../../../volumes/copies.ts";
import type { MoveNodes } from "../../../../volumes/move-status.ts";
import { ReconcileLoop } from "../../../common/loop.ts";
import { stateOf } from "../../../common/tasks.ts";
import { allMoves, volumeUsedBy } from "../../records/move.ts";
import { allPins } from "../../records/volume.ts";
import { followedPins, relocatePins } from "./follow.ts";
import { applyReport, type CopySyncPlan, isSameReport, SyncPlanner } from "./requests.ts";
import { validCopies } from "../../validation/reports.ts";
import { nodeWriteBytes, WriteBudget } from "../../../common/write-budget.ts";

const DEBOUNCE_MS = 1;
const pollMs: Record<CopySyncPlan["state"], number> = { "no data": Infinity, settled: 60_000, unsettled: 5_000 };
const retryBackoff = { firstMs: 100, maxMs: 10_000 };
/** How long pinned slots wait for a node that is up and fails to report. */
const AWAIT_TIMEOUT_MS = 30_000;

/** What the leader remembers of one node. */
interface Contact {
  isBusy: boolean;
  /** The plan that the node last responded to. Unset if its volumes may have changed since. */
  key?: string | undefined;
  /** When its last request ended. */
  at: number;
  failure?: { readonly count: number; readonly since: number; readonly retryAt: number } | undefined;
}

const isReachable = (node: Node): boolean => node.status?.state === NodeStatus_State.READY && reportsCopies(node);

/** The pins without what they say of their slots' tasks, which an update changes and no request depends on. */
const copyFacts = (record: PinRecord | undefined) =>
  record?.pins.map((pin) => ({ ...pin, mounts: [], taskHostname: "", isLocal: false }));

export class CopyTracker {
  readonly #store: ObjectStore;
  readonly #nodes: MoveNodes;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #loop: ReconcileLoop;
  readonly #budget: WriteBudget;
  readonly #contacts = new Map<string, Contact>();
  /** Each node's plan, cached until the store changes. */
  #plans: Map<string, CopySyncPlan> | undefined;

  constructor(store: ObjectStore, nodes: MoveNodes, clock: Clock, log: Logger) {
    this.#store = store;
    this.#nodes = nodes;
    this.#clock = clock;
    this.#log = log;
    this.#budget = new WriteBudget(clock);
    const work = () => this.#tick();
    this.#loop = new ReconcileLoop({ name: "volume copy tracker", clock, log, debounceMs: DEBOUNCE_MS, work });
    this.#loop.watch(store, (changes) => {
      for (const change of changes) this.#onChange(change);
    });
    this.#loop.mark();
  }

  close(): void {
    this.#loop.close();
  }

  #onChange({ kind, action, object, old }: StoreChange): void {
    if (kind === "task") {
      // The task may have found its volume changed, or has stopped using a superseded one.
      const hasChanged = object.status?.state !== old?.status?.state && stateOf(object) >= TaskState.RUNNING;
      if (hasChanged && this.#contacts.has(object.nodeId) && this.#usesKnownCopy(object)) this.refresh(object.nodeId);
      return;
    }
    if (kind !== "node" && kind !== "cluster" && kind !== "pin") return;
    if (kind === "pin" && action === "update" && isDeepStrictEqual(copyFacts(old), copyFacts(object))) return;
    if (kind === "node" && action === "remove") this.#contacts.delete(object.id);
    else if (kind === "node" && object.status?.state !== old?.status?.state) this.#onNodeState(object.id);
    this.#plans = undefined;
    this.#loop.mark();
  }

  #onNodeState(nodeId: string): void {
    const contact = this.#contacts.get(nodeId);
    if (contact) contact.failure = undefined;
    this.refresh(nodeId);
  }

  #usesKnownCopy(task: Task): boolean {
    const copies = this.#store.view.get("node", task.nodeId)?.volumeCopies ?? [];
    return (
      task.requiredVolumes.length > 0 ||
      (copies.length > 0 &&
        volumeUsedBy(
          task,
          copies.map(({ name }) => name),
        ) !== undefined)
    );
  }

  /** Requests a new report from a node whose volumes may have changed. */
  refresh(nodeId: string): void {
    const contact = this.#contacts.get(nodeId);
    if (!contact) return;
    contact.key = undefined;
    // The time of the first failure stays, so that a node cannot prolong the wait for its report.
    contact.failure &&= { ...contact.failure, count: 0, retryAt: 0 };
    this.#loop.mark();
  }

  async #tick(): Promise<void> {
    const { view } = this.#store;
    while (!this.#plans && followedPins(view).size > 0) {
      await this.#store.update((tx) => relocatePins(tx, followedPins(tx), this.#clock.now()));
    }
    this.#plans ??= this.#plan();
    const now = this.#clock.steady();
    for (const [id, plan] of this.#plans) {
      const contact = this.#contacts.get(id) ?? { isBusy: false, at: now };
      this.#contacts.set(id, contact);
      const dueAt = contact.failure?.retryAt ?? (contact.key === plan.key ? contact.at + pollMs[plan.state] : now);
      if (contact.isBusy || dueAt === Infinity) continue;
      if (dueAt > now) this.#loop.markIn(dueAt - now);
      else void this.#sync(id, plan, contact);
    }
  }

  /** Plans the request for each reachable node. A swarm that has never pinned a volume sends none. */
  #plan(): Map<string, CopySyncPlan> {
    const { view } = this.#store;
    const nodes = view.all("node");
    const hasData =
      allPins(view).length + allMoves(view).length > 0 || nodes.some((node) => node.volumeCopies.length > 0);
    if (!hasData) return new Map();
    const planner = new SyncPlanner(view);
    return new Map(nodes.filter(isReachable).map((node) => [node.id, planner.plan(node)]));
  }

  async #sync(id: string, plan: CopySyncPlan, contact: Contact): Promise<void> {
    contact.isBusy = true;
    contact.key = plan.key;
    try {
      const reported = await this.#nodes.transfers(id).syncCopies(plan.request);
      const copies = validCopies(reported, this.#store.view);
      const node = this.#store.view.get("node", id);
      const isKnown = node && !node.copiesAwaited && isSameReport(node.volumeCopies, copies);
      if (node && (!isKnown || plan.changesPins)) {
        this.#budget.spend(id, nodeWriteBytes({ ...node, volumeCopies: copies }));
        await this.#store.update((tx) => applyReport(tx, id, plan.key, copies, this.#clock.now()));
        // The plan may have had a claim that has lapsed since, and then the report was not applied.
        this.#plans = undefined;
      }
      contact.failure = undefined;
    } catch (error) {
      this.#log.debug("failed to list a node's pinned volumes; retrying", { node: id, error: messageOf(error) });
      const now = this.#clock.steady();
      const { count = 0, since = now } = contact.failure ?? {};
      contact.key = undefined;
      contact.failure = {
        count: count + 1,
        since,
        retryAt: now + backoffDelay(retryBackoff, count, this.#clock.random),
      };
      // If this write fails, the next failed request repeats it.
      if (now - since >= AWAIT_TIMEOUT_MS) await this.#stopAwaiting(id).catch(() => {});
    } finally {
      contact.isBusy = false;
      contact.at = this.#clock.steady();
      this.#loop.mark();
    }
  }

  #stopAwaiting(id: string): Promise<void> {
    return this.#store.update((tx) => {
      const node = tx.get("node", id);
      if (!node?.copiesAwaited) return;
      tx.update("node", { ...node, copiesAwaited: false });
      relocatePins(tx, followedPins(tx), this.#clock.now());
    });
  }
}
