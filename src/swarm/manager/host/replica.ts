/** A manager's replica of the store: how its etcd member is created, joined, forced into a new cluster or rebuilt. */
import { existsSync, mkdirSync, rmSync } from "node:fs";
import { join as joinPath } from "node:path";
import type { Cluster } from "#proto/docker/swarmkit/objects_pb.js";
import { unavailable } from "../../../base/errors.ts";
import { syncDirectory, writeFileAtomic } from "../../../base/storage/file.ts";
import type { NodeCredentials } from "../../ca/files.ts";
import type { EtcdClient } from "../../store/etcd/client.ts";
import { etcdDir } from "../../store/etcd/supervisor.ts";
import type { Reader } from "../../store/memory.ts";
import { requestJoin, untilDisplaced } from "../membership/leadership/join.ts";
import { MemberRebuild } from "../membership/store/rebuild.ts";
import type { ForkRecord } from "../membership/split-brain/fork-record.ts";
import type { OpenStore, StoreMember, StoreMemberOptions } from "../membership/store/store-member.ts";
import type { ManagerOptions } from "../types.ts";
import type { ManagerKeys } from "./keys.ts";
import type { ManagerPeers } from "./peers.ts";
import type { ManagerTransport } from "./transport.ts";
import { newerSchemaRefusal } from "../../specs/schema-version.ts";

type Member = Pick<StoreMember, keyof StoreMember>;

export interface EtcdDependencies {
  /** Whether etcd's data existed when this manager started. */
  readonly hadData: boolean;
  checkVersion(): Promise<unknown>;
  stopOrphan(): Promise<void>;
  createMember(options: Omit<StoreMemberOptions, "etcdBinary">): Member;
}

type Options = Pick<ManagerOptions, "stateDir" | "bootstrap" | "remotes" | "onJoinRefusal" | "clock" | "log">;
type Callbacks = Pick<StoreMemberOptions, "fence" | "onLead" | "onRemoved" | "onOutdated" | "onLeaderChange">;

interface Dependencies {
  readonly nodeId: string;
  readonly clusterId: string;
  readonly etcd: EtcdDependencies;
  readonly transport: Pick<ManagerTransport, "credentials" | "connect" | "advertisedAddr">;
  readonly keys: Pick<ManagerKeys, "dataKeys" | "onJoined">;
  readonly peers: ManagerPeers;
  readonly forks: ForkRecord;
  /** Called when `awaitsRebuild` becomes true. */
  readonly onChange: () => void;
  readonly closing: AbortSignal;
}

export class StoreReplica {
  readonly #options: Options;
  readonly #dependencies: Dependencies;
  readonly #rebuild: MemberRebuild;
  #member: Member | undefined;
  #opened: OpenStore | undefined;

  constructor(options: Options, dependencies: Dependencies) {
    const { closing, onChange, peers } = dependencies;
    this.#options = options;
    this.#dependencies = dependencies;
    this.#rebuild = new MemberRebuild({
      dir: etcdDir(options.stateDir),
      closing,
      clock: options.clock,
      log: options.log,
      replaceMember: (signal) => this.#requestJoin(() => peers.others().map(({ addr }) => addr), signal),
      stopEtcd: () => this.close(),
      onReady: onChange,
    });
  }

  /** Undefined until `publish`. */
  get opened(): OpenStore | undefined {
    return this.#opened;
  }

  get cluster(): Cluster | undefined {
    return this.#opened?.store.view.get("cluster", this.#dependencies.clusterId);
  }

  /** Undefined until etcd is being started. */
  get member(): Pick<Member, "peerPort" | "hasLeader" | "isRestarting" | "prepareForPeers"> | undefined {
    return this.#member;
  }

  get client(): EtcdClient {
    if (!this.#member) throw unavailable("the swarm store is not open");
    return this.#member.client;
  }

  /** Whether the manager continues with its existing data, as opposed to `swarm init` or a join. */
  get isRestart(): boolean {
    return this.#dependencies.etcd.hadData && !this.#options.bootstrap;
  }

  /** Whether this is a new etcd member that has not loaded the store yet. */
  get isCatchingUp(): boolean {
    return this.#member !== undefined && !this.#dependencies.etcd.hadData && !this.#opened;
  }

  /** Whether damaged data has been moved aside, so that a new manager must join in place of this one. */
  get awaitsRebuild(): boolean {
    return this.#rebuild.isReady;
  }

  get fault(): string | undefined {
    return this.awaitsRebuild ? "etcd's damaged data is being rebuilt from the other managers" : this.#member?.fault;
  }

  /** Starts etcd and loads the store, which needs a quorum. `close` must be called even if it fails. */
  async load(callbacks: Callbacks): Promise<OpenStore> {
    const { bootstrap } = this.#options;
    const { closing, clusterId, etcd, forks, nodeId, peers } = this.#dependencies;
    if (bootstrap?.forceNewCluster) forks.setPending(true);
    const join = !bootstrap && !etcd.hadData ? await this.#join() : undefined;
    closing.throwIfAborted();
    const forces = forks.isPending;
    this.#member = this.#createMember(callbacks, forces, join);
    using _ = forces ? undefined : this.#watchLearner(callbacks.onRemoved);
    // A forced new cluster gets no peers. While etcd replays its log it would contact the former members under its old
    // ID, even if this is a copy of a manager that is still running.
    const opened = await this.#member.open(forces ? [] : peers.nodes, closing).catch((error) => {
      // A failure that the user has seen must not turn into a new cluster at some later start.
      if (bootstrap) forks.setPending(false);
      throw error;
    });
    if (existsSync(this.#joiningFile)) {
      rmSync(this.#joiningFile);
      syncDirectory(etcdDir(this.#options.stateDir));
    }
    const refusal = newerSchemaRefusal(opened.store.view);
    if (refusal) throw unavailable(refusal);
    if (forces) forks.record(opened.store, nodeId);
    if (!bootstrap && !opened.store.view.get("cluster", clusterId)) {
      throw unavailable(`the swarm store holds no cluster ${clusterId}`);
    }
    return opened;
  }

  /** Shows the loaded store to the other parts. The manager then accepts requests, so its control API must exist. */
  publish(opened: OpenStore): void {
    this.#opened = opened;
  }

  /**
   * Whether `--force-new-cluster` has removed that manager. Its etcd must not reach the local one, which would notify
   * it of its removal and so stop it permanently.
   */
  isForcedOut(nodeId: string): boolean {
    const { forks, peers } = this.#dependencies;
    if (forks.isPending) return true;
    // Trust the record only while this is the sole manager. Otherwise the node may have rejoined while this one was
    // down.
    return peers.alone && forks.forkOf(nodeId) !== undefined;
  }

  followManagers(view: Reader): void {
    const { forks, peers } = this.#dependencies;
    if (forks.isPending) return;
    if (peers.follow(view)) this.#member?.setPeers(peers.nodes);
    try {
      forks.prune(view);
    } catch (error) {
      this.#options.log.warn("failed to update the list of former managers; retrying on the next change", { error });
    }
  }

  onLeaderChange(): void {
    if (this.#opened?.leaderWatch.leaderlessMs === 0 && !this.#member?.fault) this.#rebuild.onRecovered();
  }

  setCredentials(credentials: NodeCredentials): void {
    if (this.#opened) this.#member?.setCredentials(credentials, this.#dependencies.peers.staggerIndex);
  }

  /** In place of `load`: stops an etcd that an earlier daemon left running. */
  stopOrphan(): Promise<void> {
    return this.#dependencies.etcd.stopOrphan();
  }

  async close(): Promise<void> {
    await this.#member?.close();
  }

  /** Exists from a join until the store has opened. Until then, this member has no data that the others lack. */
  get #joiningFile(): string {
    return joinPath(etcdDir(this.#options.stateDir), "joining");
  }

  /** Reports the removal of a member that is still joining, until the result is disposed. */
  #watchLearner(onRemoved: () => void): Disposable | undefined {
    if (!existsSync(this.#joiningFile)) return undefined;
    const { clock, log } = this.#options;
    const { closing, peers, transport } = this.#dependencies;
    const done = new AbortController();
    const signal = AbortSignal.any([closing, done.signal]);
    const remotes = () => peers.others().map(({ addr }) => addr);
    untilDisplaced({ remotes, connect: transport.connect, clock, signal }).then(
      () => {
        if (signal.aborted) return;
        log.warn("this manager's etcd member was removed before it had caught up");
        onRemoved();
      },
      () => {},
    );
    return { [Symbol.dispose]: () => done.abort() };
  }

  /** Returns the node ids of the members, including this one. */
  async #join(): Promise<string[]> {
    const { closing, etcd, keys, peers } = this.#dependencies;
    // Check the etcd version first, so that the others do not add a member that can never start.
    await etcd.checkVersion();
    const join = await this.#requestJoin(() => this.#options.remotes?.() ?? [], closing, this.#options.onJoinRefusal);
    keys.onJoined(join);
    peers.onJoined(join.members);
    mkdirSync(etcdDir(this.#options.stateDir), { recursive: true, mode: 0o700 });
    writeFileAtomic(this.#joiningFile, "");
    return join.members.map(({ nodeId }) => nodeId);
  }

  #requestJoin(remotes: () => readonly string[], signal: AbortSignal, onRefusal?: Options["onJoinRefusal"]) {
    const { clock, log } = this.#options;
    const { advertisedAddr, connect } = this.#dependencies.transport;
    return requestJoin({ addr: advertisedAddr, remotes, connect, clock, log, signal, onRefusal });
  }

  #createMember(callbacks: Callbacks, forceNewCluster: boolean, join: string[] | undefined): Member {
    const { clock, log, stateDir } = this.#options;
    const { etcd, keys, nodeId, peers, transport } = this.#dependencies;
    return etcd.createMember({
      ...callbacks,
      stateDir,
      nodeId,
      clock,
      log,
      forceNewCluster,
      join,
      addrOf: (id) => peers.addrOf(id),
      credentials: () => transport.credentials,
      dataKeys: keys.dataKeys,
      alone: () => peers.alone,
      onDamaged: () => {
        if (!peers.alone && (this.#opened || (this.isRestart && !forceNewCluster))) void this.#rebuild.onDamaged();
      },
      onRemoved: () => {
        if (!this.#rebuild.onRemoved()) callbacks.onRemoved();
      },
    });
  }
}
