/**
 * Assembles a manager. Every manager has an etcd member, an in-memory copy of the store, and a port for nodes and other
 * managers (`server/grpc-services.ts`). The leader (`leadership/leader-watch.ts`, `leadership/leadership.ts`) also runs
 * the reconcile loops (`leader-services.ts`); followers forward calls to it (`leadership/forward.ts`).
 */
import { existsSync, rmSync } from "node:fs";
import { NodeRole, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import { Managers } from "#proto/skein/swarm/managers_pb.js";
import { SplitBrain } from "#proto/skein/swarm/nodes_pb.js";
import { deferred } from "../../base/async.ts";
import { type SkeinError, unavailable } from "../../base/errors.ts";
import { GrpcError, status } from "../../base/grpc/grpc.ts";
import { formatHostPort } from "../../base/net/host-port.ts";
import { sleep } from "../../base/time/clock.ts";
import { responsiveLimit } from "../../base/time/responsive-time.ts";
import { MANAGER_OU } from "../ca/certificates.ts";
import { dropRootKey, heldUnlockKey, type NodeCredentials, readCredentials, writeCredentials } from "../ca/files.ts";
import type { nodeConnection } from "../ca/transport.ts";
import { DataKeys } from "../store/data-keys.ts";
import type { EtcdBackend } from "../store/etcd/backend.ts";
import { etcdDir } from "../store/etcd/supervisor.ts";
import type { ObjectStore } from "../store/store.ts";
import type { ControlApi } from "../types.ts";
import { markRestored } from "./allocator/holdings.ts";
import { serveBackups } from "./backup/server.ts";
import { createFirstObjects } from "./bootstrap.ts";
import { watchCluster } from "./cluster-watch.ts";
import { pushKey, receivedKeys, requestKey } from "./keys/key-exchange.ts";
import { KeyPurge } from "./keys/key-purge.ts";
import { UnlockKeyDelivery } from "./keys/unlock-key-delivery.ts";
import { type LeaderServices, startLeaderServices } from "./leader-services.ts";
import { AddressBook } from "./leadership/address-book.ts";
import { createControlProxy } from "./leadership/control-proxy.ts";
import { DataKeyRotation } from "./leadership/data-key-rotation.ts";
import { noLeader, noLeaderNow } from "./leadership/errors.ts";
import { forgetOtherManagers } from "./leadership/force-new.ts";
import { requestJoin } from "./leadership/join.ts";
import { LeaderLink, leaderAddr } from "./leadership/leader-link.ts";
import { LeaderPoll } from "./leadership/leader-poll.ts";
import type { LeaderWatch } from "./leadership/leader-watch.ts";
import { Leadership } from "./leadership/leadership.ts";
import { type LeaveOptions, leaveManagers } from "./leadership/leave.ts";
import { Members } from "./leadership/members.ts";
import type { ProbeLink } from "./leadership/probes.ts";
import { healthProbe, PeerFaults, STORE_SERVICE } from "./leadership/store-health.ts";
import { MemberRebuild } from "./rebuild.ts";
import type { openPort, Port } from "./server/grpc-services.ts";
import { splitAddress } from "./server/server.ts";
import { SplitDetector } from "./split-brain/detector.ts";
import { ForkRecord } from "./split-brain/fork-record.ts";
import { steppedDown } from "./split-brain/messages.ts";
import { cancelStepDown, readSuccessor, recordStepDown, type Successor } from "./split-brain/superseded.ts";
import { readStoreCopy } from "./store-copy.ts";
import { StoreMaintenance } from "./store-maintenance.ts";
import type { StoreMember, StoreMemberOptions } from "./store-member.ts";
import { type Manager, type ManagerOptions, restoreMarker } from "./types.ts";
import { ManagerState } from "./manager-state.ts";

/** Time to flush the last messages to nodes. */
const FLUSH_MS = 50;
/** Time for a removed node to receive the removal of its tasks before it is disconnected. */
const REMOVED_MS = 500;
/** How long startup waits for a restarted manager. Without a quorum, the store continues to open in the background. */
const RESTART_TIMEOUT_MS = 4_000;
/** After this long without a leader, users are told that the quorum is lost. It is longer than an election. */
const QUORUM_TIMEOUT_MS = 7_000;
/** After this long without a leader, this node's agent tries the other managers. */
const SERVES_MS = 4_000;
/** The timeout for confirming a quorum. A manager that is asked for its report does that first. */
const CONFIRM_MS = 2_000;

type Member = Pick<StoreMember, keyof StoreMember>;

/** Everything through which a manager reaches the network or another process. */
export interface ManagerDependencies {
  readonly openPort: typeof openPort;
  readonly connect: typeof nodeConnection;
  readonly etcd: {
    /** Whether its data existed at startup. */
    readonly hadData: boolean;
    checkVersion(): Promise<unknown>;
    stopOrphan(): Promise<void>;
    createMember(options: Omit<StoreMemberOptions, "etcdBinary">): Member;
  };
}

/** The components that exist once the store is open. */
interface Open {
  readonly backend: EtcdBackend;
  readonly store: ObjectStore;
  readonly standing: LeaderWatch;
  readonly control: ControlApi;
}

export class HostManager implements Manager {
  readonly nodeId: string;
  readonly clusterId: string;
  readonly #options: ManagerOptions;
  readonly #dependencies: ManagerDependencies;
  readonly #state = new ManagerState();
  #credentials: NodeCredentials;
  readonly #addressBook: AddressBook;
  readonly #dataKeys: DataKeys;
  readonly #members: Members;
  readonly #undo = new AsyncDisposableStack();
  readonly #closing = new AbortController();
  readonly #failed = deferred<never>();
  readonly #leaderPoll: LeaderPoll;
  readonly #link: LeaderLink;
  readonly #leadership: Leadership;
  readonly #rebuild: MemberRebuild;
  readonly #peerFaults: PeerFaults;
  readonly #forks: ForkRecord;
  readonly #splits: SplitDetector;
  readonly #unlockKey: UnlockKeyDelivery;
  #port: Port | undefined;
  #member: Member | undefined;
  #open: Open | undefined;
  /** Cleared when this manager first becomes the leader. */
  #bootstrap: ManagerOptions["bootstrap"];
  #closed: Promise<void> | undefined;
  readonly #connect = (addr: string, managerId?: string) =>
    this.#dependencies.connect(addr, this.#credentials, managerId);

  constructor(options: ManagerOptions, credentials: NodeCredentials, dependencies: ManagerDependencies) {
    this.#options = options;
    this.#dependencies = dependencies;
    this.#credentials = credentials;
    this.nodeId = credentials.identity.cn;
    this.clusterId = credentials.identity.o;
    this.#bootstrap = options.bootstrap;
    this.#addressBook = new AddressBook(options.stateDir);
    this.#members = new Members(
      () => this.#storeClient(),
      () => this.#member?.prepareForPeers(),
    );
    this.#dataKeys = new DataKeys({
      keys: credentials.dataKeys,
      save: (dataKeys) => writeCredentials(options.stateDir, { dataKeys }),
      request: (id, signal) => this.#requestKey(id, signal),
    });
    this.#failed.promise.catch(() => {});
    const closing = this.#closing.signal;
    this.#leaderPoll = new LeaderPoll(options.clock, closing);
    this.#link = new LeaderLink(
      () => this.#open && leaderAddr(this.#open.standing.current, this.#open.store.view),
      this.#connect,
    );
    this.#leadership = new Leadership({
      nodeId: this.nodeId,
      members: this.#members,
      closing,
      clock: options.clock,
      log: options.log,
      addr: () => this.#addr,
      prepare: (store) => this.#prepare(store),
      begin: (store) => this.#startLeaderServices(store),
      alone: () => this.#alone,
      onChange: () => this.#state.changes.emit(),
    });
    this.#rebuild = new MemberRebuild({
      dir: etcdDir(options.stateDir),
      closing,
      clock: options.clock,
      log: options.log,
      replaceMember: (signal) => this.#requestJoin(() => this.#others().map(({ addr }) => addr), signal),
      stopEtcd: async () => await this.#member?.close(),
      onReady: () => this.#state.changes.emit(),
    });
    this.#peerFaults = new PeerFaults({
      suspects: () => this.#others().filter(({ suspect }) => suspect),
      probe: (addr) => this.#probe(addr, STORE_SERVICE),
      clock: options.clock,
    });
    this.#undo.defer(this.#peerFaults.close);
    this.#forks = new ForkRecord(options.stateDir);
    this.#splits = this.#detectSplits();
    this.#unlockKey = new UnlockKeyDelivery({
      stateDir: options.stateDir,
      clock: options.clock,
      log: options.log,
      cluster: () => this.#open?.store.view.get("cluster", this.clusterId),
    });
    this.#undo.defer(() => this.#unlockKey.close());
  }

  #detectSplits(): SplitDetector {
    const { clock, log, stateDir } = this.#options;
    const detector = new SplitDetector({
      forks: this.#forks,
      clock,
      log,
      members: () => (this.#forks.isPending || this.successor ? [] : this.#others()),
      store: () => this.#open?.store,
      readCopy: () => readStoreCopy({ ...this.#credentials, dataKeys: this.#dataKeys.list }, this.#options),
      hasLeader: () => this.serves(),
      confirmQuorum: async () => {
        if (!this.serves() || this.#forks.isPending) return false;
        using limit = responsiveLimit(clock, CONFIRM_MS);
        return await this.control.catchUp(AbortSignal.any([limit.signal, this.#closing.signal])).then(
          () => true,
          () => false,
        );
      },
      exchange: async ({ addr, nodeId }, report) => {
        using limit = responsiveLimit(clock, 2 * CONFIRM_MS);
        const signal = AbortSignal.any([limit.signal, this.#closing.signal]);
        const channel = this.#connect(addr, nodeId);
        return await channel
          .client(SplitBrain)
          .compare(report, { signal })
          .finally(() => channel.close());
      },
      stepDown: (successor) => {
        recordStepDown(stateDir, successor);
        log.warn(`this manager no longer serves: ${steppedDown(successor)}`);
        this.#leadership.end();
        this.#state.stepDown(successor);
      },
    });
    this.#undo.defer(() => detector.close());
    return detector;
  }

  async start(): Promise<void> {
    const { bootstrap, clock, stateDir } = this.#options;
    await this.#listen();
    if (bootstrap?.forceNewCluster) cancelStepDown(stateDir);
    const successor = readSuccessor(stateDir);
    if (successor) {
      this.#state.stepDown(successor);
      this.#state.remove();
      return await this.#dependencies.etcd.stopOrphan();
    }
    if (bootstrap?.forceNewCluster) this.#forks.setPending(true);
    const opened = this.#openStore();
    if (bootstrap || !this.#dependencies.etcd.hadData) {
      await opened;
      return;
    }
    const waiting = new AbortController();
    opened.then(
      () => waiting.abort(),
      () => waiting.abort(),
    );
    await Promise.race([opened, sleep(clock, RESTART_TIMEOUT_MS, waiting.signal).catch(() => {})]);
    waiting.abort();
    opened.catch((error) => {
      if (!this.#closing.signal.aborted) this.#failed.reject(error);
    });
  }

  get control(): ControlApi {
    if (!this.#open) throw this.refusal();
    return this.#open.control;
  }

  get successor(): Successor | undefined {
    return this.#state.successor;
  }

  get failed(): Promise<never> {
    return this.#failed.promise;
  }

  get #alone(): boolean {
    return this.#addressBook.nodes.length < 2;
  }

  /** This manager's index among all managers, used to stagger disruptive work. */
  get #staggerIndex(): number {
    return Math.max(0, [...this.#addressBook.nodes].sort().indexOf(this.nodeId));
  }

  /** The advertised "ip:port". */
  get #addr(): string {
    const bound = splitAddress(this.#port?.server.address ?? this.#options.listenAddr);
    const advertised = splitAddress(this.#options.advertiseAddr);
    return formatHostPort({ host: advertised.host, port: advertised.port || bound.port });
  }

  get localAddr(): string {
    const address = this.#port?.server.address ?? this.#options.listenAddr;
    const { host, port } = splitAddress(address);
    if (host === "0.0.0.0") return formatHostPort({ host: "127.0.0.1", port });
    return host === "::" ? formatHostPort({ host: "::1", port }) : address;
  }

  trouble(): SkeinError | undefined {
    const fault = this.#fault;
    if (fault === undefined) return undefined;
    return unavailable(this.#state.isOutdated ? fault : `This manager cannot use the swarm's store: ${fault}`);
  }

  get #fault(): string | undefined {
    if (this.#state.fault) return this.#state.fault;
    return this.#rebuild.isReady ? "etcd's damaged data is being rebuilt from the other managers" : this.#member?.fault;
  }

  refusal(): SkeinError | undefined {
    const leaderless = !this.#open || this.#open.standing.leaderlessMs > QUORUM_TIMEOUT_MS;
    if (!leaderless && !this.#state.isOutdated && !this.needsRestart()) return undefined;
    return this.trouble() ?? noLeader([...this.#splits.warnings, ...this.#peerFaults.messages]);
  }

  needsRestart(): boolean {
    return this.#rebuild.isReady || (this.successor !== undefined && this.#member !== undefined);
  }

  async confirmDemotion(managers: readonly { nodeId: string; addr: string }[]): Promise<boolean> {
    const isSettled = () =>
      this.#state.isRemoved ||
      this.successor !== undefined ||
      this.#rebuild.isReady ||
      this.#open?.store.view.get("node", this.nodeId)?.spec?.desiredRole === NodeRole.WORKER;
    return isSettled() || (await this.#splits.isOwnSwarm(managers)) || isSettled();
  }

  /** The local etcd would notify such a node's member of its removal, which stops that member permanently. */
  #isForcedOut(nodeId: string): boolean {
    if (this.#forks.isPending) return true;
    // With other managers, this one may have been away when the node joined again.
    return this.#alone && this.#forks.forkOf(nodeId) !== undefined;
  }

  #others(): { nodeId: string; name: string; addr: string; suspect: boolean }[] {
    const leaderless = !this.#open || this.#open.standing.leaderlessMs > 0;
    return this.#addressBook.nodes.flatMap((id) => {
      const [node, addr] = [this.#open?.store.view.get("node", id), this.#addressBook.addrOf(id)];
      if (id === this.nodeId || !addr) return [];
      const unreachable = node?.managerStatus?.reachability === RaftMemberStatus_Reachability.UNREACHABLE;
      return { nodeId: id, name: node?.description?.hostname || id, addr, suspect: leaderless || unreachable };
    });
  }

  /** For the other managers (`leadership/store-health.ts`). */
  async #checkStore(): Promise<void> {
    const fault = this.#fault;
    if (fault !== undefined) throw new GrpcError(status.FAILED_PRECONDITION, fault);
    // A new member gets no vote before it has caught up, so the quorum does not depend on it yet.
    if (this.#member && !this.#dependencies.etcd.hadData && !this.#open) return;
    if (!(await this.#member?.hasLeader())) throw noLeaderNow();
  }

  serves(): boolean {
    return (
      this.#open !== undefined &&
      !this.#state.isRemoved &&
      !this.#state.isOutdated &&
      !this.needsRestart() &&
      this.#open.standing.leaderlessMs < SERVES_MS
    );
  }

  removed(): boolean {
    return this.#state.isRemoved;
  }

  onChange(listener: () => void): () => void {
    return this.#state.changes.on(listener);
  }

  async resign(timeoutMs: number): Promise<void> {
    const list = await this.#members.list();
    if (list.filter(({ learner }) => !learner).length < 2) return;
    const { signal } = this.#closing;
    const leader = () => (this.#open?.standing.leading ? undefined : this.#link.get());
    const resignation: LeaveOptions = {
      clock: this.#options.clock,
      handOver: () => this.#leadership.transfer(),
      requestRemoval: (timeoutMs) => leader()?.channel.client(Managers).leave({}, { signal, timeoutMs }),
      isRemoved: () => this.#state.isRemoved,
      pause: () => this.#leaderPoll.next(),
    };
    await leaveManagers(resignation, timeoutMs);
  }

  reloadCertificate(): void {
    const next = readCredentials(this.#options.stateDir);
    if (!next || next.identity.cn !== this.nodeId || next.identity.ou !== MANAGER_OU) return;
    this.#credentials = next;
    this.#serveWith();
    this.#link.forget("the certificate was renewed");
  }

  close(): Promise<void> {
    this.#closed ??= (async () => {
      this.#closing.abort(unavailable("the manager is stopping"));
      if (this.#leadership.leaderServices) await this.#leadership.transfer().catch(() => {});
      this.#leadership.end();
      this.#link.forget("the manager is stopping");
      await this.#undo.disposeAsync();
    })();
    return this.#closed;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #listen(): Promise<void> {
    const { clock, listenAddr } = this.#options;
    this.#port = await this.#dependencies.openPort({
      listenAddr,
      nodeId: this.nodeId,
      clusterId: this.clusterId,
      credentials: this.#credentials,
      peerPort: () => this.#member?.peerPort,
      isForcedOut: (nodeId) => this.#isForcedOut(nodeId),
      splits: this.#splits,
      acceptImages: this.#options.acceptImages,
      acceptVolumes: this.#options.acceptVolumes,
      checkStore: () => this.#checkStore(),
      dataKeys: this.#dataKeys,
      addr: () => this.#addr,
      view: () => this.#open?.store.view,
      leaderServices: () => this.#leadership.leaderServices,
      link: this.#link,
      leaderPoll: this.#leaderPoll,
      clock,
      log: this.#options.log,
      removed: () => this.#state.isRemoved,
      closing: this.#closing.signal,
    });
    const { server } = this.#port;
    this.#undo.defer(async () => {
      // Let the nodes receive the disconnect message before their connections close.
      await sleep(clock, FLUSH_MS);
      await server.close();
    });
  }

  /** Verifies peers against the root in the store, which may be newer than the one on disk. */
  #serveWith(): void {
    const stored = this.#open?.store.view.get("cluster", this.clusterId)?.rootCa?.caCert;
    const rootPem = stored && stored.length > 0 ? new TextDecoder().decode(stored) : this.#credentials.rootPem;
    const credentials = { ...this.#credentials, rootPem };
    this.#port?.server.setCredentials(credentials);
    if (!this.#open) return;
    this.#member?.setCredentials(credentials, this.#staggerIndex);
  }

  async #openStore(): Promise<void> {
    const { bootstrap, clock, remotes, stateDir } = this.#options;
    const { signal } = this.#closing;
    const { etcd } = this.#dependencies;
    const joins = !bootstrap && !this.#dependencies.etcd.hadData;
    // Check the etcd version first, so that the others do not add a member that can never start.
    if (joins) await etcd.checkVersion();
    const join = joins ? await this.#requestJoin(() => remotes?.() ?? [], signal) : undefined;
    if (join) {
      const first = join.dataKey.length > 0 ? [{ generation: 0, key: join.dataKey }] : [];
      this.#dataKeys.add([...first, ...receivedKeys(join.dataKeys)]);
      // A rebuilt manager's keys may be locked with a former unlock key; they are saved once the current one is known.
      if (!heldUnlockKey(stateDir)) this.#dataKeys.save();
    }
    if (join) this.#addressBook.set(Object.fromEntries(join.members.map(({ addr, nodeId }) => [nodeId, addr])));
    signal.throwIfAborted();
    const forces = this.#forks.isPending;
    const member = etcd.createMember({
      stateDir,
      nodeId: this.nodeId,
      clock,
      log: this.#options.log,
      forceNewCluster: forces,
      join: join?.members.map(({ nodeId }) => nodeId),
      addrOf: (nodeId) => this.#addressBook.addrOf(nodeId),
      credentials: () => this.#credentials,
      dataKeys: this.#dataKeys,
      alone: () => this.#alone,
      fence: () => this.#leadership.fence,
      onLead: (revision) => this.#leadership.taken(revision),
      onDamaged: () => {
        if (!this.#alone && (this.#open || (this.#dependencies.etcd.hadData && !bootstrap && !forces)))
          void this.#rebuild.onDamaged();
      },
      onRemoved: () => {
        if (this.#rebuild.onRemoved()) return;
        this.#link.forget("this manager was removed");
        this.#state.remove();
      },
      onOutdated: () => this.#state.outdate(),
      onStanding: () => this.#onLeaderChange(),
    });
    this.#member = member;
    this.#undo.defer(() => member.close());
    // While etcd replays its log it would contact the former members under its old ID, even as a copy of a live manager.
    const peers = forces ? [] : this.#addressBook.nodes;
    const { backend, standing, store } = await member.open(peers, signal).catch((error) => {
      // A failure that the user has seen must not turn into a new cluster at some later start.
      if (bootstrap) this.#forks.setPending(false);
      throw error;
    });
    if (forces) this.#forks.record(store, this.nodeId);
    if (!bootstrap && !store.view.get("cluster", this.clusterId)) {
      throw unavailable(`the swarm store holds no cluster ${this.clusterId}`);
    }
    const maintenance = this.#startMaintenance();
    this.#serveBackups();
    const proxy = createControlProxy({
      maintenance,
      backend,
      standing,
      alone: () => this.#alone,
      store,
      nodeId: this.nodeId,
      clusterId: this.clusterId,
      lead: this.#leadership,
      link: this.#link,
      leaderPoll: this.#leaderPoll,
      clock,
      refusal: () => this.refusal(),
      faults: () => [...this.#splits.warnings, ...this.#unlockKey.warnings, ...this.#peerFaults.messages],
    });
    this.#open = { backend, store, standing, control: this.#unlockKey.track(proxy) };
    this.#undo.defer(
      watchCluster(store, {
        managers: () => this.#followManagers(store),
        // Every manager disconnects a removed node, after a delay that lets its last messages through.
        removed: (nodeId) => clock.after(REMOVED_MS, () => this.#port?.server.disconnect(nodeId)),
        root: () => this.#serveWith(),
        cluster: () => this.#unlockKey.follow(),
      }),
    );
    this.#followManagers(store);
    this.#unlockKey.follow();
    for (const warning of this.#unlockKey.warnings) this.#options.log.warn(warning);
    // Keys from other managers were only in memory until now, because the unlock key to store them under was unknown.
    this.#dataKeys.save();
    this.#purgeOldKeys();
    this.#onLeaderChange();
    await this.#leadership.open({ backend, standing, store });
    if (bootstrap && !this.#leadership.leaderServices)
      throw unavailable("the new swarm's manager failed to become the leader");
    dropRootKey(stateDir);
    this.#serveWith();
    this.#unlockKey.follow();
    this.#state.changes.emit();
    this.#options.log.info("swarm manager is ready", {
      node: this.nodeId,
      cluster: this.clusterId,
      address: this.#port?.server.address,
      leads: this.#leadership.leaderServices !== undefined,
    });
  }

  #requestJoin(remotes: () => readonly string[], signal: AbortSignal) {
    return requestJoin({
      addr: this.#addr,
      remotes,
      connect: this.#connect,
      clock: this.#options.clock,
      log: this.#options.log,
      signal,
    });
  }

  #purgeOldKeys(): void {
    const purge = new KeyPurge({
      keys: this.#dataKeys,
      nodeId: this.nodeId,
      clock: this.#options.clock,
      log: this.#options.log,
      client: () => this.#storeClient(),
      turn: () => this.#staggerIndex,
    });
    this.#undo.defer(() => purge.close());
  }

  #startMaintenance(): StoreMaintenance {
    const maintenance = new StoreMaintenance({
      client: () => this.#storeClient(),
      turn: () => this.#staggerIndex,
      clock: this.#options.clock,
      log: this.#options.log,
    });
    this.#undo.defer(() => maintenance.close());
    return maintenance;
  }

  /** The manager must work without it, for example on a full disk. */
  #serveBackups(): void {
    const { clock, log, stateDir } = this.#options;
    if (this.#undo.disposed) return;
    const serving = serveBackups({ stateDir, client: () => this.#storeClient(), clock, log }).catch((error) => {
      log.warn("failed to open the backup socket; a backup requires skeind to be stopped", { error });
    });
    this.#undo.defer(async () => await (await serving)?.[Symbol.asyncDispose]());
  }

  #storeClient() {
    if (!this.#member) throw unavailable("the swarm store is not open");
    return this.#member.client;
  }

  #requestKey(id: string, signal: AbortSignal) {
    const { bootstrap, clock } = this.#options;
    return requestKey(
      {
        others: () =>
          this.#addressBook.nodes.flatMap((node) =>
            node === this.nodeId ? [] : (this.#addressBook.addrOf(node) ?? []),
          ),
        alone: () => this.#alone || bootstrap !== undefined || this.#forks.isPending,
        connect: this.#connect,
        clock,
        log: this.#options.log,
      },
      id,
      signal,
    );
  }

  #freshKeys(store: ObjectStore, backend: EtcdBackend): DataKeyRotation {
    return new DataKeyRotation({
      keys: this.#dataKeys,
      backend,
      members: this.#members,
      nodeId: this.nodeId,
      client: () => this.#storeClient(),
      sendKey: (node, key) => {
        const addr = store.view.get("node", node)?.managerStatus?.addr ?? this.#addressBook.addrOf(node) ?? "";
        return pushKey(this.#connect, addr, key, this.#options.log);
      },
      clock: this.#options.clock,
      log: this.#options.log,
    });
  }

  #followManagers(store: ObjectStore): void {
    if (this.#forks.isPending) return;
    if (this.#addressBook.follow(store.view)) this.#member?.setPeers(this.#addressBook.nodes);
    try {
      this.#forks.prune(store.view);
    } catch (error) {
      this.#options.log.warn("failed to update the list of former managers; retrying on the next change", { error });
    }
  }

  #onLeaderChange(): void {
    if (this.#open?.standing.leaderlessMs === 0 && !this.#member?.fault) this.#rebuild.onRecovered();
    // The store is another manager's now. Becoming the leader later is an ordinary leader change.
    const { leader = 0n, self } = this.#open?.standing.current ?? {};
    if (leader !== 0n && leader !== self) this.#forgetRestore();
    this.#state.changes.emit();
    this.#link.follow();
    if (!this.successor) this.#leadership.follow();
  }

  /** Before the first term, writes the objects that a new, restored or force-recreated swarm needs. */
  async #prepare(store: ObjectStore): Promise<void> {
    const bootstrap = this.#bootstrap;
    if (bootstrap && !store.view.get("cluster", this.clusterId)) {
      await createFirstObjects(store, this.#options.stateDir, this.#credentials, bootstrap, this.#addr);
    }
    if (this.#forks.isPending) {
      await forgetOtherManagers(store, this.nodeId);
      this.#addressBook.follow(store.view);
      this.#forks.setPending(false);
    }
    if (!existsSync(restoreMarker(this.#options.stateDir))) return;
    await store.update((tx) => markRestored(tx, Math.random()));
    this.#forgetRestore();
  }

  #forgetRestore(): void {
    try {
      rmSync(restoreMarker(this.#options.stateDir), { force: true });
    } catch (error) {
      this.#options.log.warn("failed to remove the marker of a restore", { error });
    }
  }

  #startLeaderServices(store: ObjectStore): LeaderServices {
    const backend = this.#open?.backend;
    if (!this.#port || !backend) throw unavailable("the manager's port is not open");
    const { authority } = this.#port;
    this.#bootstrap = undefined;
    return startLeaderServices({
      store,
      nodeId: this.nodeId,
      clusterId: this.clusterId,
      addr: this.#addr,
      authority,
      members: this.#members,
      dataKeys: this.#dataKeys,
      freshKeys: () => this.#freshKeys(store, backend),
      credentials: () => this.#credentials,
      probe: (addr, service) => this.#probe(addr, service),
      confirmLead: () => this.#leadership.confirm(),
      isSilent: this.#options.isSilent,
      clock: this.#options.clock,
      log: this.#options.log,
    });
  }

  #probe(addr: string, service: string): ProbeLink {
    return healthProbe(this.#connect(addr), service, this.#options.clock);
  }
}
