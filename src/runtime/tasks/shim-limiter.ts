/**
 * Limits concurrent shim calls that spawn a process. A hundred of them would compete for CPU with the event loop, which
 * also serves DNS and sends heartbeats. The limit does not reduce throughput.
 */
import { availableParallelism } from "node:os";
import { orAbort, Semaphore } from "../../base/async.ts";
import { type Clock, systemClock, timeLimit } from "../../base/time/clock.ts";

/**
 * A call that takes longer than this is blocked on something other than CPU, perhaps indefinitely. It continues, but
 * releases its slot.
 */
const SLOT_TIMEOUT_MS = 100;

export class ShimLimiter {
  readonly #slots: Semaphore;
  readonly #clock: Clock;

  constructor(concurrency = 2 * availableParallelism(), clock: Clock = systemClock) {
    this.#slots = new Semaphore(() => concurrency);
    this.#clock = clock;
  }

  run<T>(call: () => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => {
      void this.#slots.run(async () => {
        using timeout = timeLimit(this.#clock, SLOT_TIMEOUT_MS);
        const finished = (async () => await call())().then(resolve, reject);
        await orAbort(finished, timeout.signal).catch(() => {});
      });
    });
  }
}
