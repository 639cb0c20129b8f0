/**
 * Retries the removal of files that could not be deleted. Callers do not wait; failures are logged and shown as
 * warnings.
 */
import type { Clock } from "../base/time/clock.ts";
import { messageOf } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { removeTree } from "../base/storage/remove-tree.ts";

const RETRY_INTERVAL_MS = 60_000;

export class DeferredCleanup {
  readonly #clock: Clock;
  readonly #log: Logger;
  /** The last error for each path. */
  readonly #reasons = new Map<string, string>();
  /** Unrecognized files, which are never removed. */
  readonly #unknown = new Map<string, string>();
  #isScheduled = false;

  constructor(clock: Clock, log: Logger) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Removes `path` now, or as soon as that succeeds. */
  remove(path: string): void {
    try {
      removeTree(path);
      if (this.#reasons.delete(path)) this.#log.info("removed a leftover", { path });
    } catch (error) {
      const reason = messageOf(error);
      if (this.#reasons.get(path) !== reason)
        this.#log.warn("failed to remove a leftover; will retry", { path, reason });
      this.#reasons.set(path, reason);
      this.#scheduleRetry();
    }
  }

  /** Reports an unrecognized object in one of our directories, without removing it. */
  note(path: string, reason: string): void {
    this.#log.warn("ignoring an unrecognized object", { path, reason });
    this.#unknown.set(path, reason);
  }

  /** One warning line per path. */
  list(): string[] {
    return [...this.#reasons, ...this.#unknown].map(([path, reason]) => `${path} was not removed: ${reason}`);
  }

  #scheduleRetry(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#clock.after(RETRY_INTERVAL_MS, () => {
      this.#isScheduled = false;
      for (const path of [...this.#reasons.keys()]) this.remove(path);
    });
  }
}
