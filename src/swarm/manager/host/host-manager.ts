/** Assembles a manager from the parts in this folder, and decides the order in which they start and stop. */
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { type SkeinError, unavailable } from "../../../base/errors.ts";
import type { NodeCredentials } from "../../ca/files.ts";
import type { ObjectStore } from "../../store/store.ts";
import type { ControlApi } from "../../types.ts";
import { serveBackups } from "../membership/backup/server.ts";
import { watchCluster } from "../membership/cluster-watch.ts";
import { FirstTerm } from "./first-term.ts";
import { ManagerHealth } from "./health.ts";
import { ManagerKeys } from "./keys.ts";
import { ManagerLifetime } from "./lifetime.ts";
import { ManagerPeers } from "./peers.ts";
import { type EtcdDependencies, StoreReplica } from "./replica.ts";
import { ManagerRole } from "./role.ts";
import { detectSplits } from "./splits.ts";
import { ManagerTransport, type NetworkDependencies } from "./transport.ts";
import { createControlProxy } from "./control-proxy.ts";
import { ManagerState } from "./manager-state.ts";
import type { SplitDetector } from "../membership/split-brain/detector.ts";
import { ForkRecord } from "../membership/split-brain/fork-record.ts";
import { cancelStepDown, readSuccessor, type Successor } from "../membership/split-brain/superseded.ts";
import { StoreMaintenance } from "../membership/store/store-maintenance.ts";
import type { OpenStore } from "../membership/store/store-member.ts";
import type { Manager, ManagerOptions } from "../types.ts";
import { newerSchemaRefusal } from "../../specs/schema-version.ts";

/** How long startup waits for a restarted manager. Without a quorum, the store continues to open in the background. */
const RESTART_TIMEOUT_MS = 4_000;

/** Everything through which a manager reaches the network or another process. */
export interface ManagerDependencies extends NetworkDependencies {
  readonly etcd: EtcdDependencies;
}

export class HostManager implements Manager {
  readonly nodeId: string;
  readonly clusterId: string;
  readonly #options: ManagerOptions;
  readonly #lifetime = new ManagerLifetime();
  readonly #state = new ManagerState();
  readonly #transport: ManagerTransport;
  readonly #peers: ManagerPeers;
  readonly #keys: ManagerKeys;
  readonly #replica: StoreReplica;
  readonly #role: ManagerRole;
  readonly #health: ManagerHealth;
  readonly #splits: SplitDetector;
  #control: ControlApi | undefined;

  constructor(options: ManagerOptions, credentials: NodeCredentials, { etcd, ...network }: ManagerDependencies) {
    const { cn: nodeId, o: clusterId } = credentials.identity;
    const { closing } = this.#lifetime;
    const state = this.#state;
    const forks = new ForkRecord(options.stateDir);
    const transport = new ManagerTransport(options, credentials, network);
    const peers = new ManagerPeers(options.stateDir, nodeId, () => this.#replica.opened);
    const keys = new ManagerKeys(options, {
      nodeId,
      transport,
      peers,
      forks,
      client: () => this.#replica.client,
      cluster: () => this.#replica.cluster,
    });
    const replica = new StoreReplica(options, {
      nodeId,
      clusterId,
      etcd,
      transport,
      keys,
      peers,
      forks,
      closing,
      onChange: () => state.changes.emit(),
    });
    const firstTerm = new FirstTerm(options, { nodeId, clusterId, transport, peers, forks });
    this.nodeId = nodeId;
    this.clusterId = clusterId;
    this.#options = options;
    this.#transport = transport;
    this.#peers = peers;
    this.#keys = keys;
    this.#replica = replica;
    this.#role = new ManagerRole(options, {
      nodeId,
      clusterId,
      state,
      transport,
      replica,
      peers,
      keys,
      firstTerm,
      closing,
    });
    const splitWarnings = () => this.#splits.warnings;
    this.#health = new ManagerHealth(options.clock, { state, replica, peers, transport, splitWarnings });
    this.#splits = detectSplits(options, {
      manager: this,
      state,
      transport,
      replica,
      peers,
      forks,
      dataKeys: keys.dataKeys,
      leadership: this.#role.leadership,
      closing,
    });
    this.#lifetime.defer(() => this.#health.close());
    this.#lifetime.defer(() => this.#splits.close());
    this.#lifetime.defer(() => keys.unlockKey.close());
  }

  async start(): Promise<void> {
    const { bootstrap, clock, stateDir } = this.#options;
    await this.#listen();
    if (bootstrap?.forceNewCluster) cancelStepDown(stateDir);
    const successor = readSuccessor(stateDir);
    if (successor) {
      this.#state.stepDown(successor);
      this.#state.remove();
      return await this.#replica.stopOrphan();
    }
    const opened = this.#openStore();
    // The store of a removed member never opens. Its node then starts another manager, which joins again.
    const waited = Promise.withResolvers<void>();
    using undo = new DisposableStack();
    undo.defer(this.onChange(() => this.removed() && waited.resolve()));
    if (this.#replica.isRestart) undo.defer(clock.after(RESTART_TIMEOUT_MS, waited.resolve));
    await Promise.race([opened, waited.promise]);
    opened.catch((error) => this.#lifetime.fail(error));
  }

  get control(): ControlApi {
    if (!this.#control) throw this.refusal();
    return this.#control;
  }

  get successor(): Successor | undefined {
    return this.#state.successor;
  }

  get failed(): Promise<never> {
    return this.#lifetime.failed;
  }

  get localAddr(): string {
    return this.#transport.localAddr;
  }

  trouble(): SkeinError | undefined {
    return this.#health.trouble();
  }

  refusal(): SkeinError | undefined {
    return this.#health.refusal();
  }

  isStoreRestarting(): boolean {
    return this.#replica.member?.isRestarting ?? false;
  }

  needsRestart(): boolean {
    return this.#health.needsRestart();
  }

  async confirmDemotion(managers: readonly { nodeId: string; addr: string }[]): Promise<boolean> {
    const isSettled = () =>
      this.#state.isRemoved ||
      this.successor !== undefined ||
      this.#replica.awaitsRebuild ||
      this.#replica.opened?.store.view.get("node", this.nodeId)?.spec?.desiredRole === NodeRole.WORKER;
    return isSettled() || (await this.#splits.isOwnSwarm(managers)) || isSettled();
  }

  serves(): boolean {
    return this.#health.serves();
  }

  removed(): boolean {
    return this.#state.isRemoved;
  }

  onChange(listener: () => void): () => void {
    return this.#state.changes.on(listener);
  }

  resign(timeoutMs: number): Promise<void> {
    return this.#role.resign(timeoutMs);
  }

  reloadCertificate(): void {
    if (!this.#transport.reloadCredentials()) return;
    this.#applyCredentials();
    this.#role.link.forget("the certificate was renewed");
  }

  close(): Promise<void> {
    return this.#lifetime.close(() => this.#role.close());
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #listen(): Promise<void> {
    const { leaderPoll, leadership, link } = this.#role;
    await this.#transport.listen({
      nodeId: this.nodeId,
      clusterId: this.clusterId,
      peerPort: () => this.#replica.member?.peerPort,
      isForcedOut: (nodeId) => this.#replica.isForcedOut(nodeId),
      splits: this.#splits,
      acceptImages: this.#options.acceptImages,
      acceptVolumes: this.#options.acceptVolumes,
      gossipHosts: this.#options.gossipHosts,
      checkStore: () => this.#health.checkStore(),
      isStoreRestarting: () => this.isStoreRestarting(),
      dataKeys: this.#keys.dataKeys,
      view: () => this.#replica.opened?.store.view,
      leaderServices: () => leadership.leaderServices,
      link,
      leaderPoll,
      removed: () => this.#state.isRemoved,
      closing: this.#lifetime.closing,
    });
    this.#lifetime.defer(() => this.#transport.close());
  }

  async #openStore(): Promise<void> {
    const { bootstrap, log } = this.#options;
    const opened = await this.#loadStore();
    const maintenance = this.#startMaintenance();
    this.#serveBackups();
    this.#control = this.#createControl(opened, maintenance);
    this.#replica.publish(opened);
    this.#followCluster(opened.store);
    const purge = this.#keys.startPurge();
    this.#lifetime.defer(() => purge.close());
    this.#onLeaderChange();
    await this.#role.leadership.open(opened);
    if (bootstrap && !this.#role.isLeader) throw unavailable("the new swarm's manager failed to become the leader");
    this.#applyCredentials();
    this.#keys.unlockKey.follow();
    this.#state.changes.emit();
    log.info("swarm manager is ready", {
      node: this.nodeId,
      cluster: this.clusterId,
      address: this.#transport.boundAddr,
      leads: this.#role.isLeader,
    });
  }

  #loadStore(): Promise<OpenStore> {
    const { leadership, link } = this.#role;
    this.#lifetime.defer(() => this.#replica.close());
    return this.#replica.load({
      fence: () => leadership.fence,
      onLead: (revision) => leadership.taken(revision),
      onRemoved: () => {
        link.forget("this manager was removed");
        this.#state.remove();
      },
      onOutdated: () => this.#state.outdate(),
      onLeaderChange: () => this.#onLeaderChange(),
    });
  }

  #startMaintenance(): StoreMaintenance {
    const maintenance = new StoreMaintenance({
      client: () => this.#replica.client,
      turn: () => this.#peers.staggerIndex,
      clock: this.#options.clock,
      log: this.#options.log,
    });
    this.#lifetime.defer(() => maintenance.close());
    return maintenance;
  }

  /**
   * Opens the backup socket. A failure, for example on a full disk, is only logged: the manager must work without it.
   */
  #serveBackups(): void {
    const { clock, log, stateDir } = this.#options;
    const serving = serveBackups({ stateDir, client: () => this.#replica.client, clock, log }).catch((error) => {
      log.warn("failed to open the backup socket; a backup requires skeind to be stopped", { error });
    });
    this.#lifetime.defer(async () => await (await serving)?.[Symbol.asyncDispose]());
  }

  #createControl(opened: OpenStore, maintenance: StoreMaintenance): ControlApi {
    const { unlockKey } = this.#keys;
    const proxy = createControlProxy({
      ...opened,
      maintenance,
      alone: () => this.#peers.alone,
      nodeId: this.nodeId,
      clusterId: this.clusterId,
      leadership: this.#role.leadership,
      link: this.#role.link,
      leaderPoll: this.#role.leaderPoll,
      clock: this.#options.clock,
      refusal: () => this.refusal(),
      faults: () => [...this.#splits.warnings, ...unlockKey.warnings, ...this.#health.peerFaults],
    });
    return unlockKey.track(proxy);
  }

  #followCluster(store: ObjectStore): void {
    this.#lifetime.defer(
      watchCluster(store, {
        managers: () => this.#replica.followManagers(store.view),
        removed: (nodeId) => this.#transport.disconnectRemoved(nodeId),
        demoted: (nodeId) => this.#transport.disconnectDemoted(nodeId),
        root: () => this.#applyCredentials(),
        cluster: () => {
          // A manager that was stopped during a migration learns of it only as its replica catches up.
          const refusal = newerSchemaRefusal(store.view);
          if (refusal) this.#lifetime.fail(unavailable(refusal));
          else this.#keys.unlockKey.follow();
        },
      }),
    );
    this.#replica.followManagers(store.view);
    this.#keys.onStoreOpen();
  }

  #applyCredentials(): void {
    const credentials = this.#transport.serveWith(this.#replica.cluster?.rootCa?.caCert);
    this.#replica.setCredentials(credentials);
  }

  #onLeaderChange(): void {
    this.#replica.onLeaderChange();
    this.#role.onLeaderChange();
  }
}
