/**
 * The log broker for services and tasks. It sends a subscription to the nodes that have matching tasks and relays what
 * they publish, in time order. Without `follow`, the stream closes when all those nodes are done.
 *
 * A node's next batch is read only when the merger has room for it, so unread lines stay in the nodes' files.
 *
 * A lost host does not close its connections. The broker learns from the store that it is down, and from a new listen
 * call that it is back.
 */
import { create } from "@bufbuild/protobuf";
import {
  type LogBroker as LogBrokerService,
  type LogMessage,
  type LogSelector,
  LogSelectorSchema,
  type LogSubscriptionOptions,
  LogSubscriptionOptionsSchema,
  type Logs,
  type PublishLogsMessage,
  type SubscriptionMessage,
  SubscriptionMessageSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { paced } from "../../../../base/bulk.ts";
import { AsyncQueue } from "../../../../base/async.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { GrpcError, grpcMessageOf, status } from "../../../../base/grpc/grpc.ts";
import type { CallContext, Handlers } from "../../../../base/grpc/grpc-server.ts";
import { swarmId } from "../../../../base/id.ts";
import { hasFeature } from "../../../specs/features.ts";
import { searchOf } from "../../../streams/log-search.ts";
import type { Reader } from "../../../store/memory.ts";
import type { StoreChange, ObjectStore } from "../../../store/store.ts";
import { type Authorizer, anyNode } from "../../common/auth.ts";
import { LogDeduplicator, type LogFilter } from "./log-dedup.ts";
import { isLost, lostBy } from "../../common/tasks.ts";
import { validLogMessages } from "../../deciding/validation/reports.ts";
import { nodeNameOf } from "../../../status/names.ts";
import { LogMerger, mergeLimits } from "../../../streams/log-merger.ts";

export interface Selector {
  readonly serviceIds: string[];
  readonly nodeIds: string[];
  readonly taskIds: string[];
}

/**
 * The limit of a node's streams for one subscription, since each may hold lines in memory. A node normally has one, and
 * briefly more after a lost connection.
 */
const STREAMS_PER_NODE = 4;

const DISCONNECTED = "disconnected unexpectedly";

interface Subscription {
  readonly id: string;
  readonly selector: LogSelector;
  readonly options: LogSubscriptionOptions;
  readonly merger: LogMerger;
  /** The number of open publish streams of each node. */
  readonly streams: Map<string, number>;
  /** Why a node's lines are missing, by node id. */
  readonly troubles: Map<string, string>;
  /** Nodes that received the subscription and have not finished. */
  readonly pending: Set<string>;
  /** How many times each node was sent the subscription. */
  readonly asked: Map<string, number>;
  /** Set with `follow`. */
  readonly followed: LogDeduplicator | undefined;
}

export class LogBroker {
  readonly #store: ObjectStore;
  readonly #authorizer: Authorizer;
  readonly #clock: Clock;
  readonly #subscriptions = new Map<string, Subscription>();
  readonly #listeners = new Map<string, AsyncQueue<SubscriptionMessage>>();
  readonly #stopWatching: () => void;

  constructor(store: ObjectStore, authority: Authorizer, clock: Clock) {
    this.#store = store;
    this.#authorizer = authority;
    this.#clock = clock;
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
  }

  close(): void {
    this.#stopWatching();
    for (const subscription of this.#subscriptions.values()) {
      for (const nodeId of subscription.pending) this.#done(subscription, nodeId, "lost its manager");
      this.#end(subscription);
    }
    for (const queue of this.#listeners.values()) queue.end();
  }

  async *subscribe(
    selector: Selector,
    options: LogSubscriptionOptions,
    signal: AbortSignal,
  ): AsyncIterable<LogMessage[]> {
    if (selector.serviceIds.length + selector.nodeIds.length + selector.taskIds.length === 0) {
      throw new GrpcError(status.INVALID_ARGUMENT, "log selector must not be empty");
    }
    const tasks = selectedTasks(this.#store.view, selector);
    const exists = (id: string) => this.#store.view.get("task", id) !== undefined;
    const subscription: Subscription = {
      id: swarmId(),
      selector: create(LogSelectorSchema, selector),
      options: create(LogSubscriptionOptionsSchema, options),
      merger: new LogMerger(this.#clock, mergeLimits.leader[options.follow ? "followed" : "finite"]),
      streams: new Map(),
      troubles: new Map(),
      pending: new Set(),
      asked: new Map(),
      followed: options.follow ? new LogDeduplicator(options, tasks, this.#clock.now(), exists) : undefined,
    };
    this.#subscriptions.set(subscription.id, subscription);
    const { merger, troubles } = subscription;
    const stop = () => this.#end(subscription);
    signal.addEventListener("abort", stop, { once: true });
    try {
      if (signal.aborted) return;
      const retaining = this.#store.view
        .all("node")
        .filter((node) => !isLost(node) && mayRetain(node, selector, options));
      for (const nodeId of new Set([
        ...selector.nodeIds,
        ...tasks.map((task) => task.nodeId),
        ...retaining.map(({ id }) => id),
      ])) {
        const node = this.#store.view.get("node", nodeId);
        const isAsked = !(node && isLost(node)) && this.#sendSubscription(subscription, nodeId, true);
        // A job's finished task outlasts its node's removal, but its lines have left the swarm.
        if (!isAsked && (node || selector.nodeIds.includes(nodeId))) troubles.set(nodeId, "is not available");
      }
      this.#endIfDone(subscription);
      // Docker's nodes do not filter by search text.
      const fits = searchOf(options.search);
      for await (const batch of merger) {
        const messages = batch.filter(({ data }) => fits(data));
        if (messages.length > 0) yield messages;
      }
      if (troubles.size > 0 && !options.follow && !signal.aborted) {
        const list = [...troubles]
          .map(([nodeId, why]) => {
            const name = nodeNameOf(this.#store.view.get("node", nodeId)) || nodeId;
            return `node ${nodeId} ${why}${name === nodeId ? "" : ` (${name})`}`;
          })
          .join(", ");
        throw new GrpcError(
          status.UNKNOWN,
          `warning: incomplete log stream. some logs could not be retrieved for the following reasons: ${list}`,
        );
      }
    } finally {
      signal.removeEventListener("abort", stop);
      stop();
    }
  }

  /** Closes a subscription whose subscriber is gone. */
  #end(subscription: Subscription): void {
    if (!this.#subscriptions.delete(subscription.id)) return;
    subscription.merger.end();
    // When following, notify all nodes: the end of a stream from before a reconnect says nothing about the current one.
    const busy = subscription.followed ? subscription.asked.keys() : subscription.pending;
    for (const nodeId of busy) this.#listeners.get(nodeId)?.push(this.#message(subscription, true));
  }

  /** Handlers of the `LogBroker` service, which nodes call. */
  broker(): Handlers<typeof LogBrokerService> {
    return {
      listenSubscriptions: (_request, context) => this.#listen(context),
      publishLogs: async (requests, context) => {
        await this.#receive(requests, this.#authorizer.require(context, anyNode).cn, context.signal);
        return {};
      },
    };
  }

  async #receive(requests: AsyncIterable<PublishLogsMessage>, nodeId: string, signal: AbortSignal): Promise<void> {
    let subscription: Subscription | undefined;
    let filter: LogFilter | undefined;
    let trouble: string | undefined;
    try {
      for await (const { subscriptionId, messages: published, close, isHistory } of paced(requests)) {
        subscription ??= this.#enter(subscriptionId, nodeId);
        if (subscription.id !== subscriptionId) throw noSubscription(subscriptionId);
        const messages = validLogMessages(published, nodeId, this.#store.view);
        filter ??= subscription.followed?.createFilter((subscription.asked.get(nodeId) ?? 0) > 1);
        const unseen = filter?.(messages) ?? messages;
        await subscription.merger.write(nodeId, unseen, isHistory || !subscription.options.follow);
        if (close) return;
      }
      if (signal.aborted) trouble = DISCONNECTED;
    } catch (error) {
      trouble = signal.aborted ? DISCONNECTED : `failed: ${grpcMessageOf(error)}`;
      throw error;
    } finally {
      if (subscription) {
        subscription.streams.set(nodeId, (subscription.streams.get(nodeId) ?? 1) - 1);
        this.#done(subscription, nodeId, trouble);
      }
    }
  }

  #enter(id: string, nodeId: string): Subscription {
    const subscription = this.#subscriptions.get(id);
    if (!subscription) throw noSubscription(id);
    const streams = subscription.streams.get(nodeId) ?? 0;
    if (streams >= STREAMS_PER_NODE) {
      throw new GrpcError(status.RESOURCE_EXHAUSTED, `too many streams for the subscription ${id}`);
    }
    subscription.streams.set(nodeId, streams + 1);
    return subscription;
  }

  /** Stops waiting for this node. */
  #done(subscription: Subscription, nodeId: string, trouble: string | undefined): void {
    if (!subscription.pending.delete(nodeId)) return;
    subscription.merger.close(nodeId);
    if (trouble !== undefined) subscription.troubles.set(nodeId, trouble);
    this.#endIfDone(subscription);
  }

  /** Handlers of the `Logs` service, which managers call. */
  logs(): Handlers<typeof Logs> {
    const subscribe = this.subscribe.bind(this);
    return {
      async *subscribeLogs({ selector, options }, context) {
        const logOptions = options ?? create(LogSubscriptionOptionsSchema);
        for await (const messages of subscribe(selector ?? create(LogSelectorSchema), logOptions, context.signal)) {
          yield { messages };
        }
      },
    };
  }

  async *#listen(context: CallContext): AsyncIterable<SubscriptionMessage> {
    const nodeId = this.#authorizer.require(context, anyNode).cn;
    const queue = new AsyncQueue<SubscriptionMessage>();
    this.#listeners.get(nodeId)?.end();
    this.#disconnected(nodeId);
    this.#listeners.set(nodeId, queue);
    const stop = () => queue.end();
    context.signal.addEventListener("abort", stop, { once: true });
    try {
      for (const subscription of this.#subscriptions.values()) {
        if (subscription.options.follow && this.#concerns(subscription, nodeId))
          this.#sendSubscription(subscription, nodeId);
      }
      yield* queue;
    } finally {
      if (this.#listeners.get(nodeId) === queue) {
        this.#listeners.delete(nodeId);
        this.#disconnected(nodeId);
      }
    }
  }

  #disconnected(nodeId: string): void {
    for (const subscription of this.#subscriptions.values()) this.#done(subscription, nodeId, DISCONNECTED);
  }

  #concerns({ asked, selector, options }: Subscription, nodeId: string): boolean {
    const node = this.#store.view.get("node", nodeId);
    if (node && mayRetain(node, selector, options)) return true;
    if (asked.has(nodeId) || selector.nodeIds.includes(nodeId)) return true;
    return this.#store.view.tasksOfNode(nodeId).some((task) => selectsLogs(selector, task));
  }

  /** Sends the subscription to a node. Returns false if the node is not listening. */
  #sendSubscription(subscription: Subscription, nodeId: string, isInitial = false): boolean {
    const listener = this.#listeners.get(nodeId);
    if (!listener) return false;
    const { asked, followed, options, pending } = subscription;
    const times = asked.get(nodeId) ?? 0;
    // Docker's nodes remember a subscription across sessions and would ignore this one as a duplicate, so close it
    // first.
    if (times > 0) listener.push(this.#message(subscription, true));
    listener.push(this.#message({ ...subscription, options: followed && times > 0 ? followed.again : options }, false));
    asked.set(nodeId, times + 1);
    pending.add(nodeId);
    subscription.merger.open(nodeId, isInitial);
    return true;
  }

  #message({ id, selector, options }: Subscription, close: boolean): SubscriptionMessage {
    return create(SubscriptionMessageSchema, { id, selector, options, close });
  }

  #endIfDone({ options, pending, merger }: Subscription): void {
    if (!options.follow && pending.size === 0) merger.end();
  }

  #onCommit(changes: StoreChange[]): void {
    if (this.#subscriptions.size === 0) return;
    for (const change of changes) {
      const lost = lostBy(change);
      if (lost !== undefined) this.#disconnected(lost);
      if (change.kind !== "task" || change.action === "remove" || !change.object.nodeId) continue;
      for (const subscription of this.#subscriptions.values()) {
        const { asked, options, selector } = subscription;
        if (options.follow && !asked.has(change.object.nodeId) && selectsLogs(selector, change.object)) {
          this.#sendSubscription(subscription, change.object.nodeId);
        }
      }
    }
  }
}

const noSubscription = (id: string) => new GrpcError(status.NOT_FOUND, `no matching subscription found: ${id}`);

/** Whether a node may have requested lines without having a task. The managers do not know where removed tasks ran. */
export const mayRetain = (node: Node, { serviceIds }: Selector, { withRemoved }: LogSubscriptionOptions): boolean =>
  withRemoved && serviceIds.length > 0 && hasFeature(node, "retained-logs");

export const selectedTasks = (view: Reader, selector: Selector): Task[] =>
  view.all("task").filter((task) => selectsLogs(selector, task));

export function selectsLogs(selector: Selector, task: Task): boolean {
  return (
    selector.taskIds.includes(task.id) ||
    (task.serviceId !== "" && selector.serviceIds.includes(task.serviceId)) ||
    selector.nodeIds.includes(task.nodeId)
  );
}
