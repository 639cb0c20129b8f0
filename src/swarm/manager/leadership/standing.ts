/**
 * Who leads. The manager whose etcd member leads the store leads the swarm: no second election, and a leader that is cut
 * off, stopped or dead is replaced as fast as the store's is. What this tells may be late; the store's fence (`EtcdBackend`)
 * is what keeps a leader of yesterday from writing.
 */
import type { StatusResponse } from "#proto/etcd/rpc_pb.js";
import { type Clock, sleep } from "../../../base/clock.ts";
import { grpcCodeOf, status } from "../../../base/grpc.ts";

export interface Standing {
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
/** A single manager whose store is only slow, as on a busy disk, leads on for so long: nobody would do better in its place. */
const SLOW_MS = 30_000;

export interface StandingOptions {
  /** The local member's own view. */
  readonly status: (signal: AbortSignal) => Promise<StatusResponse>;
  /** A single manager has nobody to lose the lead to. */
  readonly alone: () => boolean;
  readonly clock: Clock;
  readonly onChange: () => void;
}

export class StandingWatch {
  readonly #options: StandingOptions;
  readonly #closing = new AbortController();
  #current: Standing = { self: 0n, leader: 0n, term: 0n, learner: false };
  #leaderlessSince: number;
  #heardAt = 0;
  #asked = 0;
  #answered = 0;

  constructor(options: StandingOptions) {
    this.#options = options;
    this.#leaderlessSince = options.clock.steady();
    void this.#run();
  }

  get current(): Standing {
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
    const next = await this.#options.status(this.#closing.signal).then(
      ({ header, leader, raftTerm, isLearner }) => {
        this.#heardAt = this.#options.clock.steady();
        return { self: header?.memberId ?? 0n, leader, term: raftTerm, learner: isLearner };
      },
      (error) => (this.#isOnlySlow(error) ? this.#current : { ...this.#current, leader: 0n }),
    );
    if (turn < this.#answered) return;
    this.#answered = turn;
    this.#set(next);
  }

  #isOnlySlow(error: unknown): boolean {
    const { alone, clock } = this.#options;
    return grpcCodeOf(error) === status.DEADLINE_EXCEEDED && alone() && clock.steady() - this.#heardAt < SLOW_MS;
  }

  async #run(): Promise<void> {
    const { alone, clock } = this.#options;
    const { signal } = this.#closing;
    while (!signal.aborted) {
      await this.look();
      const calm = alone() && this.leading;
      const pause = calm ? ALONE_POLL_MS : this.#current.leader === 0n ? LEADERLESS_POLL_MS : POLL_MS;
      await sleep(clock, pause, signal).catch(() => {});
    }
  }

  #set(next: Standing): void {
    const last = this.#current;
    if (this.#closing.signal.aborted) return;
    if (last.leader !== 0n && next.leader === 0n) this.#leaderlessSince = this.#options.clock.steady();
    this.#current = next;
    const same = last.leader === next.leader && last.term === next.term && last.learner === next.learner;
    if (!same || last.self !== next.self) this.#options.onChange();
  }
}
