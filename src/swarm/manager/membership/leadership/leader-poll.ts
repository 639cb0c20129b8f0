/** One shared timer for all calls that wait for a leader. After a leader is lost, there may be a thousand. */
import { type Clock, sleep } from "../../../../base/time/clock.ts";

const POLL_INTERVAL_MS = 50;

export class LeaderPoll {
  readonly #clock: Clock;
  readonly #closing: AbortSignal;
  #next: Promise<void> | undefined;

  constructor(clock: Clock, closing: AbortSignal) {
    this.#clock = clock;
    this.#closing = closing;
  }

  /** Resolves when it is time to poll again; rejects when the manager stops. */
  async next(): Promise<void> {
    this.#closing.throwIfAborted();
    this.#next ??= sleep(this.#clock, POLL_INTERVAL_MS, this.#closing).finally(() => {
      this.#next = undefined;
    });
    await this.#next;
  }
}
