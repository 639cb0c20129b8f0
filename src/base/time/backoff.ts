/**
 * Exponential backoff with jitter, for retry and polling loops. Jitter keeps nodes that failed together from retrying in
 * lockstep. It only shortens a delay, so a policy's limits are upper bounds.
 */
import { type Clock, sleep } from "./clock.ts";

export interface BackoffPolicy {
  /** The limit of the first delay. */
  readonly firstMs: number;
  /** The limit of every delay. */
  readonly maxMs: number;
  /** How much the limit grows with each failure. Default: 2. */
  readonly factor?: number;
  /** Added to the limit after each multiplication, as in SwarmKit's agent. Default: 0. */
  readonly stepMs?: number;
  /** The largest fraction by which a delay is shortened at random: 0 for exact delays, 1 for "full jitter". Default: 0.25. */
  readonly jitter?: number;
}

const DEFAULT_JITTER = 0.25;
/** Keeps the limit finite after any number of failures. */
const MAX_STEPS = 64;

/** The delay before retry number `attempt`, counted from 0. `random` returns a number from 0 to 1; without it there is no jitter. */
export function backoffDelay(policy: BackoffPolicy, attempt: number, random?: () => number): number {
  const { firstMs, maxMs, factor = 2, stepMs = 0, jitter = DEFAULT_JITTER } = policy;
  let limit = firstMs;
  for (let step = 0; step < Math.min(attempt, MAX_STEPS); step++) limit = limit * factor + stepMs;
  limit = Math.min(limit, maxMs);
  return random ? limit * (1 - jitter + jitter * random()) : limit;
}

/** Counts the consecutive failures of one loop. Jitter comes from the clock, so a simulated clock gives exact delays. */
export class Backoff {
  readonly #clock: Clock;
  readonly #policy: BackoffPolicy;
  #attempt = 0;

  constructor(clock: Clock, policy: BackoffPolicy) {
    this.#clock = clock;
    this.#policy = policy;
  }

  /** Records a failure and returns the delay before the next attempt. */
  next(): number {
    return backoffDelay(this.#policy, this.#attempt++, this.#clock.random);
  }

  /** Sleeps for the next delay. Rejects with the signal's reason if it is aborted first. */
  wait(signal?: AbortSignal): Promise<void> {
    return sleep(this.#clock, this.next(), signal);
  }

  /** Records a success: the next delay is the first one again. */
  reset(): void {
    this.#attempt = 0;
  }
}
