/**
 * This manager's leadership: acquires it when the local etcd member becomes the Raft leader, runs the leader services
 * for that term, stops them as soon as leadership is lost, and transfers leadership on request.
 */
import { create } from "@bufbuild/protobuf";
import { ManagerStatusSchema, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import type { Logger } from "../../../../base/log.ts";
import { Backoff } from "../../../../base/time/backoff.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { afterResponsive } from "../../../../base/time/responsive-time.ts";
import { NotLeader } from "../../../store/backend.ts";
import type { EtcdBackend } from "../../../store/etcd/backend.ts";
import type { ObjectStore } from "../../../store/store.ts";
import { awaitSessions } from "./awaited-sessions.ts";
import { noLeader } from "./errors.ts";
import { ALONE_MS, type LeaderWatch } from "./leader-watch.ts";
import type { Members } from "./members.ts";

const LEAD_MS = 3_000;
/**
 * A manager that has not started its leader services after this long transfers leadership, because no other manager can
 * lead while its etcd member is the Raft leader.
 */
const STEP_ASIDE_MS = 15_000;

export interface LeadershipOptions<Services> {
  readonly nodeId: string;
  /** The advertised "ip:port". */
  readonly addr: () => string;
  readonly members: Members;
  /** Writes the objects that must exist before the leader services start. */
  readonly prepare: (store: ObjectStore) => Promise<void>;
  readonly begin: (store: ObjectStore) => Services;
  /** Whether this is the only manager, which cannot lose leadership. */
  readonly alone: () => boolean;
  readonly onChange: () => void;
  readonly closing: AbortSignal;
  readonly clock: Clock;
  readonly log: Logger;
}

interface Open {
  readonly backend: EtcdBackend;
  readonly leaderWatch: LeaderWatch;
  readonly store: ObjectStore;
}

export class Leadership<Services extends { close(): void } = { close(): void }> {
  readonly #options: LeadershipOptions<Services>;
  #open: Open | undefined;
  #current: { readonly term: bigint; readonly leaderServices: Services; readonly over: AbortController } | undefined;
  #fence: bigint | undefined;
  #settling: Promise<void> | undefined;
  #settleAgain = false;
  #failedToStart = false;
  #cancelStepAside = () => {};

  constructor(options: LeadershipOptions<Services>) {
    this.#options = options;
  }

  /** The leader services; undefined unless this manager is the leader. */
  get leaderServices(): Services | undefined {
    return this.#current?.leaderServices;
  }

  /**
   * Whether this manager has won an election, but the store may still show its predecessor's view of the nodes. It is
   * false after a failed attempt, so that a manager that cannot write, as on a full disk, still serves reads.
   */
  get isStarting(): boolean {
    return this.#open?.leaderWatch.leading === true && !this.#current && !this.#failedToStart;
  }

  /** The fencing token for commits. Throws unless this manager is the leader. */
  get fence(): bigint {
    if (this.#fence === undefined) throw new NotLeader(noLeader().message);
    return this.#fence;
  }

  /** Call once the store is open. Acquires leadership if the local member is the Raft leader. */
  async open(open: Open): Promise<void> {
    this.#open = open;
    this.follow();
    await this.#settling;
  }

  /** Call when the leader may have changed. */
  follow(): void {
    if (!this.#open) return;
    const { leading, current } = this.#open.leaderWatch;
    // A single manager stays leader across a restart of its etcd.
    const same = leading && (current.term === this.#current?.term || this.#options.alone());
    if (!same) this.end();
    if (this.#settling) {
      this.#settleAgain = true;
      return;
    }
    this.#scheduleStepAside();
    this.#settling = this.#settle(this.#open).finally(() => {
      this.#cancelStepAside();
      this.#settling = undefined;
      this.#failedToStart = false;
      if (!this.#settleAgain) return;
      this.#settleAgain = false;
      this.#options.onChange();
      this.follow();
    });
  }

  /**
   * Called when the store reports that a manager acquired leadership. A newer fencing token blocks this manager's
   * writes. If its member is still the Raft leader, no other manager will lead either, so it acquires leadership again.
   */
  taken(revision: bigint): void {
    if (this.#fence === undefined || revision <= this.#fence) return;
    this.end();
    this.follow();
  }

  /** Whether a quorum currently confirms that this manager is the leader. */
  async confirm(): Promise<boolean> {
    const over = this.#current?.over.signal;
    if (!over || !this.#open) return false;
    if (this.#options.alone()) return true;
    return this.#open.backend.confirmLead(LEAD_MS, over).catch(() => false);
  }

  end(): void {
    this.#fence = undefined;
    const current = this.#current;
    if (!current) return;
    this.#current = undefined;
    const { log, nodeId } = this.#options;
    log.info("this manager is no longer the leader", { node: nodeId });
    current.over.abort(noLeader());
    current.leaderServices.close();
  }

  /** Transfers leadership to a reachable manager, which avoids waiting for an election. */
  async transfer(): Promise<void> {
    const { members, nodeId } = this.#options;
    if (!this.#open?.leaderWatch.leading) return;
    const candidates = this.#open.store.view
      .all("node")
      .filter(({ id, managerStatus }) => {
        return id !== nodeId && managerStatus?.reachability === RaftMemberStatus_Reachability.REACHABLE;
      })
      .map(({ id }) => id);
    const successor = (await members.list()).find((member) => !member.learner && candidates.includes(member.nodeId));
    if (successor) await members.moveLead(successor.id);
  }

  #scheduleStepAside(): void {
    const { alone, clock, closing, log } = this.#options;
    this.#cancelStepAside = afterResponsive(clock, STEP_ASIDE_MS, () => {
      if (closing.aborted) return;
      this.#scheduleStepAside();
      if (alone() || !this.#open?.leaderWatch.leading) return;
      log.warn("failed to start leading the swarm; transferring leadership");
      this.transfer().catch((error) => log.warn("failed to transfer leadership", { error }));
    });
  }

  /** Acquires leadership if the local member is the Raft leader. */
  async #settle({ backend, leaderWatch, store }: Open): Promise<void> {
    if (this.#current) return;
    const { alone, clock, closing, log, nodeId, prepare } = this.#options;
    const backoff = new Backoff(clock, { firstMs: 100, maxMs: 1_000 });
    while (leaderWatch.leading && !closing.aborted) {
      const { term } = leaderWatch.current;
      const isMine = () => leaderWatch.leading && leaderWatch.current.term === term;
      try {
        const fence = await backend.takeLead(nodeId, term, alone() ? ALONE_MS : LEAD_MS);
        if (fence === undefined) {
          await leaderWatch.refresh();
          continue;
        }
        await store.reached(fence);
        if (!isMine()) continue;
        this.#fence = fence;
        await prepare(store);
        await this.#announce(store, leaderWatch.current.self);
        if (!isMine() || this.#fence !== fence) continue;
        this.#begin(store, term);
        return;
      } catch (error) {
        this.#failedToStart = true;
        log.warn("failed to acquire leadership; retrying", { error });
        await backoff.wait(closing).catch(() => {});
      }
    }
  }

  #begin(store: ObjectStore, term: bigint): void {
    const { begin, log, nodeId, onChange } = this.#options;
    this.#current = { term, leaderServices: begin(store), over: new AbortController() };
    log.info("this manager leads the swarm", { node: nodeId, term: String(term) });
    onChange();
  }

  /**
   * Records the leader in the store. Nodes are marked as unknown first, so that no client sees the new leader together
   * with stale `Ready` nodes.
   */
  async #announce(store: ObjectStore, member: bigint): Promise<void> {
    const { addr, nodeId } = this.#options;
    await awaitSessions(store);
    await store.update((tx) => {
      for (const node of tx.all("node")) {
        const last = node.managerStatus;
        if (node.id === nodeId) {
          const managerStatus = create(ManagerStatusSchema, {
            raftId: member,
            addr: addr(),
            leader: true,
            reachability: RaftMemberStatus_Reachability.REACHABLE,
          });
          tx.update("node", { ...node, managerStatus });
        } else if (last?.leader) {
          tx.update("node", { ...node, managerStatus: { ...last, leader: false } });
        }
      }
    });
  }
}
