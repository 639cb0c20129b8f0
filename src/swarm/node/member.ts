/**
 * The components that run while this host is a swarm member: certificate renewal, the agent and, on a manager node, the
 * manager.
 */
import { join } from "node:path";
import type { SessionMessage } from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Node } from "#proto/docker/swarmkit/objects_pb.js";
import { IssuanceStatus_State, NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { Managers } from "#proto/skein/swarm/managers_pb.js";
import { messageOf } from "../../base/errors.ts";
import { type Channel, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { Backoff } from "../../base/time/backoff.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { Agent } from "../agent/agent.ts";
import { type ManagerPeer, Remotes, SUCCESS_WEIGHT } from "../agent/remotes.ts";
import { openTaskDb } from "../agent/task-db.ts";
import { validityOf } from "../ca/certificates.ts";
import { forgetDataKeys } from "../ca/files.ts";
import { type Manager, removeManagerData } from "../manager/types.ts";
import type { Executor } from "../types.ts";
import { requestCertificate } from "./certificate-client.ts";
import type { NodeIdentity } from "./identity.ts";
import { findManager, searchCandidates } from "./manager-search.ts";
import type { HostAddresses } from "./own-address.ts";
import { type ManagerStart, stopLeftoverEtcd } from "./own-manager.ts";
import { Reachability } from "./reachability.ts";
import { provesRemoval, RemovalWatch } from "./removal-watch.ts";
import { Renewer } from "./renewal.ts";

const DEMOTION_RETRY_MS = 3_000;
const SEARCH_INTERVAL_MS = 3_000;

export interface MemberOptions {
  readonly stateDir: string;
  readonly identity: NodeIdentity;
  readonly remotes: readonly ManagerPeer[];
  /** The advertised "host:port". */
  readonly addr: string;
  readonly hostAddresses: HostAddresses | undefined;
  /** See `StoredNode`. */
  readonly selfSigned?: { readonly at: number; readonly notAfter: number } | undefined;
  readonly behindNat?: boolean | undefined;
  readonly unreached?: boolean | undefined;
  /** Called when a manager reaches an unreached node, so that it can be persisted. */
  onReached(): void;
  /** This node's manager, if it has one. The caller has already started it. */
  readonly manager?: Manager | undefined;
  /** Starts the manager of a promoted node. */
  startManager(start: ManagerStart): Promise<Manager>;
  /** Called when this node's role changes, so that it can be persisted. */
  onRole(manager: Manager | undefined): void;
  readonly executor: Executor;
  readonly clock: Clock;
  readonly log: Logger;
  readonly random: () => number;
  /** Called when the manager list or other visible state of this node changes. */
  onChange(): void;
}

export class SwarmMember implements AsyncDisposable {
  readonly agent: Agent;
  readonly identity: NodeIdentity;
  readonly remotes: Remotes;
  readonly reachability: Reachability;
  readonly removalWatch = new RemovalWatch(this);
  /** Why the last attempt to start this node's manager failed, while the attempts continue. */
  startFailure: string | undefined;
  #options: MemberOptions;
  #renewer: Renewer;
  #certificateState = IssuanceStatus_State.UNKNOWN;
  #manager: Manager | undefined;
  /** This node's role according to the managers. */
  #role: NodeRole | undefined;
  #closing = new AbortController();
  /** Serializes role changes. */
  #changing: Promise<void> = Promise.resolve();
  /** Aborted when the node is demoted while its manager starts or restarts. */
  #restart: AbortController | undefined;
  #shown = "";
  /** The node object that announced a demotion, until the local manager has confirmed the demotion. */
  #unconfirmed: Node | undefined;
  #isConfirming = false;

  constructor(options: MemberOptions) {
    const { clock, executor, identity, log, manager, random, remotes, stateDir } = options;
    this.#options = options;
    this.identity = identity;
    this.remotes = new Remotes(remotes);
    this.reachability = new Reachability(this, options, this.#closing.signal);
    this.agent = new Agent({
      nodeId: identity.nodeId,
      addr: options.addr,
      executor,
      remotes: this.remotes,
      localManager: () => {
        const local = this.#manager;
        return local?.serves() ? { nodeId: local.nodeId, addr: local.localAddr } : undefined;
      },
      db: openTaskDb(join(stateDir, "worker"), log),
      clock,
      log,
      random,
      connect: (addr) => identity.connect(addr),
      tlsInfo: () => identity.tlsInfo(),
      isUnreached: () => this.reachability.isUnreached,
      removalKey: () => identity.removalKey(),
      provesRemoval: (addr, signal) => provesRemoval(identity, addr, signal),
      onMessage: (message) => this.#onMessage(message),
    });
    this.#renewer = new Renewer({
      validity: () => {
        const { notAfter, notBefore } = identity.validity;
        return { notAfter, notBefore: options.selfSigned?.notAfter === notAfter ? options.selfSigned.at : notBefore };
      },
      renew: (signal) => this.#renew(signal),
      unsatisfied: () => this.#hasWrongRole(),
      clock,
      log,
      random,
    });
    if (manager) this.#use(manager);
  }

  get manager(): Manager | undefined {
    return this.#manager;
  }

  async start(): Promise<void> {
    await this.agent.start();
    this.#renewer.start();
    this.#resumePromotion();
    this.removalWatch.run(this.#options, this.#closing.signal).catch((error) => {
      if (!this.#closing.signal.aborted) this.#options.log.error("failed to watch for this node's removal", { error });
    });
    if (!this.#options.hostAddresses) return;
    void this.agent.registered.then(() => this.agent.hostConfigured()).then(() => this.reachability.test());
    this.#searchManagers().catch((error) => {
      if (!this.#closing.signal.aborted) this.#options.log.error("failed to search for managers", { error });
    });
  }

  async #searchManagers(): Promise<never> {
    const { clock, executor, log, random } = this.#options;
    const { signal } = this.#closing;
    for (;;) {
      await sleep(clock, SEARCH_INTERVAL_MS, signal);
      if (this.agent.connected || this.#manager) continue;
      const hosts = executor.gossipHosts?.() ?? [];
      const found = await findManager(this.identity, searchCandidates(this.remotes.peers(), hosts, random), signal);
      if (!found || this.agent.connected) continue;
      log.info("found a manager at a new address", { manager: found.addr });
      this.remotes.observe(found, SUCCESS_WEIGHT);
    }
  }

  /**
   * Completes a promotion that a crash or a brief demotion interrupted. The other managers may already need this node's
   * vote.
   */
  #resumePromotion(): void {
    if (this.identity.isManager && !this.#manager)
      this.#changing = this.#changing.then(() => this.#followCertificate());
  }

  /** Stops all components. The tasks keep running. */
  async close(): Promise<void> {
    this.#closing.abort(new Error("the node is stopping"));
    await this.#renewer.close();
    await this.#changing;
    await this.agent.close();
    await this.#manager?.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #onMessage(message: SessionMessage): void {
    const { log } = this.#options;
    if (message.RootCA.length > 0) {
      try {
        if (this.identity.replaceRoot(Buffer.from(message.RootCA).toString("utf8"))) {
          log.info("the swarm's root certificate changed");
          this.#manager?.reloadCertificate();
          // The managers wait for every node to report which root it trusts.
          this.agent.restartSession();
        }
      } catch (error) {
        log.error("rejected the new root certificate", { error });
      }
    }
    if (message.node) this.#screen(message.node);
    const shown = JSON.stringify([this.remotes.peers(), message.node?.VXLANUDPPort]);
    if (shown !== this.#shown) {
      this.#shown = shown;
      this.#options.onChange();
    }
  }

  /**
   * Applies a new version of this node's object, but holds back a demotion until the local manager confirms it. A
   * demotion deletes the manager's data, so it must come from this manager's own swarm (see `manager/membership/split-brain`).
   */
  #screen(node: Node): void {
    const isDemotion = node.role === NodeRole.WORKER && this.#role !== NodeRole.WORKER;
    this.#unconfirmed = isDemotion && this.#manager?.confirmDemotion ? node : undefined;
    if (!this.#unconfirmed) this.#onNode(node);
    else if (!this.#isConfirming) void this.#confirmDemotion();
  }

  async #confirmDemotion(): Promise<void> {
    const { signal } = this.#closing;
    this.#isConfirming = true;
    while (this.#unconfirmed && !signal.aborted) {
      const isConfirmed = (await this.#manager?.confirmDemotion?.(this.remotes.peers())) ?? true;
      const node = this.#unconfirmed;
      if (!node || signal.aborted) break;
      if (isConfirmed) {
        this.#unconfirmed = undefined;
        this.#onNode(node);
        break;
      }
      // Reconnect to the local manager once it has a leader.
      if (this.#manager?.serves()) this.agent.restartSession();
      await sleep(this.#options.clock, DEMOTION_RETRY_MS, signal).catch(() => {});
    }
    this.#isConfirming = false;
  }

  #onNode(node: Node): void {
    const state = node.certificate?.status?.state ?? IssuanceStatus_State.UNKNOWN;
    const mustRotate = state === IssuanceStatus_State.ROTATE && this.#certificateState !== state;
    this.#certificateState = state;
    const isFirst = this.#role === undefined;
    if (mustRotate || (isFirst && this.#lostRenewal(node))) this.#renewer.force();
    const shouldBeManager = node.role === NodeRole.MANAGER && node.spec?.desiredRole === NodeRole.MANAGER;
    if (shouldBeManager && this.#manager?.removed() && this.identity.isManager) {
      this.#changing = this.#changing.then(() => this.#rejoin());
    }
    if (node.role === this.#role) return;
    this.#role = node.role;
    if (node.role === NodeRole.WORKER) this.#restart?.abort(new Error("the node was demoted"));
    if (this.#hasWrongRole()) void this.#changeRole();
    else this.#resumePromotion();
  }

  /**
   * Whether the key of this node's last certificate request was lost in a restart. Without a new request, a CA rotation
   * would wait forever for the node to use that certificate.
   */
  #lostRenewal({ certificate }: Node): boolean {
    if (!certificate?.csr.length) return false;
    const certPem = new TextDecoder().decode(certificate.certificate);
    return certPem === "" || !this.identity.hasKeyFor(certPem);
  }

  /** Whether the role in the certificate differs from the one that the managers report. */
  #hasWrongRole(): boolean {
    return this.#role !== undefined && (this.#role === NodeRole.MANAGER) !== this.identity.isManager;
  }

  async #changeRole(): Promise<void> {
    const { log } = this.#options;
    if (this.#role === NodeRole.WORKER) {
      log.info("this node was demoted");
    } else if (await this.#managersAreDockers()) {
      log.error(
        "this node was promoted, but the swarm is managed by Docker, whose managers store their state differently",
      );
      return;
    } else {
      log.info("this node was promoted");
    }
    this.#renewer.force();
  }

  /**
   * Notifies the managers that this node is leaving, so that they need not wait for a timeout. Docker's managers do not
   * implement the call.
   */
  async notifyLeaving(timeoutMs: number, { permanent }: { readonly permanent: boolean }): Promise<void> {
    const channel = this.#connect();
    try {
      await channel.client(Managers).leave({ node: true, permanent }, { timeoutMs });
    } finally {
      channel.close();
    }
  }

  /** Detects Docker's managers, which do not implement Skein's calls, to avoid a useless certificate renewal. */
  async #managersAreDockers(): Promise<boolean> {
    const channel = this.#connect();
    try {
      await channel.client(Managers).write({}, { timeoutMs: 5_000, signal: this.#closing.signal });
      return false;
    } catch (error) {
      return grpcCodeOf(error) === status.UNIMPLEMENTED;
    } finally {
      channel.close();
    }
  }

  #connect(): Channel {
    return this.identity.connect(this.#managerAddr());
  }

  #managerAddr(): string {
    const { random } = this.#options;
    const local = this.#manager?.serves() ? this.#manager.localAddr : undefined;
    const addr = local ?? this.remotes.select(random)?.addr;
    if (!addr) throw new Error("no manager is known");
    return addr;
  }

  async #renew(signal: AbortSignal): Promise<void> {
    const { clock, log } = this.#options;
    const { isManager: wasManager, rootPem } = this.identity;
    if (this.#unconfirmed)
      throw new Error("the managers would issue a worker's certificate, and may be a second swarm");
    const issued = await requestCertificate({
      rootPem,
      token: "",
      managerAddr: () => this.#managerAddr(),
      connect: (addr) => this.identity.connect(addr),
      knowsUnlockKey: () => this.#manager?.serves() === true,
      clock,
      log,
      signal,
    });
    this.identity.replaceCertificate(issued);
    log.info("the node's certificate was renewed", {
      until: new Date(validityOf(issued.certPem).notAfter).toISOString(),
    });
    this.#manager?.reloadCertificate();
    if (this.identity.isManager !== wasManager || this.identity.isManager !== (this.#manager !== undefined)) {
      this.#changing = this.#changing.then(() => this.#followCertificate());
    } else {
      this.agent.restartSession();
    }
  }

  /** Starts or stops the manager to match the certificate's role. The tasks keep running. */
  async #followCertificate(): Promise<void> {
    const { log, onRole } = this.#options;
    if (!this.identity.isManager) {
      await this.#stopManager();
      onRole(undefined);
      log.info("this node is a worker now");
    } else if (!this.#manager) {
      const manager = await this.#startManager();
      if (manager) {
        this.#use(manager);
        onRole(manager);
      }
    }
    this.agent.restartSession();
  }

  /**
   * Handles a node that was demoted and promoted again before it saw the demotion, or whose learner made way for
   * another. Its certificate is still right, but the others have removed its etcd member, so it must join with a new one.
   */
  async #rejoin(): Promise<void> {
    if (!this.#manager?.removed() || !this.identity.isManager) return;
    this.#options.log.info("the other managers have removed this node's etcd member; joining them again");
    await this.#stopManager();
    await this.#followCertificate();
    if (!this.#manager) this.#options.onRole(undefined);
  }

  /** Restarts the manager. The node keeps its role throughout, and locked keys stay locked. */
  async #restartManager(old: Manager): Promise<void> {
    if (this.#manager !== old) return;
    await old.close();
    const manager = await this.#startManager();
    if (!manager) return;
    this.#use(manager);
    this.#options.onRole(manager);
    this.agent.restartSession();
  }

  async #stopManager(): Promise<void> {
    const { stateDir } = this.#options;
    const last = this.#manager;
    this.#manager = undefined;
    await last?.close();
    await stopLeftoverEtcd(this.#options);
    removeManagerData(stateDir);
    forgetDataKeys(stateDir);
  }

  #use(manager: Manager): void {
    this.#manager = manager;
    if (manager.successor) this.remotes.replace([{ peer: manager.successor, weight: SUCCESS_WEIGHT }]);
    let removed = false;
    let restarts = false;
    const restartIfNeeded = () => {
      if (restarts || !manager.needsRestart?.()) return;
      restarts = true;
      this.#changing = this.#changing.then(() => this.#restartManager(manager));
    };
    restartIfNeeded();
    manager.onChange(() => {
      restartIfNeeded();
      if (removed || this.#manager !== manager || !manager.removed()) return;
      removed = true;
      // Reconnect, so that another manager reports this node's new role.
      this.agent.restartSession();
    });
  }

  /** Retries with backoff until the manager starts or the node is demoted. */
  async #startManager(): Promise<Manager | undefined> {
    this.#restart = new AbortController();
    const signal = AbortSignal.any([this.#closing.signal, this.#restart.signal]);
    const { clock, log, startManager } = this.#options;
    const own = this.identity.nodeId;
    const remotes = () => this.remotes.peers().flatMap(({ addr, nodeId }) => (nodeId === own ? [] : [addr]));
    const backoff = new Backoff(clock, { firstMs: 500, maxMs: 10_000 });
    const showFailure = (reason: string | undefined) => {
      this.startFailure = reason;
    };
    using undo = new DisposableStack();
    undo.adopt(undefined, showFailure);
    while (!signal.aborted && this.#role !== NodeRole.WORKER) {
      try {
        return await startManager({ remotes, signal, onJoinRefusal: showFailure });
      } catch (error) {
        showFailure(messageOf(error));
        log.error("failed to start this node's manager; retrying", { error });
        await backoff.wait(signal).catch(() => {});
      }
    }
    return undefined;
  }
}
