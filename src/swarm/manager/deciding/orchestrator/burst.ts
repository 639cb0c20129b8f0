/**
 * Lets a client finish a series of requests before their work begins. `docker stack deploy` and `stack rm` change one
 * service after another, and each request would otherwise queue behind the containers of the earlier ones. Their tasks
 * are then also written, sent and announced in batches. A single request never waits. This module is pure.
 */

/**
 * The longest pause between the changes of two services that begins a burst, and that continues one. Requests take longer
 * while the first containers start.
 */
const pauseMs = { begins: 200, continues: 1_000 };
/** The held services are released after three times the last pause, and no sooner than this. */
const MIN_QUIET_MS = 100;
const MAX_HOLD_MS = 5_000;

export class Burst {
  readonly #held = new Set<string>();
  #heldSince = 0;
  #isUnderWay = false;
  #quietMs = 0;
  #lastId = "";
  #lastAt = Number.NEGATIVE_INFINITY;

  /** Records that a service was created, removed or given a new spec. */
  record(serviceId: string, now: number): void {
    if (serviceId === this.#lastId) return;
    const pause = now - this.#lastAt;
    this.#isUnderWay = pause < (this.#isUnderWay ? pauseMs.continues : pauseMs.begins);
    if (this.#isUnderWay) {
      this.#quietMs = Math.min(Math.max(3 * pause, MIN_QUIET_MS), pauseMs.continues);
      if (this.#held.size === 0) this.#heldSince = now;
      this.#held.add(serviceId);
    }
    this.#lastId = serviceId;
    this.#lastAt = now;
  }

  holds(serviceId: string): boolean {
    return this.#held.has(serviceId);
  }

  /** When the held services are due; infinite if there are none. */
  get endsAt(): number {
    if (this.#held.size === 0) return Number.POSITIVE_INFINITY;
    return Math.min(this.#lastAt + this.#quietMs, this.#heldSince + MAX_HOLD_MS);
  }

  /** Returns the held services if they are due. */
  release(now: number): string[] {
    if (now < this.endsAt) return [];
    const ids = [...this.#held];
    this.#held.clear();
    return ids;
  }
}
