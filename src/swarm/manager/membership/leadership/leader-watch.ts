/**
 * Tracks the leader. The manager whose etcd member is the Raft leader also leads the swarm, so there is no second
 * election, and a partitioned, stopped or dead leader is replaced as fast as etcd's. This view may be stale; the
 * fencing token in `EtcdBackend` is what stops a former leader from writing.
 */
import type { StatusResponse } from "#proto/etcd/rpc_pb.js";
import { type Clock, sleep } from "../../../../base/time/clock.ts";

export interface LeaderState {
  /** This host's member id; 0 until etcd has responded. */
  readonly self: bigint;
  /** The leader's member id; 0 if this host knows of none. */
  readonly leader: bigint;
  readonly term: bigint;
  /** Whether this member is a Raft learner, which does not vote. */
  readonly learner: boolean;
}

/**
 * Polling is slower while there is a leader, which is nearly always: each poll costs an idle manager 2 ms of CPU time.
 */
const LEADERLESS_POLL_MS = 100;
const POLL_MS = 300;
const ALONE_POLL_MS = 1_000;
/** A single manager polls etcd once in this many iterations. The others only check whether it is still alone. */
const ALONE_POLL_EVERY = 5;
/** How long a single manager waits for a slow etcd, for example on a busy disk. No other manager could take over. */
export const ALONE_MS = 30_000;

export interface LeaderWatchOptions {
  /** The local member's own view. */
  readonly status: (signal: AbortSignal) => Promise<StatusResponse>;
  /** Whether this is the only manager, which cannot lose leadership. */
  readonly alone: () => boolean;
  readonly clock: Clock;
  readonly onChange: () => void;
}

export class LeaderWatch {
  readonly #options: LeaderWatchOptions;
  readonly #closing = new AbortController();
  #current: LeaderState = { self: 0n, leader: 0n, term: 0n, learner: false };
  #leaderlessSince: number;
  #lastRequest = 0;
  #lastResponse = 0;

  constructor(options: LeaderWatchOptions) {
    this.#options = options;
    this.#leaderlessSince = options.clock.steady();
    void this.#run();
  }

  get current(): LeaderState {
    return this.#current;
  }

  get leading(): boolean {
    const { leader, learner, self } = this.#current;
    return self !== 0n && leader === self && !learner;
  }

  /** Milliseconds without a leader; 0 while there is one. */
  get leaderlessMs(): number {
    return this.#current.leader === 0n ? this.#options.clock.steady() - this.#leaderlessSince : 0;
  }

  close(): void {
    this.#closing.abort(new Error("the manager is stopping"));
  }

  /** Polls immediately, for callers that cannot use a stale view. */
  async refresh(): Promise<void> {
    const turn = ++this.#lastRequest;
    const response = await this.#options.status(this.#closing.signal).catch(() => undefined);
    if (turn < this.#lastResponse) return;
    this.#lastResponse = turn;
    if (!response) this.#set({ ...this.#current, leader: 0n });
    else
      this.#set({
        self: response.header?.memberId ?? 0n,
        leader: response.leader,
        term: response.raftTerm,
        learner: response.isLearner,
      });
  }

  async #run(): Promise<void> {
    const { alone, clock } = this.#options;
    const { signal } = this.#closing;
    const isSoleLeader = () => alone() && this.leading;
    for (let turn = 0; !signal.aborted; turn++) {
      if (!isSoleLeader() || turn % ALONE_POLL_EVERY === 0) await this.refresh();
      const pause = isSoleLeader() ? ALONE_POLL_MS : this.#current.leader === 0n ? LEADERLESS_POLL_MS : POLL_MS;
      await sleep(clock, pause, signal).catch(() => {});
    }
  }

  #set(next: LeaderState): void {
    const last = this.#current;
    if (this.#closing.signal.aborted) return;
    if (last.leader !== 0n && next.leader === 0n) this.#leaderlessSince = this.#options.clock.steady();
    this.#current = next;
    const same = last.leader === next.leader && last.term === next.term && last.learner === next.learner;
    if (!same || last.self !== next.self) this.#options.onChange();
  }
}
