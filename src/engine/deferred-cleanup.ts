/** Files that should be gone and cannot be removed: nothing waits for them, they are told of, and tried again. */
import type { Clock } from "../base/time/clock.ts";
import { messageOf } from "../base/errors.ts";
import type { Logger } from "../base/log.ts";
import { removeTree } from "../base/storage/remove-tree.ts";

const AGAIN_MS = 60_000;

export class DeferredCleanup {
  readonly #clock: Clock;
  readonly #log: Logger;
  /** Why each stays, by its path. */
  readonly #reasons = new Map<string, string>();
  /** Not ours: never removed. */
  readonly #unknown = new Map<string, string>();
  #waits = false;

  constructor(clock: Clock, log: Logger) {
    this.#clock = clock;
    this.#log = log;
  }

  /** Removes what is at `path`, now or as soon as it can be. */
  remove(path: string): void {
    try {
      removeTree(path);
      if (this.#reasons.delete(path)) this.#log.info("a leftover is removed", { path });
    } catch (error) {
      const reason = messageOf(error);
      if (this.#reasons.get(path) !== reason) this.#log.warn("a leftover stays, and is tried again", { path, reason });
      this.#reasons.set(path, reason);
      this.#later();
    }
  }

  /** Something that is not ours to remove, in a place that is ours. */
  note(path: string, reason: string): void {
    this.#log.warn("something unknown is left as it is", { path, reason });
    this.#unknown.set(path, reason);
  }

  /** One line each, for people. */
  list(): string[] {
    return [...this.#reasons, ...this.#unknown].map(([path, reason]) => `${path} stays: ${reason}`);
  }

  #later(): void {
    if (this.#waits) return;
    this.#waits = true;
    this.#clock.after(AGAIN_MS, () => {
      this.#waits = false;
      for (const path of [...this.#reasons.keys()]) this.remove(path);
    });
  }
}
