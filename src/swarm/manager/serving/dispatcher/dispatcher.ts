/**
 * The dispatcher serves the agents: it gives each node a session (its node object, the managers, network keys and root
 * CA), receives its heartbeats, streams its assignments and accepts its status reports.
 */
import { create, equals } from "@bufbuild/protobuf";
import {
  type AssignmentsMessage,
  type Dispatcher as DispatcherService,
  RemovedNodesSchema,
  type SessionMessage,
  SessionMessageSchema,
  type SessionRequest,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import { type Node, NodeSchema, type Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { orAbort } from "../../../../base/async.ts";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { CallContext, Handlers } from "../../../../base/grpc/grpc-server.ts";
import type { Logger } from "../../../../base/log.ts";
import { hostOfAddress } from "../../../../base/net/host-port.ts";
import type { TcpProbeResult } from "../../../../base/net/tcp-probe.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { sleep } from "../../../../base/time/clock.ts";
import { REMOVAL_KEY_BYTES } from "../../../ca/removal-proof.ts";
import { lanAddressOf, natNodeAddress } from "../../../status/nat.ts";
import { removalRefusal, unknownNodeRefusal } from "../../../status/removal.ts";
import type { ObjectStore, StoreChange } from "../../../store/store.ts";
import { endDeletedVolume, PinnedResourceLists } from "../../deciding/volumes/index.ts";
import { durationMs, HEARTBEAT_PERIOD_MS } from "../../common/defaults.ts";
import { endTask } from "../../deciding/plan/slots/stops.ts";
import { type Authorizer, anyNode } from "../../common/auth.ts";
import { isOnNode, isSkeinNode } from "../../common/tasks.ts";
import { AssignmentSet } from "./assignments.ts";
import { claimantOf, SessionClaims } from "./claims.ts";
import { Feeds } from "./feeds.ts";
import { type AgentSession, Heartbeats, OWN_PERIOD_MS } from "./heartbeats.ts";
import { NodeRecords } from "./node-records.ts";
import { PortWaits } from "./port-waits.ts";
import { RemovalLists } from "./removal-lists.ts";
import { changedStackEntries } from "./sent-stacks.ts";
import { ReportTimes } from "../../common/report-times.ts";
import { isKnown, StatusWriter } from "./status.ts";
import { WireguardList, type WireguardListOptions } from "./wireguard-list.ts";
import { awaitingSession } from "../../membership/leadership/awaited-sessions.ts";
import { outdatedNodeRefusal } from "../../../specs/oldest-version.ts";
import { validDescription, validTaskStatus } from "../../deciding/validation/reports.ts";
import { nodeWriteBytes, taskWriteBytes, WriteBudget } from "../../common/write-budget.ts";

const MANAGER_WEIGHT = 10n;
/** The minimum interval between assignment messages to a node. Changes in between are batched. */
const BATCH_MS = 20;
/** Time for a removed node to receive the removal of its tasks. */
const REMOVAL_GRACE_MS = 250;
const MIN_PERIOD_MS = 1_000;
const ORPHAN_MS = 24 * 3_600_000;
/** The limit of open streams of one kind per node. An agent needs only one, but those of a lost connection linger. */
const MAX_STREAMS = 16;

export interface DispatcherOptions {
  readonly store: ObjectStore;
  readonly clusterId: string;
  readonly managerId: string;
  /** The advertised host of this manager's own node, whose agent connects locally. */
  readonly managerHost: string;
  readonly authority: Authorizer;
  /** Whether gossip suspects a host; undefined if gossip does not know it. */
  readonly isSilent?: ((host: string) => boolean | undefined) | undefined;
  /** Sends a TCP probe to a host whose daemon is unresponsive. */
  readonly probe?: ((host: string) => Promise<TcpProbeResult>) | undefined;
  readonly natEndpoints?: WireguardListOptions["natEndpoints"];
  readonly clock: Clock;
  readonly log: Logger;
}

export class Dispatcher {
  readonly reportTimes: ReportTimes;
  readonly #store: ObjectStore;
  readonly #clusterId: string;
  readonly #managerId: string;
  readonly #managerHost: string;
  readonly #authorizer: Authorizer;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #liveness: Heartbeats;
  readonly #statuses: StatusWriter;
  readonly #claims: SessionClaims;
  readonly #budget: WriteBudget;
  readonly #records: NodeRecords;
  readonly #pinned = new PinnedResourceLists();
  readonly #stopWatching: () => void;
  readonly #sessionFeeds = new Feeds();
  readonly #assignmentFeeds = new Feeds();
  readonly #portWaits: PortWaits;
  readonly #removals: RemovalLists;
  readonly #orphans = new Map<string, () => void>();
  readonly #closing = new AbortController();
  readonly #wireguard: WireguardList;

  constructor(options: DispatcherOptions) {
    const { store, clusterId, managerId, managerHost, authority, isSilent, probe, natEndpoints, clock, log } = options;
    this.#store = store;
    this.#clusterId = clusterId;
    this.#managerId = managerId;
    this.#managerHost = managerHost;
    this.#authorizer = authority;
    this.#clock = clock;
    this.#log = log;
    this.#statuses = new StatusWriter(store, managerId, clock, log);
    this.reportTimes = new ReportTimes(clock, managerId);
    const period = () =>
      Math.max(durationMs(this.#cluster()?.spec?.dispatcher?.heartbeatPeriod, HEARTBEAT_PERIOD_MS), MIN_PERIOD_MS);
    const addrOf = (nodeId: string) => store.view.get("node", nodeId)?.status?.addr;
    this.#liveness = new Heartbeats(
      clock,
      period,
      (nodeId, message, returnWindowMs) => this.#lost(nodeId, message, returnWindowMs),
      (nodeId) => {
        const addr = addrOf(nodeId);
        return addr ? isSilent?.(addr) : undefined;
      },
      probe &&
        (async (nodeId) => {
          const addr = addrOf(nodeId);
          return addr ? await probe(addr) : "nothing";
        }),
      managerId,
    );
    this.#portWaits = new PortWaits(store.view);
    this.#removals = new RemovalLists(store.view, clusterId, clock);
    this.#wireguard = new WireguardList({ view: store.view, clock, natEndpoints, onChange: () => this.#markAll() });
    this.#budget = new WriteBudget(clock);
    this.#records = new NodeRecords(store, clock, log);
    this.#claims = new SessionClaims({
      clock,
      periodMs: (nodeId) => (nodeId === managerId ? Math.max(period(), OWN_PERIOD_MS) : period()),
      expectedHost: (nodeId) => {
        const isDown = store.view.get("node", nodeId)?.status?.state === NodeStatus_State.DOWN;
        return isDown || nodeId === managerId ? undefined : addrOf(nodeId);
      },
      own: { nodeId: managerId, host: managerHost },
      excuse: (nodeId, until) => this.#liveness.excuse(nodeId, until),
      onDuplicate: (nodeId, holder, refused) => this.#records.duplicate(nodeId, holder, refused),
    });
    this.#stopWatching = store.onCommit((changes) => this.#onCommit(changes));
    this.#expectNodes();
  }

  handlers(): Handlers<typeof DispatcherService> {
    const nodeOf = (context: CallContext) => this.#authorizer.require(context, anyNode).cn;
    return {
      session: (request, context) => this.#session(nodeOf(context), request, context),
      heartbeat: ({ sessionId, blockedPaths, heldNetworks, loggedServiceIds }, context) => {
        const nodeId = nodeOf(context);
        const ms = this.reportTimes.beat(nodeId, this.#liveness.beat(nodeId, sessionId));
        const addr = this.#claims.beat(nodeId)?.addr;
        if (addr) this.#records.managerAddress(nodeId, addr);
        this.#records.blockedPaths(nodeId, blockedPaths);
        this.#records.holdings(nodeId, heldNetworks);
        return {
          period: { seconds: BigInt(Math.floor(ms / 1000)), nanos: Math.floor((ms % 1000) * 1e6) },
          removedServiceIds: loggedServiceIds.filter((id) => !this.#store.view.get("service", id)),
        };
      },
      updateTaskStatus: async ({ sessionId, updates }, context) => {
        const nodeId = nodeOf(context);
        this.#liveness.check(nodeId, sessionId);
        const changed = updates.flatMap(({ taskId, status: reported }) => {
          const report = reported && validTaskStatus(reported);
          const task = this.#store.view.get("task", taskId);
          if (!task || !report) return [];
          if (task.nodeId !== nodeId) {
            throw new GrpcError(status.PERMISSION_DENIED, "cannot update a task not assigned this node");
          }
          if (isKnown(task, report)) return [];
          // Only reports that repeat a state count against the node's write budget, since a task changes state only a
          // few times.
          if (report.state === task.status?.state) {
            this.#budget.spend(nodeId, taskWriteBytes({ ...task, status: report }));
          }
          return [{ taskId, report }];
        });
        const stored = Promise.all(changed.map(({ taskId, report }) => this.#statuses.task(taskId, report)));
        this.reportTimes.recordReport(nodeId, stored);
        await stored;
        return {};
      },
      updateVolumeStatus: () => {
        throw new GrpcError(status.UNIMPLEMENTED, "cluster volumes are not supported");
      },
      tasks: () => {
        throw new GrpcError(status.UNIMPLEMENTED, "use Assignments");
      },
      assignments: ({ sessionId }, context) => this.#assignments(nodeOf(context), sessionId, context),
      reportDeletedVolumes: async ({ sessionId, volumes }, context) => {
        const nodeId = nodeOf(context);
        this.#liveness.check(nodeId, sessionId);
        for (const _ of volumes) this.#budget.spend(nodeId);
        await this.#store.batch(volumes, (tx, volume) => endDeletedVolume(tx, nodeId, volume, this.#clock.now()));
        return {};
      },
    };
  }

  /** Disconnects all nodes, so that they switch to another manager or reconnect soon. */
  awaitTaskReports(): Promise<void> {
    return this.#statuses.caughtUp();
  }

  close(): void {
    this.#stopWatching();
    this.#closing.abort(new GrpcError(status.ABORTED, "node must disconnect"));
    this.#liveness.close(new GrpcError(status.ABORTED, "node must disconnect"));
    this.#statuses.close();
    this.#records.close();
    this.#wireguard.close();
    for (const cancel of this.#orphans.values()) cancel();
  }

  #cluster() {
    return this.#store.view.get("cluster", this.#clusterId);
  }

  /** At startup, gives nodes that were up time to reconnect, and restarts the orphan timer of nodes that were down. */
  #expectNodes(): void {
    for (const node of this.#store.view.all("node")) {
      if (node.status?.state === NodeStatus_State.DOWN) {
        this.#orphanLater(node.id);
        continue;
      }
      this.#liveness.expect(node.id);
      if (node.status?.state === NodeStatus_State.READY) void this.#statuses.node(node.id, awaitingSession);
    }
  }

  /** Marks a node that is leaving the swarm as down without waiting for a heartbeat timeout. */
  left(nodeId: string, peer: string, isPermanent = false): void {
    // A clone that has not been rejected yet must not mark the original as down.
    if (this.#claims.isHeldElsewhere(nodeId, peer)) return;
    this.#liveness.forget(nodeId, new GrpcError(status.NOT_FOUND, "node not registered"));
    this.#lost(nodeId, "node went down or left the swarm", 0, isPermanent);
  }

  /** Records that the host at `peer` was refused because another host has the same identity. */
  duplicate(nodeId: string, peer: string): void {
    const holder = this.#claims.holderOf(nodeId);
    if (holder) this.#records.duplicate(nodeId, holder.host, claimantOf(peer, undefined).host);
  }

  #lost(nodeId: string, message: string, returnWindowMs = 0, hasLeft = false): void {
    this.#claims.release(nodeId);
    this.reportTimes.forget(nodeId);
    if (!this.#store.view.get("node", nodeId)) return;
    void this.#statuses.node(nodeId, { state: NodeStatus_State.DOWN, message, returnWindowMs, hasLeft });
    this.#orphanLater(nodeId);
  }

  #orphanLater(nodeId: string): void {
    this.#orphans.get(nodeId)?.();
    this.#orphans.set(
      nodeId,
      this.#clock.after(ORPHAN_MS, () => {
        this.#orphans.delete(nodeId);
        void this.#orphan(nodeId).catch((error) =>
          this.#log.warn("failed to mark the tasks of a lost node as orphaned", { node: nodeId, error }),
        );
      }),
    );
  }

  async #orphan(nodeId: string): Promise<void> {
    await this.#store.batch(this.#store.view.tasksOfNode(nodeId), (tx, { id }) => {
      const task = tx.get("task", id);
      if (task && isOnNode(task)) endTask(tx, task, { state: TaskState.ORPHANED }, this.#clock.now());
    });
  }

  async *#session(
    nodeId: string,
    { description: reported, instance, removalKey, removedNodes, sessionId }: SessionRequest,
    context: CallContext,
  ): AsyncIterable<SessionMessage> {
    // A session opened during shutdown would start timers that are never cancelled.
    if (this.#closing.signal.aborted) throw new GrpcError(status.UNAVAILABLE, "the dispatcher is stopped");
    const node = this.#store.view.get("node", nodeId);
    if (!node) throw unknownNodeRefusal();
    const description = reported && validDescription(reported);
    this.#budget.spend(nodeId, nodeWriteBytes({ ...node, description }));
    this.#refuseOutdated(nodeId, description, context.peer);
    const stream = AbortSignal.any([context.signal, this.#closing.signal]);
    const session = await this.#claims.admit(nodeId, claimantOf(context.peer, instance), stream, (resumes) => {
      return (resumes && this.#liveness.find(nodeId, sessionId)) || this.#liveness.register(nodeId);
    });
    this.#orphans.get(nodeId)?.();
    this.#orphans.delete(nodeId);
    this.#removals.hold(nodeId, removedNodes);
    using feed = openFeed(this.#sessionFeeds, nodeId);
    const signal = AbortSignal.any([context.signal, session.ended.signal, this.#closing.signal]);
    const lanAddress = lanAddressOf({ description });
    const source = lanAddress ? natNodeAddress(nodeId, lanAddress) : hostOf(context.peer);
    const addr = nodeId === this.#managerId ? this.#managerHost : source;
    const ready = this.#statuses.node(nodeId, {
      state: NodeStatus_State.READY,
      message: "",
      addr,
      description,
      removalKey: Uint8Array.from(removalKey.subarray(0, REMOVAL_KEY_BYTES)),
    });
    // Abort if leadership is lost. The write would then never finish, and the agent would keep waiting for this
    // session.
    await orAbort(this.#liveness.excuse(nodeId, ready), this.#closing.signal);
    this.reportTimes.open(nodeId);
    this.#log.info("node session opened", { node: nodeId, name: description?.hostname, addr });
    let last: SessionMessage | undefined;
    do {
      const message = this.#message(session);
      // The node was removed. Only the assignment stream has anything left to send.
      if (!message) continue;
      if (!last || !sameMessage(last, message)) {
        session.balancers.record(message.node, this.#clock.steady());
        for (const waiting of this.#assignmentFeeds.of(nodeId)) if (waiting.tasks.size > 0) waiting.mark();
        yield message;
      }
      last = message;
    } while (await feed.next(signal));
    if (context.signal.aborted) return;
    if (last) yield last;
    throw signal.reason;
  }

  /** The node logs the error, and its status shows it on the managers. */
  #refuseOutdated(nodeId: string, description: Node["description"], peer: string): void {
    const refusal = outdatedNodeRefusal(description?.engine?.engineVersion ?? "");
    if (!refusal) return;
    const message = `the managers refuse this node: it ${refusal}; upgrade it`;
    const error = new GrpcError(status.FAILED_PRECONDITION, message);
    if (!this.#claims.isHeldElsewhere(nodeId, peer)) {
      this.#liveness.forget(nodeId, error);
      this.#lost(nodeId, message);
    }
    throw error;
  }

  #message(session: AgentSession): SessionMessage | undefined {
    const node = this.#store.view.get("node", session.nodeId);
    const cluster = this.#cluster();
    if (!node || !cluster) return undefined;
    return create(SessionMessageSchema, {
      sessionId: session.id,
      node,
      managers: this.#store.view
        .all("node")
        .flatMap(({ id, managerStatus }) =>
          managerStatus?.addr ? [{ peer: { nodeId: id, addr: managerStatus.addr }, weight: MANAGER_WEIGHT }] : [],
        ),
      networkBootstrapKeys: cluster.networkBootstrapKeys,
      RootCA: cluster.rootCa?.caCert ?? new Uint8Array(),
      pinned: this.#pinned.listFor(node, this.#store.view),
      wireguard: this.#wireguard.current,
      removed: this.#removals.listFor(node.id),
    });
  }

  async *#assignments(nodeId: string, sessionId: string, context: CallContext): AsyncIterable<AssignmentsMessage> {
    const session = this.#liveness.check(nodeId, sessionId);
    using feed = openFeed(this.#assignmentFeeds, nodeId);
    const signal = AbortSignal.any([context.signal, session.ended.signal, this.#closing.signal]);
    const timers = new Map<string, () => void>();
    const stopsItself = stopsOwnTasks(this.#store.view.get("node", nodeId));
    const mayBegin = (task: Task) => {
      const wait = this.#waitFor(task, session);
      timers.get(task.id)?.();
      timers.delete(task.id);
      if (wait === 0) return true;
      feed.tasks.add(task.id);
      timers.set(
        task.id,
        this.#clock.after(wait, () => feed.mark()),
      );
      return false;
    };
    const set = new AssignmentSet(nodeId, mayBegin, (task) => this.#portWaits.of(task));
    try {
      // The first message must be complete: a node stops every task that it does not list.
      while (!this.#store.view.tasksOfNode(nodeId).every(mayBegin)) if (!(await feed.next(signal))) break;
      yield set.complete(this.#store.view);
      let sentAt = this.#clock.steady();
      while (await feed.next(signal)) {
        const early = sentAt + BATCH_MS - this.#clock.steady();
        if (early > 0) await sleep(this.#clock, early, signal).catch(() => {});
        if (signal.aborted) break;
        sentAt = this.#clock.steady();
        const tasks = [...feed.tasks];
        const dependencies = [...feed.dependencies.values()];
        const services = [...feed.services.values()];
        feed.services.clear();
        feed.tasks.clear();
        feed.dependencies.clear();
        const removed = !this.#store.view.get("node", nodeId);
        if (removed && stopsItself) continue;
        const message = removed ? set.removeAll() : set.next(this.#store.view, tasks, dependencies, services);
        if (message) yield message;
      }
      if (!context.signal.aborted) throw signal.reason;
    } finally {
      for (const cancel of timers.values()) cancel();
    }
  }

  /** Milliseconds until a task can be sent to its node. */
  #waitFor(task: Task, { balancers, nodeId }: AgentSession): number {
    if (task.status?.state !== TaskState.ASSIGNED || isSkeinNode(this.#store.view.get("node", nodeId))) return 0;
    return balancers.waitFor(task, this.#clock.steady());
  }

  #onCommit(changes: StoreChange[]): void {
    this.#wireguard.follow(changes);
    const informed = this.#removals.follow(changes);
    if (informed === "all") this.#markAll();
    else for (const nodeId of informed) for (const feed of this.#sessionFeeds.of(nodeId)) feed.mark();
    for (const task of this.#portWaits.changed(changes, this.#store.view)) this.#markTask(task.nodeId, task.id);
    for (const change of changes) {
      for (const nodeId of this.#pinned.follow(change, this.#store.view))
        for (const feed of this.#sessionFeeds.of(nodeId)) feed.mark();
      switch (change.kind) {
        case "task": {
          this.#markTask(change.object.nodeId, change.object.id);
          if (change.old && change.old.nodeId !== change.object.nodeId) {
            this.#markTask(change.old.nodeId, change.object.id);
          }
          break;
        }
        case "node": {
          if (change.action === "remove") this.#dismiss(change.object);
          if (change.old?.managerStatus !== change.object.managerStatus) this.#markAll();
          else for (const feed of this.#sessionFeeds.of(change.object.id)) feed.mark();
          break;
        }
        case "service":
          for (const entry of changedStackEntries(change.old, change.action === "remove" ? undefined : change.object)) {
            for (const feed of this.#assignmentFeeds.all()) {
              feed.services.set(entry.join(" "), entry);
              feed.mark();
            }
          }
          break;
        case "cluster":
          this.#markAll();
          break;
        case "secret":
        case "config":
          if (change.action !== "update") break;
          for (const feed of this.#assignmentFeeds.all()) {
            feed.dependencies.set(change.object.id, [change.kind, change.object.id]);
            feed.mark();
          }
          break;
        default:
      }
    }
  }

  /** Closes a removed node's session, after it has got the removal of its tasks unless it stops them by itself. */
  #dismiss(node: Node): void {
    const nodeId = node.id;
    const reason = stopsOwnTasks(node) ? removalRefusal(nodeId) : new GrpcError(status.NOT_FOUND, "node not found");
    for (const feed of this.#assignmentFeeds.of(nodeId)) feed.mark();
    this.#orphans.get(nodeId)?.();
    const forget = () => {
      this.#orphans.delete(nodeId);
      this.#claims.release(nodeId);
      this.reportTimes.forget(nodeId);
      this.#liveness.forget(nodeId, reason);
    };
    this.#orphans.set(nodeId, this.#clock.after(REMOVAL_GRACE_MS, forget));
  }

  #markTask(nodeId: string, taskId: string): void {
    for (const feed of this.#assignmentFeeds.of(nodeId)) {
      feed.tasks.add(taskId);
      feed.mark();
    }
  }

  #markAll(): void {
    for (const feed of this.#sessionFeeds.all()) feed.mark();
  }
}

/** Such a node keeps its containers and anonymous volumes when it is removed. The removal of a task would delete them. */
const stopsOwnTasks = (node: Node | undefined): boolean => Boolean(node?.removalKey.length);

function openFeed(feeds: Feeds, nodeId: string) {
  if ([...feeds.of(nodeId)].length >= MAX_STREAMS) {
    throw new GrpcError(status.RESOURCE_EXHAUSTED, `node ${nodeId} has too many open streams`);
  }
  return feeds.open(nodeId);
}

/** Compares session messages, ignoring the node's own status, description and metadata. */
function sameMessage(a: SessionMessage, b: SessionMessage): boolean {
  const stable = (node: Node | undefined) =>
    node
      ? { ...node, meta: undefined, status: undefined, description: undefined, blockedPaths: [], volumeCopies: [] }
      : create(NodeSchema);
  if (!equals(NodeSchema, stable(a.node), stable(b.node))) return false;
  // Compare the shared lists by reference: there may be a thousand sessions with a thousand entries each.
  if (a.removed !== b.removed && !(a.removed && b.removed && equals(RemovedNodesSchema, a.removed, b.removed)))
    return false;
  const rest = (message: SessionMessage): SessionMessage => ({
    ...message,
    node: undefined,
    wireguard: undefined,
    removed: undefined,
  });
  return a.wireguard === b.wireguard && equals(SessionMessageSchema, rest(a), rest(b));
}

/** The host of a peer's "address:port", without the prefix of a mapped IPv4 address. */
function hostOf(peer: string): string {
  return hostOfAddress(peer).replace(/^::ffff:/, "");
}
