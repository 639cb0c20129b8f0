/**
 * Replaces this manager's etcd member when its data is damaged. The member may have voted and acknowledged entries that
 * it has lost, so its id must never be used again: the leader first removes it and adds a learner with a new id. That
 * needs a quorum of the other managers. Until then the data stays where it is, since it may be the only copy.
 */
import { type Clock, timeLimit } from "../../../../base/time/clock.ts";
import { messageOf } from "../../../../base/errors.ts";
import type { Logger } from "../../../../base/log.ts";
import { lastMovedAside, moveDataAside } from "../../../store/etcd/files.ts";

const ATTEMPT_MS = 15_000;
/** The minimum time between rebuilds. If new data is damaged again this soon, the disk is at fault. */
const COOLDOWN_MS = 600_000;

export interface RebuildOptions {
  /** etcd's directory. */
  readonly dir: string;
  /** Resolves when the leader has replaced this manager's member. */
  readonly replaceMember: (signal: AbortSignal) => Promise<unknown>;
  readonly stopEtcd: () => Promise<void>;
  /** Called when the data has been moved aside. The caller must start a new manager, which joins like any other. */
  readonly onReady: () => void;
  readonly closing: AbortSignal;
  readonly clock: Clock;
  readonly log: Logger;
}

export class MemberRebuild {
  readonly #options: RebuildOptions;
  #state: "idle" | "requesting" | "requested" | "finishing" | "ready" = "idle";

  constructor(options: RebuildOptions) {
    this.#options = options;
  }

  get isReady(): boolean {
    return this.#state === "ready";
  }

  /** Requests a rebuild. Call this each time etcd fails because of its data. */
  async onDamaged(): Promise<void> {
    const { clock, closing, dir, log, replaceMember } = this.#options;
    if (this.#state !== "idle" && this.#state !== "requested") return;
    this.#state = "requesting";
    try {
      if (Math.abs(clock.now() - (lastMovedAside(dir) ?? Number.NEGATIVE_INFINITY)) < COOLDOWN_MS) {
        throw new Error("it was rebuilt less than ten minutes ago");
      }
      using limit = timeLimit(clock, ATTEMPT_MS, closing);
      await replaceMember(limit.signal);
    } catch (error) {
      if (this.#state === "requesting") this.#state = "requested";
      if (!closing.aborted) log.warn("etcd's damaged data cannot be rebuilt yet", { reason: messageOf(error) });
      return;
    }
    await this.#finish();
  }

  /** Cancels a pending rebuild, because etcd works again with its existing data. */
  onRecovered(): void {
    if (this.#state === "requested") this.#state = "idle";
  }

  /** etcd has learned that it was removed. True if that may be the result of this rebuild, which then continues. */
  onRemoved(): boolean {
    if (this.#state === "idle") return false;
    void this.#finish();
    return true;
  }

  async #finish(): Promise<void> {
    const { clock, closing, dir, log, onReady, stopEtcd } = this.#options;
    if (this.#state === "finishing" || this.#state === "ready") return;
    this.#state = "finishing";
    try {
      await stopEtcd();
      if (closing.aborted) return;
      log.warn("rebuilding etcd's data from the other managers", { damagedFiles: moveDataAside(dir, clock.now()) });
    } catch (error) {
      log.error("failed to move etcd's damaged data aside; the rebuild starts over", { error });
    }
    this.#state = "ready";
    onReady();
  }
}
