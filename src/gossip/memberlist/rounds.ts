import type { Clock } from "../../base/time/clock.ts";

/** Gossip rounds at a fixed interval, which pause while there is nothing to send. */
export class GossipRounds {
  readonly #clock: Clock;
  readonly #intervalMs: number;
  readonly #round: () => boolean;
  readonly #origin: number;
  #cancel: (() => void) | undefined;
  #isClosed = false;

  /** `round` returns whether it sent anything. */
  constructor(clock: Clock, intervalMs: number, round: () => boolean) {
    this.#clock = clock;
    this.#intervalMs = intervalMs;
    this.#round = round;
    this.#origin = clock.now();
  }

  /** Call when there may be a new message or a new recipient. The next round comes when it would have without a pause. */
  resume(): void {
    if (this.#isClosed) return;
    this.#schedule(this.#intervalMs - ((this.#clock.now() - this.#origin) % this.#intervalMs));
  }

  #schedule(ms: number): void {
    this.#cancel ??= this.#clock.after(ms, () => {
      this.#cancel = undefined;
      if (this.#round()) this.#schedule(this.#intervalMs);
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#cancel?.();
  }
}
