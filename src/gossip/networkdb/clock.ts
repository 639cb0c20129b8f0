/** A Lamport clock, as in Serf. */

/**
 * How far a received time may be ahead of the local clock. No correct peer exceeds this, so later times are rejected.
 */
const MAX_AHEAD = 1n << 40n;
/** No cluster gets near the 64-bit limit in its lifetime. */
const MAX_TIME = 1n << 63n;

export class LamportClock {
  #time = 0n;

  time(): bigint {
    return this.#time;
  }

  increment(): bigint {
    this.#time += 1n;
    return this.#time;
  }

  /** Advances past a received time. Returns false if the time is implausible and the message should be dropped. */
  witness(time: bigint): boolean {
    if (time > this.#time + MAX_AHEAD || time > MAX_TIME) return false;
    if (time >= this.#time) this.#time = time + 1n;
    return true;
  }
}
