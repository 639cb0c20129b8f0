/** A Prometheus-style histogram of durations in seconds. Observations are counted per bucket, so reading is cheap. */

/** The default buckets of the Prometheus client libraries. */
const secondsLimits = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10];

export class Histogram {
  /** The count of each bucket, not cumulative. The last is the +Inf bucket. */
  readonly #counts: number[];
  readonly limits: readonly number[];
  sum = 0;
  count = 0;

  constructor(limits: readonly number[] = secondsLimits) {
    this.limits = limits;
    this.#counts = new Array<number>(limits.length + 1).fill(0);
  }

  add(seconds: number): void {
    const at = this.limits.findIndex((limit) => seconds <= limit);
    const index = at < 0 ? this.limits.length : at;
    this.#counts[index] = (this.#counts[index] ?? 0) + 1;
    this.sum += seconds;
    this.count++;
  }

  /** The cumulative count for each bucket limit. */
  cumulated(): number[] {
    let sum = 0;
    return this.limits.map((_, index) => {
      sum += this.#counts[index] ?? 0;
      return sum;
    });
  }
}
