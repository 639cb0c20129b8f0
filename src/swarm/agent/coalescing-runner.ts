/** Runs a job for the latest of a series of values, one run at a time, and retries failures with backoff. */
import type { Clock } from "../../base/time/clock.ts";
import type { Logger } from "../../base/log.ts";
import { Backoff } from "../../base/time/backoff.ts";

const retryBackoff = { firstMs: 500, maxMs: 8_000 };

interface Pending<T> {
  readonly value: T;
  readonly tried: PromiseWithResolvers<void>;
}

export class CoalescingRunner<T> {
  #job: (value: T) => Promise<void>;
  #what: string;
  #clock: Clock;
  #log: Logger;
  #next: Pending<T> | undefined;
  #tried: Promise<void> = Promise.resolve();
  #busy = false;
  #closed = new AbortController();

  constructor(what: string, job: (value: T) => Promise<void>, clock: Clock, log: Logger) {
    this.#what = what;
    this.#job = job;
    this.#clock = clock;
    this.#log = log;
  }

  /** A value that is superseded before its run starts is skipped. */
  set(value: T): void {
    if (this.#closed.signal.aborted) return;
    this.#next = { value, tried: this.#next?.tried ?? Promise.withResolvers() };
    this.#tried = this.#next.tried.promise;
    void this.#pump();
  }

  /**
   * Resolves when the job has run once, successfully or not, for the current value or a later one, or when the runner
   * is closed.
   */
  tried(): Promise<void> {
    return this.#tried;
  }

  close(): void {
    this.#closed.abort(new Error("closed"));
    this.#next?.tried.resolve();
    this.#next = undefined;
  }

  async #pump(): Promise<void> {
    if (this.#busy) return;
    this.#busy = true;
    const backoff = new Backoff(this.#clock, retryBackoff);
    while (this.#next && !this.#closed.signal.aborted) {
      const current: Pending<T> = this.#next;
      this.#next = undefined;
      try {
        await this.#job(current.value).finally(() => current.tried.resolve());
        backoff.reset();
      } catch (error) {
        this.#log.warn(`${this.#what} failed; retrying`, { error });
        await backoff.wait(this.#closed.signal).catch(() => {});
        this.#next ??= current;
      }
    }
    this.#busy = false;
  }
}
