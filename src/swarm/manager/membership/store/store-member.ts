/**
 * This manager's member of the store: its etcd process, a client with the current certificate, the leader watch and the
 * object store.
 */

import { orAbort } from "../../../../base/async.ts";
import { unavailable } from "../../../../base/errors.ts";
import { grpcCodeOf, status as grpcStatus } from "../../../../base/grpc/grpc.ts";
import { isUnresponsive } from "../../../../base/grpc/grpc-connection.ts";
import type { Logger } from "../../../../base/log.ts";
import { isBusy } from "../../../../base/process/process.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { sleep } from "../../../../base/time/clock.ts";
import { responsiveLimit } from "../../../../base/time/responsive-time.ts";
import type { NodeCredentials } from "../../../ca/files.ts";
import type { DataKeys } from "../../../store/data-keys.ts";
import { EtcdBackend } from "../../../store/etcd/backend.ts";
import { connectEtcd, type EtcdClient } from "../../../store/etcd/client.ts";
import { EtcdSupervisor, hasEtcdData } from "../../../store/etcd/supervisor.ts";
import { EtcdWatchdog } from "../../../store/etcd/watchdog.ts";
import { ObjectStore } from "../../../store/store.ts";
import { ALONE_MS, LeaderWatch } from "../leadership/leader-watch.ts";

/** The delay between the managers' etcd restarts. It is longer than a restart takes, so the others retain a quorum. */
const RESTART_STAGGER_MS = 5_000;
/**
 * If etcd does not respond for this long, this manager gives up the leadership. Stalls of this process are not counted.
 */
const STATUS_MS = 5_000;
/** The timeout of one attempt. A timeout also makes the client check its connection. */
const ATTEMPT_MS = 3_000;
const POLL_INTERVAL_MS = 20;

export interface StoreMemberOptions {
  readonly stateDir: string;
  readonly nodeId: string;
  readonly etcdBinary: string;
  readonly forceNewCluster: boolean;
  /** The nodes of the cluster to join, including this one. Used on the first start only. */
  readonly join?: readonly string[] | undefined;
  /** The "host:port" of a manager; undefined if unknown. */
  readonly addrOf: (nodeId: string) => string | undefined;
  /** The credentials on disk. */
  readonly credentials: () => NodeCredentials;
  readonly dataKeys: DataKeys;
  /** Whether this is the only manager. */
  readonly alone: () => boolean;
  /** The fencing token for commits. Throws unless this manager is the leader. */
  readonly fence: () => bigint;
  /** Called when a manager acquired leadership at this revision. */
  readonly onLead: (revision: bigint) => void;
  /** The others removed this member. */
  readonly onRemoved: () => void;
  /** This member has lost data that the others rely on. */
  readonly onOutdated: () => void;
  /** etcd keeps failing because of its data. */
  readonly onDamaged: () => void;
  /** Called when the leader changes or is lost. */
  readonly onLeaderChange: () => void;
  readonly clock: Clock;
  readonly log: Logger;
}

export interface OpenStore {
  readonly backend: EtcdBackend;
  readonly leaderWatch: LeaderWatch;
  readonly store: ObjectStore;
}

export class StoreMember {
  readonly #options: StoreMemberOptions;
  readonly #undo = new AsyncDisposableStack();
  #etcd: EtcdSupervisor | undefined;
  #client: EtcdClient | undefined;
  /** The credentials that the client uses. */
  #clientAs: NodeCredentials | undefined;
  #clientAddress = "";
  #leaderWatch: LeaderWatch | undefined;
  /**
   * The etcd processes that last responded and last timed out. Only a process that has responded before counts as hung,
   * because a new one serves nothing until it has found a quorum.
   */
  #respondedPid: number | undefined;
  #timedOutPid: number | undefined;
  #closed: Promise<void> | undefined;

  constructor(options: StoreMemberOptions) {
    this.#options = options;
  }

  /** Starts or adopts etcd, waits until it is a voting member that knows the leader, and loads all objects. */
  async open(peers: readonly string[], signal: AbortSignal): Promise<OpenStore> {
    const { alone, clock, credentials, fence, log, nodeId, onLead, onLeaderChange } = this.#options;
    const mustStart = this.#options.forceNewCluster || !hasEtcdData(this.#options.stateDir);
    const etcd = await this.#startEtcd();
    if (this.#undo.disposed) {
      await etcd.stop();
      throw unavailable("the manager is stopping");
    }
    this.#undo.defer(() => etcd.stop());
    this.#etcd = etcd;
    etcd.setPeers(peers);
    this.#connect(credentials());
    this.#undo.defer(() => this.#client?.close());
    const watchdog = new EtcdWatchdog({
      alone,
      clock,
      isBusy,
      log,
      pid: () => etcd.pid,
      isListening: () => etcd.isListening(),
      restart: () => etcd.restart(),
    });
    this.#undo.defer(() => watchdog.close());
    const status = (given: AbortSignal) => this.#status(etcd, watchdog, given);
    const leaderWatch = new LeaderWatch({ status, alone, clock, onChange: onLeaderChange });
    this.#undo.defer(() => leaderWatch.close());
    this.#leaderWatch = leaderWatch;
    while (leaderWatch.current.leader === 0n || leaderWatch.current.learner) {
      signal.throwIfAborted();
      // Fail instead of retrying, because a user is waiting for `swarm init` or `swarm join`.
      if (mustStart && etcd.crashLoop) throw unavailable(etcd.crashLoop.message);
      await sleep(clock, POLL_INTERVAL_MS / 2, signal);
    }
    const keys = this.#options.dataKeys;
    const backend = new EtcdBackend(() => this.client, nodeId, clock, log, { fence, keys, onLead });
    this.#undo.defer(() => backend.close());
    const store = await ObjectStore.open(backend, clock, log);
    this.#undo.defer(() => store.close());
    return { backend, leaderWatch, store };
  }

  /** The current client. Throws UNAVAILABLE before there is one. */
  get client(): EtcdClient {
    const moved = this.#etcd?.address !== this.#clientAddress;
    if (moved && this.#clientAs && !this.#undo.disposed) this.#connect(this.#clientAs);
    if (!this.#client) throw unavailable("the swarm store is not open");
    return this.#client;
  }

  /** What is wrong with this manager's etcd. A missing quorum is not its fault. */
  get fault(): string | undefined {
    const pid = this.#etcd?.pid;
    const hangs = pid !== undefined && pid === this.#respondedPid && pid === this.#timedOutPid;
    return this.#etcd?.failure?.message ?? (hangs ? "etcd does not respond" : undefined);
  }

  /** Whether etcd responds right now and knows a leader. */
  async hasLeader(): Promise<boolean> {
    await this.#leaderWatch?.refresh();
    return (this.#leaderWatch?.current.leader ?? 0n) !== 0n;
  }

  get isRestarting(): boolean {
    return this.#etcd?.isRestarting ?? false;
  }

  /** Sets the known member nodes. */
  setPeers(nodeIds: readonly string[]): void {
    this.#etcd?.setPeers(nodeIds);
  }

  /**
   * Updates the certificates of etcd and its client. A root change requires an etcd restart, which the managers stagger
   * by `turn`. A manager whose etcd no longer trusts its certificate restarts it immediately.
   */
  setCredentials(credentials: NodeCredentials, turn: number): void {
    const etcd = this.#etcd;
    if (!etcd || !this.#client) return;
    etcd.setCertificates(credentials);
    etcd.followRoots(etcd.trusts(credentials.certPem) ? turn * RESTART_STAGGER_MS : 0);
    if (this.#clientAs && sameCredentials(this.#clientAs, credentials)) return;
    this.#connect(credentials);
  }

  /**
   * Must be awaited before a member is added. If etcd has to be restarted for that, waits until it has elected itself
   * again.
   */
  async prepareForPeers(): Promise<void> {
    await this.#etcd?.prepareForPeers();
    await this.hasLeader();
  }

  close(): Promise<void> {
    this.#closed ??= this.#undo.disposeAsync();
    return this.#closed;
  }

  #connect(credentials: NodeCredentials): void {
    this.#client?.close();
    this.#clientAs = credentials;
    this.#clientAddress = this.#etcd?.address ?? "";
    this.#client = connectEtcd(this.#clientAddress, credentials);
  }

  get peerPort(): number | undefined {
    return this.#etcd?.peerPort;
  }

  #startEtcd(): Promise<EtcdSupervisor> {
    const {
      addrOf,
      clock,
      credentials,
      etcdBinary,
      forceNewCluster,
      join,
      log,
      nodeId,
      onDamaged,
      onOutdated,
      onRemoved,
      stateDir,
    } = this.#options;
    return EtcdSupervisor.start({
      stateDir,
      name: nodeId,
      binary: etcdBinary,
      forceNewCluster,
      onDamaged,
      onOutdated,
      onRemoved,
      clock,
      log,
      peers: { addrOf, credentials },
      ...(join ? { join } : {}),
    });
  }

  /** Queries the local etcd's status. */
  async #status(etcd: EtcdSupervisor, watchdog: EtcdWatchdog, closing: AbortSignal) {
    const { alone, clock } = this.#options;
    using limit = responsiveLimit(clock, alone() ? ALONE_MS : STATUS_MS);
    for (;;) {
      const { client } = this;
      try {
        const timeoutMs = alone() ? ALONE_MS : ATTEMPT_MS;
        const status = await orAbort(client.maintenance.status({}, { signal: closing, timeoutMs }), limit.signal);
        watchdog.responded();
        etcd.responded();
        this.#timedOutPid = undefined;
        this.#respondedPid = etcd.pid;
        if (status.leader !== 0n || !etcd.settling) return status;
      } catch (error) {
        watchdog.failed();
        if (limit.signal.aborted) this.#timedOutPid = etcd.pid;
        // One timeout may be a dead connection, and a replaced client says nothing about etcd.
        const timedOut = grpcCodeOf(error) === grpcStatus.DEADLINE_EXCEEDED || isUnresponsive(error);
        const inconclusive = timedOut || client !== this.#client || etcd.settling;
        if (closing.aborted || limit.signal.aborted || !inconclusive) throw error;
      }
      await sleep(clock, POLL_INTERVAL_MS, closing);
    }
  }
}

const sameCredentials = (a: NodeCredentials, b: NodeCredentials) =>
  a.certPem === b.certPem && a.keyPem === b.keyPem && a.rootPem === b.rootPem;
