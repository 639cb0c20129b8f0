/**
 * Calls to shims, for each of which a process begins. With a hundred of them at once the daemon's thread is one among a hundred that
 * want a processor, and it also answers names and sends heartbeats. A few at a time take no longer.
 */
import { availableParallelism } from "node:os";
import { orAbort, Semaphore } from "../../base/async.ts";
import { type Clock, systemClock, timeLimit } from "../../base/time/clock.ts";

/** A call that takes longer waits for something else than a processor, perhaps for good: it goes on, and the next one begins. */
const PATIENCE_MS = 100;

export class ShimLimiter {
  readonly #slots: Semaphore;
  readonly #clock: Clock;

  constructor(atOnce = 2 * availableParallelism(), clock: Clock = systemClock) {
    this.#slots = new Semaphore(() => atOnce);
    this.#clock = clock;
  }

  run<T>(call: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      void this.#slots.run(async () => {
        using patience = timeLimit(this.#clock, PATIENCE_MS);
        const answered = (async () => await call())().then(resolve, reject);
        await orAbort(answered, patience.signal).catch(() => {});
      });
    });
  }
}
