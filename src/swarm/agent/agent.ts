/**
 * The agent maintains a session with a manager and runs the tasks assigned to this node. Tasks keep running while no
 * manager is reachable.
 */
import { create, equals } from "@bufbuild/protobuf";
import { AgentInstanceSchema, type SessionMessage } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Node, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  type NodeDescription,
  NodeDescriptionSchema,
  type NodeTLSInfo,
  PluginDescriptionSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { grpcCodeOf, grpcMessageOf, status } from "../../base/grpc/grpc.ts";
import { swarmId } from "../../base/id.ts";
import type { Logger } from "../../base/log.ts";
import { backoffDelay } from "../../base/time/backoff.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { isDuplicateText } from "../status/duplicates.ts";
import { HOST_SHUTDOWN_ERROR } from "../status/host-shutdown.ts";
import { unreachedPlugin } from "../status/nat.ts";
import { isRemovalRefusal, isUnknownNodeRefusal } from "../status/removal.ts";
import type { Executor } from "../types.ts";
import { Attachments } from "./attachments.ts";
import { HoldingsReporter } from "./holdings.ts";
import { HostUpdates } from "./host-updates.ts";
import { AttachmentClient } from "./network-attach.ts";
import { FAILURE_WEIGHT, type ManagerPeer, type Remotes, SUCCESS_WEIGHT } from "./remotes.ts";
import { confirmRemoval, type RemovalCheckOptions } from "./removal-check.ts";
import { Reporter } from "./reporter.ts";
import { type Connection, type RegisteredSession, runAgentSession } from "./session.ts";
import type { TaskDb } from "./task-db.ts";
import { Worker } from "./worker.ts";

/** How often the node description is refreshed. A change is reported by opening a new session. */
const DESCRIBE_MS = 20_000;
const sessionBackoff = { firstMs: 100, maxMs: 8_000, stepMs: 100, jitter: 1 };
const REMOVED_ERROR = "the node was removed from the swarm";

export interface AgentOptions {
  readonly nodeId: string;
  /** The advertised "host:port". */
  readonly addr?: string;
  readonly executor: Executor;
  /** Shared with the node, which persists it. */
  readonly remotes: Remotes;
  /** On a manager node, returns the local manager while it is serving. It is always preferred. */
  readonly localManager?: () => ManagerPeer | undefined;
  readonly db: TaskDb;
  readonly clock: Clock;
  readonly log: Logger;
  /** Uniform in [0,1). */
  readonly random?: () => number;
  /** Opens a connection with this node's current certificate. */
  connect(addr: string): Connection;
  /** Returns the trusted root and the certificate's issuer. Managers need them to complete a root rotation. */
  tlsInfo(): NodeTLSInfo;
  /** See `status/nat.ts`. */
  isUnreached?(): boolean;
  /** See `ca/removal-proof.ts`. */
  removalKey?(): Uint8Array;
  provesRemoval?: RemovalCheckOptions["provesRemoval"];
  /**
   * Called for each session message after it has been applied to the host, to handle certificates, roles and the
   * manager list.
   */
  onMessage?(message: SessionMessage): void;
}

export class Agent implements AsyncDisposable {
  readonly worker: Worker;
  #options: AgentOptions;
  #host: HostUpdates;
  #reporter: Reporter;
  #attachments: AttachmentClient;
  readonly #holdings: HoldingsReporter;
  #attached = new Attachments();
  #session: PromiseWithResolvers<RegisteredSession> = Promise.withResolvers();
  #sessionId = "";
  #restart = new AbortController();
  #closing = new AbortController();
  #registered = Promise.withResolvers<void>();
  #refused = Promise.withResolvers<string>();
  readonly #instanceId = swarmId();
  /** The monotonic time of the first registration. */
  #registeredAt: number | undefined;
  #managerAddr: string | undefined;
  #lastError: unknown;
  #isUnknown = false;
  #loop: Promise<void> | undefined;
  #removalCheck: AbortController | undefined;
  /**
   * The connection of a session that was closed with ABORTED because the leader changed. The next session reuses it,
   * which saves a thousand nodes their TLS handshakes.
   */
  #reusable: { readonly peer: ManagerPeer; readonly connection: Connection } | undefined;

  constructor(options: AgentOptions) {
    const { executor, db, clock, log, remotes } = options;
    this.#options = options;
    this.#reporter = new Reporter(clock, log);
    this.#host = new HostUpdates({ executor, remotes, clock, log });
    this.#holdings = new HoldingsReporter(executor, () => this.worker.addressUsers(), log);
    const attachments = this.#attached;
    this.#attachments = new AttachmentClient({
      attachments,
      clock,
      log,
      session: (signal) => this.#awaitSession(signal),
      tasks: () => this.worker.tasks(),
      isAttached: (id) => executor.isAttached?.(id) ?? true,
    });
    this.worker = new Worker({
      executor,
      attachments,
      db,
      clock,
      log,
      report: (id, status, passing) => this.#reporter.report(id, status, passing),
      forget: (id) => this.#reporter.forget(id),
    });
  }

  /** Resolves at the first registration. */
  get registered(): Promise<void> {
    return this.#registered.promise;
  }

  /** Resolves with the managers' reason if another host holds this node's identity. No further session is opened. */
  get refused(): Promise<string> {
    return this.#refused.promise;
  }

  /** Whether the agent currently has a session. */
  get connected(): boolean {
    return this.#managerAddr !== undefined;
  }

  /** Whether the managers have removed this node. That ends with the next session, as after the restore of a backup. */
  get isRemoved(): boolean {
    return this.#host.removals.some(({ nodeId }) => nodeId === this.#options.nodeId);
  }

  /** Whether a manager has not found this node since its last session. That is no removal, so its tasks keep running. */
  get isUnknown(): boolean {
    return this.#isUnknown;
  }

  /** The "host:port" of the current session's manager. */
  get managerAddr(): string | undefined {
    return this.#managerAddr;
  }

  /** See `HostUpdates.configured`. */
  hostConfigured(): Promise<void> {
    return this.#host.configured();
  }

  /** Why the last session ended. */
  get lastError(): unknown {
    return this.#lastError;
  }

  /** This node's object, as last received from the managers. */
  get node(): Node | undefined {
    return this.#host.node;
  }

  /** Restores the tasks of the previous run, then keeps connecting to a manager until closed. */
  async start(): Promise<void> {
    await this.worker.restore();
    this.#releaseStaleAttachments();
    this.#loop = this.#run();
  }

  /**
   * Releases the attachments of containers that lost their addresses when the host crashed, so that they can request
   * them again.
   */
  #releaseStaleAttachments(): void {
    const { executor } = this.#options;
    for (const { id, spec } of this.worker.tasks()) {
      if (spec?.runtime.case === "attachment" && executor.isAttached?.(id) === false) this.#attached.detached(id);
    }
  }

  /** Closes the session and opens a new one, after a certificate renewal or a description change. */
  restartSession(): void {
    this.#restart.abort(new Error("session restart requested"));
  }

  attachNetwork(request: {
    target: string;
    addresses: string[];
    containerId: string;
    signal?: AbortSignal;
  }): Promise<{ attachmentId: string; task: Task }> {
    return this.#attachments.attach(request);
  }

  detachNetwork(attachmentId: string): Promise<void> {
    return this.#attachments.detach(attachmentId);
  }

  /**
   * Releases all attachments before leaving. Otherwise the managers would retain the addresses and networks until the
   * node is removed.
   */
  detachNetworks(): Promise<void> {
    return this.#attachments.detachAll();
  }

  /** Closes the session. The tasks keep running unsupervised. */
  async close(): Promise<void> {
    await this.#endSession();
    await this.worker.close();
  }

  /**
   * Closes the session so that no new tasks arrive, then stops and removes all tasks. It is used when the node leaves
   * the swarm. The caller must still close the agent.
   */
  async removeTasks(): Promise<void> {
    await this.#endSession();
    await this.worker.removeAll();
  }

  /**
   * Closes the session so that no new tasks arrive, then stops all tasks, which stay assigned. It is used when the host
   * shuts down. The caller must still close the agent.
   */
  async stopTasks(): Promise<void> {
    await this.#endSession();
    await this.worker.stopAll(HOST_SHUTDOWN_ERROR);
  }

  async #endSession(): Promise<void> {
    this.#closing.abort(new Error("the agent is stopping"));
    this.#host.close();
    this.#reporter.connect(undefined);
    await this.#loop;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #run(): Promise<void> {
    const { clock, localManager, log, remotes, random = Math.random } = this.#options;
    const { signal } = this.#closing;
    let attempt = 0;
    while (!signal.aborted) {
      const peer = localManager?.() ?? this.#reusable?.peer ?? remotes.select(random);
      if (!peer) log.warn("no manager is known");
      const registered = peer !== undefined && (await this.#runOnce(peer));
      if (registered) attempt = 0;
      if (this.isRemoved && !localManager?.()) await this.worker.endAll(REMOVED_ERROR);
      await sleep(clock, backoffDelay(sessionBackoff, attempt++, random), signal).catch(() => {});
    }
    this.#reusable?.connection.close();
  }

  #connect(peer: ManagerPeer): Connection {
    const reusable = this.#reusable;
    this.#reusable = undefined;
    if (reusable?.peer.addr === peer.addr) return reusable.connection;
    reusable?.connection.close();
    return this.#options.connect(peer.addr);
  }

  /** Runs one session until it closes. Returns whether the node registered. */
  async #runOnce(peer: ManagerPeer): Promise<boolean> {
    const { clock, executor, log, remotes, nodeId } = this.#options;
    this.#restart = new AbortController();
    const signal = AbortSignal.any([this.#closing.signal, this.#restart.signal]);
    let registered = false;
    let connection: Connection | undefined;
    try {
      const description = await this.#describe();
      connection = this.#connect(peer);
      void this.#watchDescription(description, signal);
      await runAgentSession({
        connection,
        connect: () => this.#options.connect(peer.addr),
        description,
        sessionId: this.#sessionId,
        instance: this.#instance(),
        removalKey: this.#options.removalKey?.(),
        removedNodes: this.#host.removals,
        nodeId,
        worker: this.worker,
        blockedPaths: () => executor.blockedPaths?.() ?? [],
        removedTaskLogs: executor.removedTaskLogs,
        heldNetworks: () => this.#holdings.report(this.node?.holdings),
        ...(executor.answer && { answer: (connection) => executor.answer?.(connection) }),
        clock,
        log,
        signal,
        onMessage: (message) => {
          this.#host.apply(message);
          this.#options.onMessage?.(message);
        },
        onRegistered: (session) => {
          registered = true;
          remotes.observeKnown(peer, SUCCESS_WEIGHT);
          this.#onRegistered(session, peer, description);
        },
      });
    } catch (error) {
      if (!signal.aborted) {
        this.#lastError = error;
        this.#isUnknown ||= isUnknownNodeRefusal(error);
        if (registered && connection && grpcCodeOf(error) === status.ABORTED) this.#reusable = { peer, connection };
        else remotes.observeKnown(peer, FAILURE_WEIGHT);
        log.warn("manager session closed", { manager: peer.addr, registered, error });
        if (isRemovalRefusal(error, nodeId)) {
          // The manager of its own session is the one that this node follows.
          if (registered) this.#onRemoved();
          else this.checkRemoval();
        }
        this.#endIfDuplicate(error);
      }
    } finally {
      if (this.#reusable?.connection !== connection) connection?.close();
      // This also stops the description watcher.
      this.#restart.abort(new Error("the session is closed"));
      this.#reporter.connect(undefined);
      executor.reportDeletedVolumesTo?.(undefined);
      this.#managerAddr = undefined;
      if (registered) this.#session = Promise.withResolvers();
    }
    return registered;
  }

  /** Call when a manager says that this node was removed. The check continues in the background. */
  checkRemoval(): void {
    if (this.isRemoved || this.connected || this.#removalCheck) return;
    this.#removalCheck = new AbortController();
    const signal = AbortSignal.any([this.#closing.signal, this.#removalCheck.signal]);
    void confirmRemoval(this.#options, signal)
      .catch(() => false)
      .then((isConfirmed) => {
        this.#removalCheck = undefined;
        if (isConfirmed && !signal.aborted) this.#onRemoved();
      });
  }

  /** Its tasks have been rescheduled and their addresses reassigned, so it must stop them. */
  #onRemoved(): void {
    const { localManager, log, nodeId } = this.#options;
    if (this.isRemoved || localManager?.()) return;
    log.warn("this node was removed from the swarm; stopping its tasks");
    this.#host.setRemovals([...this.#host.removals, { nodeId, addr: "", expiresAt: 0 }]);
    void this.worker.endAll(REMOVED_ERROR);
  }

  #endIfDuplicate(error: unknown): void {
    if (grpcCodeOf(error) !== status.ALREADY_EXISTS || !isDuplicateText(grpcMessageOf(error))) return;
    this.#closing.abort(error);
    this.#refused.resolve(grpcMessageOf(error));
  }

  #instance() {
    const { addr = "", clock } = this.#options;
    const age = this.#registeredAt === undefined ? 0 : Math.max(1, Math.round(clock.steady() - this.#registeredAt));
    return create(AgentInstanceSchema, { id: this.#instanceId, addr, registeredMs: BigInt(age) });
  }

  #onRegistered(session: RegisteredSession, peer: ManagerPeer, description: NodeDescription): void {
    const { log } = this.#options;
    const plugins = (description.engine?.plugins ?? []).map((plugin) => `${plugin.type}/${plugin.name}`);
    log.info("registered with a manager", { manager: peer.addr, session: session.id, plugins: plugins.join(",") });
    if (!plugins.includes("Network/overlay")) {
      log.warn("the host reports no overlay driver: no task with an overlay network will be placed here");
    }
    this.#removalCheck?.abort();
    this.#isUnknown = false;
    this.#sessionId = session.id;
    this.#registeredAt ??= this.#options.clock.steady();
    this.#managerAddr = peer.addr;
    // Resend all statuses, since the managers may have lost or never received them.
    for (const task of this.worker.tasks()) {
      if (task.status) this.#reporter.report(task.id, task.status);
    }
    this.#reporter.connect((updates) => session.sendUpdates(updates));
    this.#options.executor.reportDeletedVolumesTo?.(session.sendDeletedVolumes);
    this.#session.resolve(session);
    this.#registered.resolve();
    this.#attachments.resume();
  }

  #awaitSession(signal: AbortSignal): Promise<RegisteredSession> {
    return new Promise((resolve, reject) => {
      if (signal.aborted) reject(signal.reason);
      signal.addEventListener("abort", () => reject(signal.reason), { once: true });
      this.#session.promise.then(resolve, reject);
    });
  }

  async #describe(): Promise<NodeDescription> {
    const description = { ...(await this.#options.executor.describe()), tlsInfo: this.#options.tlsInfo() };
    const { engine } = description;
    if (!engine || !this.#options.isUnreached?.()) return description;
    const plugins = [create(PluginDescriptionSchema, unreachedPlugin), ...engine.plugins];
    return { ...description, engine: { ...engine, plugins } };
  }

  async #watchDescription(reported: NodeDescription, signal: AbortSignal): Promise<void> {
    const { clock, executor, log } = this.#options;
    const stopListening = executor.onDescriptionChange?.(() => {
      if (!signal.aborted) this.restartSession();
    });
    while (!signal.aborted) {
      try {
        await sleep(clock, DESCRIBE_MS, signal);
        if (equals(NodeDescriptionSchema, reported, await this.#describe())) continue;
        log.info("the host's description changed");
        this.restartSession();
      } catch (error) {
        if (!signal.aborted) log.warn("failed to describe the host", { error });
      }
    }
    stopListening?.();
  }
}
