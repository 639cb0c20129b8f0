/**
 * Limits for unauthenticated peers, which include joining nodes as well as attackers. Their connections are limited in
 * number and lifetime, and log lines about them are rate-limited.
 */
import type { Clock } from "../../../base/time/clock.ts";
import type { Fields, Logger } from "../../../base/log.ts";

export const UNAUTHENTICATED_TTL_MS = 5 * 60_000;
const QUIET_MS = 10_000;

/**
 * Logs the first warning immediately and summarizes the others in one line per ten seconds. Logs nothing after `close`.
 */
export class RateLimitedWarning {
  readonly #log: Logger;
  readonly #clock: Clock;
  readonly #message: string;
  #quiet = false;
  #suppressed = 0;
  #last: Fields = {};
  #closed = false;
  #cancel: (() => void) | undefined;

  constructor(log: Logger, clock: Clock, message: string) {
    this.#log = log;
    this.#clock = clock;
    this.#message = message;
  }

  warn(fields: Fields): void {
    if (this.#closed) return;
    if (this.#quiet) {
      this.#suppressed++;
      this.#last = fields;
      return;
    }
    this.#quiet = true;
    this.#log.warn(this.#message, fields);
    this.#cancel = this.#clock.after(QUIET_MS, () => this.#flush());
  }

  /** Flushes the suppressed warnings. */
  close(): void {
    this.#cancel?.();
    if (this.#suppressed > 0) this.#log.warn(this.#message, { ...this.#last, times: this.#suppressed });
    this.#suppressed = 0;
    this.#closed = true;
  }

  #flush(): void {
    this.#quiet = false;
    const times = this.#suppressed;
    this.#suppressed = 0;
    if (times > 0) this.warn({ ...this.#last, times });
  }
}
