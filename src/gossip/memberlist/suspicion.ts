/**
 * Lifeguard's dynamic suspicion timeout. It shrinks as independent nodes confirm the suspicion, from `max` with only
 * the first accuser to `min` with `k` confirmations.
 */
export class Suspicion {
  readonly #min: number;
  readonly #max: number;
  readonly #expectedConfirmations: number;
  readonly #startedAt: number;
  /** Includes the first accuser, so that it cannot confirm its own suspicion. */
  readonly #accusers: Set<string>;

  constructor(from: string, wanted: number, min: number, max: number, now: number) {
    this.#expectedConfirmations = wanted;
    this.#min = min;
    this.#max = max;
    this.#startedAt = now;
    this.#accusers = new Set([from]);
  }

  /** Returns true if the confirmation is new and should be rebroadcast. */
  confirm(from: string): boolean {
    if (this.#accusers.size > this.#expectedConfirmations || this.#accusers.has(from)) return false;
    this.#accusers.add(from);
    return true;
  }

  /** When the suspected node is declared dead, in the clock's milliseconds. */
  get deadline(): number {
    if (this.#expectedConfirmations < 1) return this.#startedAt + this.#min;
    const confirmations = this.#accusers.size - 1;
    const share = Math.log(confirmations + 1) / Math.log(this.#expectedConfirmations + 1);
    const timeout = Math.floor(this.#max - share * (this.#max - this.#min));
    return this.#startedAt + Math.max(this.#min, timeout);
  }
}

/** Returns the minimum suspicion timeout for a cluster of `nodes`, in milliseconds. */
export function suspicionTimeout(multiplier: number, nodes: number, intervalMs: number): number {
  return multiplier * Math.max(1, Math.log10(Math.max(1, nodes))) * intervalMs;
}
