/**
 * The local health multiplier from Lifeguard, HashiCorp's extension of the SWIM membership protocol. 0 is healthy; a
 * higher score means that this node may be degraded itself, so it waits longer before it suspects others.
 */
export class Awareness {
  readonly #max: number;
  #score = 0;

  /** The score stays below `max`. */
  constructor(max: number) {
    this.#max = max;
  }

  get score(): number {
    return this.#score;
  }

  apply(delta: number): void {
    this.#score = Math.min(Math.max(0, this.#score + delta), this.#max - 1);
  }

  /** Scales a timeout by the score. */
  scale(ms: number): number {
    return ms * (this.#score + 1);
  }
}
