/** Renews the node's certificate well before it expires, or on demand. (SwarmKit: ca/renewer.go) */
import { type Clock, sleep } from "../../base/time/clock.ts";
import type { Logger } from "../../base/log.ts";
import { backoffDelay } from "../../base/time/backoff.ts";
import { READMISSION } from "./messages.ts";

const MINUTE_MS = 60_000;
/**
 * Bounds for polling the wall clock at 1% of the remaining time. Timers pause while a machine sleeps, and the clock may
 * be stepped.
 */
const pollIntervalMs = { least: MINUTE_MS / 2, most: 60 * MINUTE_MS };
const FORCED_DELAY_MS = 500;
const retryMs = { base: 5_000, max: 60 * MINUTE_MS };

/** A random minute between 50 % and 80 % of the certificate's life. Milliseconds since the epoch. */
export function renewalTime(validity: { notBefore: number; notAfter: number }, random: () => number): number {
  const minutes = (validity.notAfter - validity.notBefore) / MINUTE_MS;
  const from = Math.floor(minutes * 0.5);
  const to = Math.floor(minutes * 0.8);
  return validity.notBefore + (from + Math.floor(random() * Math.max(1, to - from))) * MINUTE_MS;
}

/** The delay after the n-th failure (0, 1, …): exponential backoff with full jitter. */
export function retryDelay(failures: number, random: () => number): number {
  const limit = retryMs.base + backoffDelay({ firstMs: retryMs.base, maxMs: retryMs.max - retryMs.base }, failures);
  return random() * limit;
}

export interface RenewerOptions {
  /** The validity period of the current certificate. */
  validity(): { notBefore: number; notAfter: number };
  /** Gets and installs a new certificate. */
  renew(signal: AbortSignal): Promise<void>;
  /** Whether another renewal is needed after a successful one, for example because the role is still wrong. */
  unsatisfied(): boolean;
  readonly clock: Clock;
  readonly log: Logger;
  readonly random: () => number;
}

export class Renewer {
  #options: RenewerOptions;
  /** The scheduled renewal time, in milliseconds since the epoch. */
  #due: number;
  /** The monotonic time of a forced renewal or a retry. */
  #forcedAt = Number.POSITIVE_INFINITY;
  #wake = new AbortController();
  #closing = new AbortController();
  #loop: Promise<void> | undefined;

  constructor(options: RenewerOptions) {
    this.#options = options;
    this.#due = renewalTime(options.validity(), options.random);
  }

  start(): void {
    this.#loop = this.#run();
  }

  /** Renews soon, regardless of the certificate's age. */
  force(): void {
    this.#forcedAt = Math.min(this.#forcedAt, this.#options.clock.steady() + FORCED_DELAY_MS);
    this.#wake.abort();
  }

  /**
   * Schedules the next renewal. A new certificate that already looks old by this host's clock must not cause a renewal
   * loop.
   */
  #plan(): void {
    const { clock, random, validity } = this.#options;
    const due = renewalTime(validity(), random);
    if (due > clock.now()) {
      this.#due = due;
      return;
    }
    const pause = Math.max(MINUTE_MS, (validity().notAfter - clock.now()) / 2);
    // Either clock ends the pause: the machine may sleep, and a wall clock that is ahead may be corrected.
    this.#due = clock.now() + pause;
    this.#forcedAt = Math.min(this.#forcedAt, clock.steady() + pause);
  }

  async close(): Promise<void> {
    this.#closing.abort(new Error("the node is stopping"));
    await this.#loop;
  }

  async #run(): Promise<void> {
    const { clock, log, random, renew, unsatisfied } = this.#options;
    const { signal } = this.#closing;
    let failures = 0;
    while (!signal.aborted) {
      const wait = Math.min(this.#due - clock.now(), this.#forcedAt - clock.steady());
      if (wait > 0) {
        this.#wake = new AbortController();
        const interval = Math.min(Math.max(wait / 100, pollIntervalMs.least), pollIntervalMs.most);
        await sleep(clock, Math.min(wait, interval), AbortSignal.any([signal, this.#wake.signal])).catch(() => {});
        continue;
      }
      // Reset first, so that a `force` during this renewal triggers another one.
      this.#due = Number.POSITIVE_INFINITY;
      this.#forcedAt = Number.POSITIVE_INFINITY;
      try {
        await renew(signal);
        if (unsatisfied()) throw new Error("the managers have not issued a certificate for the new role yet");
        failures = 0;
        this.#plan();
      } catch (error) {
        if (signal.aborted) return;
        this.#forcedAt = Math.min(this.#forcedAt, clock.steady() + retryDelay(failures++, random));
        const { notAfter } = this.#options.validity();
        const until = new Date(notAfter).toISOString();
        if (clock.now() <= notAfter) log.warn("failed to renew the certificate; retrying", { error, until });
        else log.error(`this node's certificate has expired. ${READMISSION}`, { error, until });
      }
    }
  }
}
