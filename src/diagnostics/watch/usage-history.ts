/**
 * This host's CPU and memory usage over the last hour. It is kept in memory, and costs two reads of /proc per sample.
 */
import type { Clock } from "../../base/time/clock.ts";
import type { HostUsageHistory } from "./types.ts";
import { type HostReading, usageBetween } from "./usage.ts";

const INTERVAL_MS = 30_000;
const SPAN_MS = 3_600_000;
/** The kernel counts CPU time in ticks of 10 ms, so a rate over a shorter period is too coarse. */
const MIN_PERIOD_MS = 1_000;

export class UsageHistory implements Disposable {
  readonly #clock: Clock;
  readonly #readHost: (atMs: number) => HostReading;
  readonly #readings: HostReading[] = [];
  readonly #stop: () => void;

  constructor(clock: Clock, readHost: (atMs: number) => HostReading) {
    this.#clock = clock;
    this.#readHost = readHost;
    this.#sample();
    this.#stop = clock.every(INTERVAL_MS, () => this.#sample());
  }

  #sample(): void {
    this.#readings.push(this.#readHost(this.#clock.steady()));
    if (this.#readings.length > SPAN_MS / INTERVAL_MS + 1) this.#readings.shift();
  }

  /** The last sample covers the time since the previous one, so that the history ends at the present. */
  read(): HostUsageHistory {
    const now = this.#readHost(this.#clock.steady());
    const readings = [...this.#readings.filter(({ atMs }) => now.atMs - atMs >= MIN_PERIOD_MS), now];
    const samples = readings.flatMap((reading, at) => {
      // The oldest reading has no predecessor, and takes the rate of the period that follows it.
      const [from, to] = at === 0 ? [reading, readings[1]] : [readings[at - 1], reading];
      const ageMs = Math.round(now.atMs - reading.atMs);
      return from && to && ageMs <= SPAN_MS ? [{ ageMs, cpu: usageBetween(from, to).cpu, memory: reading.memory }] : [];
    });
    return { spanMs: SPAN_MS, cpuTotal: now.cpus * 1e9, memoryTotal: now.limit, samples };
  }

  [Symbol.dispose](): void {
    this.#stop();
  }
}
