/**
 * Who leads. The manager whose etcd member leads the store leads the swarm: no second election, and a leader that is cut
 * off, stopped or dead is replaced as fast as the store's is. What this tells may be late; the store's fence (`EtcdBackend`)
 * is what keeps a leader of yesterday from writing.
 */
import type { StatusResponse } from "#proto/etcd/rpc_pb.js";
import { type Clock, sleep } from "../../../base/time/clock.ts";

export interface LeaderState {
  /** This host's member; 0 = etcd did not answer yet. */
  readonly self: bigint;
  /** The leading member; 0 = none, as far as this host knows. */
  readonly leader: bigint;
  readonly term: bigint;
  /** Does not vote yet. */
  readonly learner: boolean;
}

/** While nobody leads; while somebody does, which is nearly always, and each question is 2 ms of an idle manager's time. */
const LEADERLESS_POLL_MS = 100;
const POLL_MS = 300;
const ALONE_POLL_MS = 1_000;
/** Of so many turns of a single manager one asks; the others see whether it is still alone. */
const ALONE_TURNS = 5;
/** How long a single manager waits for an etcd that is slow, as on a busy disk: nobody would do better in its place. */
export const ALONE_MS = 30_000;

export interface LeaderWatchOptions {
  /** The local member's own view. */
  readonly status: (signal: AbortSignal) => Promise<StatusResponse>;
  /** A single manager has nobody to lose the lead to. */
  readonly alone: () => boolean;
  readonly clock: Clock;
  readonly onChange: () => void;
}

export class LeaderWatch {
  readonly #options: LeaderWatchOptions;
  readonly #closing = new AbortController();
  #current: LeaderState = { self: 0n, leader: 0n, term: 0n, learner: false };
  #leaderlessSince: number;
  #asked = 0;
  #answered = 0;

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

  /** Milliseconds since there was a leader; 0 while there is one. */
  get leaderlessMs(): number {
    return this.#current.leader === 0n ? this.#options.clock.steady() - this.#leaderlessSince : 0;
  }

  close(): void {
    this.#closing.abort(new Error("the manager stops"));
  }

  /** Asks now, for who cannot do with what was so a moment ago. */
  async look(): Promise<void> {
    const turn = ++this.#asked;
    const told = await this.#options.status(this.#closing.signal).catch(() => undefined);
    if (turn < this.#answered) return;
    this.#answered = turn;
    if (!told) this.#set({ ...this.#current, leader: 0n });
    else
      this.#set({
        self: told.header?.memberId ?? 0n,
        leader: told.leader,
        term: told.raftTerm,
        learner: told.isLearner,
      });
  }

  async #run(): Promise<void> {
    const { alone, clock } = this.#options;
    const { signal } = this.#closing;
    const isCalm = () => alone() && this.leading;
    for (let turn = 0; !signal.aborted; turn++) {
      if (!isCalm() || turn % ALONE_TURNS === 0) await this.look();
      const pause = isCalm() ? ALONE_POLL_MS : this.#current.leader === 0n ? LEADERLESS_POLL_MS : POLL_MS;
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
