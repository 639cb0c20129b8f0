/**
 * The reconcile loop used throughout the manager. Events only mark the loop; a debounced tick does the work, and ticks
 * never overlap. A failed tick is logged and retried with exponential backoff.
 */

import type { Clock } from "../../../base/time/clock.ts";
import type { Logger } from "../../../base/log.ts";
import { backoffDelay } from "../../../base/time/backoff.ts";
import type { ObjectStore, StoreChange } from "../../store/store.ts";

interface LoopOptions {
  readonly name: string;
  readonly clock: Clock;
  readonly log: Logger;
  /** Milliseconds from the first mark to the tick. Marks in between are coalesced. */
  readonly debounceMs: number;
  readonly work: () => Promise<void> | void;
}

const retryBackoff = { firstMs: 100, maxMs: 5_000 };
const MAX_COOLDOWN_MS = 500;
/**
 * A tick that computes for longer than `FREE_MS` lengthens its cooldown by this multiple of the excess. The plan of a
 * service reads all its slots, so a large one then covers several reports at a time.
 */
const COMPUTING_FACTOR = 8;
const FREE_MS = 10;

export class ReconcileLoop {
  readonly #options: LoopOptions;
  readonly #watches = new DisposableStack();
  #timer: (() => void) | undefined;
  #dueAt = 0;
  #busy = false;
  #again = false;
  #closed = false;
  #failures = 0;
  /** The end of the cooldown after the last tick. */
  #cooldownUntil = 0;

  constructor(options: LoopOptions) {
    this.#options = options;
  }

  /**
   * Schedules a tick after the debounce. A slow tick is followed by a cooldown that is at least as long, so that other work can
   * run.
   */
  mark(): void {
    this.markIn(Math.max(this.#options.debounceMs, this.#cooldownUntil - this.#options.clock.steady()));
  }

  /** Schedules a tick in `ms`, unless an earlier one is scheduled. */
  markIn(ms: number): void {
    if (this.#closed) return;
    const dueAt = this.#options.clock.steady() + Math.max(0, ms);
    if (this.#timer) {
      if (this.#dueAt <= dueAt) return;
      this.#timer();
    }
    this.#dueAt = dueAt;
    this.#timer = this.#options.clock.after(Math.max(0, ms), () => {
      this.#timer = undefined;
      void this.#tick();
    });
  }

  /** Calls `listener` after each commit, until the loop is closed. */
  watch(store: ObjectStore, listener: (changes: StoreChange[]) => void): void {
    this.#watches.defer(store.onCommit(listener));
  }

  close(): void {
    this.#watches.dispose();
    this.#closed = true;
    this.#timer?.();
    this.#timer = undefined;
  }

  async #tick(): Promise<void> {
    if (this.#busy) {
      this.#again = true;
      return;
    }
    this.#busy = true;
    const started = this.#options.clock.steady();
    let computedMs = 0;
    try {
      const work = this.#options.work();
      computedMs = this.#options.clock.steady() - started;
      await work;
      this.#failures = 0;
    } catch (error) {
      if (!this.#closed) {
        this.#options.log.warn(`${this.#options.name} failed; retrying`, { error });
        this.markIn(backoffDelay(retryBackoff, this.#failures++, this.#options.clock.random));
      }
    } finally {
      this.#busy = false;
      const now = this.#options.clock.steady();
      this.#cooldownUntil =
        now + Math.min(now - started + COMPUTING_FACTOR * Math.max(0, computedMs - FREE_MS), MAX_COOLDOWN_MS);
    }
    if (this.#again) {
      this.#again = false;
      this.mark();
    }
  }
}
