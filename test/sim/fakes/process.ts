/** One simulated process, as its clock. Everything that reaches it goes through its timers, so it can be killed or stalled. */
import { Emitter } from "../../../src/base/async.ts";
import type { Clock } from "../../../src/base/time/clock.ts";

/** What the processes of one host have in common. */
export interface HostTiming {
  /** The error of the wall clock. */
  skewMs: number;
  /** No timer fires before this time. */
  stalledUntil: number;
  /** Each timer is late by up to this much. */
  lateMs: number;
}

/** Node.js rounds its timers to milliseconds, so they can fire almost that much early. */
const EARLY_MS = 0.9;
/** Time passes between two readings of the clock. */
const READ_MS = 0.25;
const MAX_AHEAD_MS = 2;

export class SimProcess implements Clock {
  readonly host: string;
  readonly random: () => number;
  readonly killed = new Emitter<void>();
  isAlive = true;
  timersSet = 0;
  readonly #time: Clock;
  readonly #timing: HostTiming;
  #lastRead = 0;

  constructor(host: string, time: Clock, timing: HostTiming, random: () => number) {
    this.host = host;
    this.#time = time;
    this.#timing = timing;
    this.random = random;
  }

  steady(): number {
    const now = this.#time.steady();
    this.#lastRead = Math.min(Math.max(now, this.#lastRead + this.random() * READ_MS), now + MAX_AHEAD_MS);
    return this.#lastRead;
  }

  now(): number {
    return Math.floor(this.#time.steady()) + this.#timing.skewMs;
  }

  after(ms: number, fn: () => void): () => void {
    this.timersSet++;
    const fire = () => {
      if (!this.isAlive) return;
      const stalledMs = this.#timing.stalledUntil - this.#time.steady();
      if (stalledMs > 0) cancel = this.#time.after(stalledMs + 0.01, fire);
      else fn();
    };
    const error = this.random() * (this.#timing.lateMs + EARLY_MS) - EARLY_MS;
    let cancel = this.#time.after(Math.max(1, ms) + error, fire);
    return () => cancel();
  }

  every(ms: number, fn: () => void): () => void {
    const tick = () => {
      cancel = this.after(ms, tick);
      fn();
    };
    let cancel = this.after(ms, tick);
    return () => cancel();
  }

  /** As SIGKILL: no cleanup runs. */
  kill(): void {
    this.isAlive = false;
    this.killed.emit();
  }
}
