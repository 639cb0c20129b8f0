/**
 * Adapts the number of parallel test files to the idle CPU. Most files mostly wait for daemons and for timers of real
 * peers, so two at a time leave half of the machine idle, while too many miss their deadlines. Unrelated load on the
 * machine counts too.
 */
import { spawnSync } from "node:child_process";
import { cpus, freemem } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

export interface LoadSample {
  /** The idle share of all CPUs since the last sample, from 0 to 1. */
  readonly idle: number;
  readonly freeBytes: number;
}

const SAMPLE_INTERVAL_MS = 1_000;
/** A lane is added when this share of the CPU is idle, and removed when at most `FULL` is. */
const HEADROOM = 0.1;
const FULL = 0.01;
const LANES_PER_CPU = 3;
/** Twice the memory of a three-host lab and its images. */
const ENOUGH_MEMORY = 3 * 2 ** 30;

/** Returns the new number of lanes, given the current number and a sample. */
export function lanesAfter(lanes: number, { idle, freeBytes }: LoadSample, cpuCount: number): number {
  const least = Math.min(2, cpuCount);
  if (idle <= FULL || freeBytes < ENOUGH_MEMORY) return Math.max(least, lanes - 1);
  return idle >= HEADROOM ? Math.min(LANES_PER_CPU * cpuCount, lanes + 1) : lanes;
}

/**
 * Switches this process and its descendants to SCHED_BATCH, so that they do not preempt others on wakeup. Their CPU
 * share stays the same, with a third fewer context switches. If the kernel refuses, they run as usual.
 */
export function runInBatches(): void {
  spawnSync("chrt", ["--batch", "--pid", "0", String(process.pid)]);
}

function cpuTimes(): { idle: number; all: number } {
  const times = cpus().map((each) => each.times);
  const idle = times.reduce((sum, each) => sum + each.idle, 0);
  return { idle, all: times.reduce((sum, each) => sum + each.user + each.nice + each.sys + each.irq, idle) };
}

/**
 * Runs the jobs that `next` returns until it returns none and all have finished. `next` may return none temporarily
 * because of the running jobs; it is called again after each job and at each sample.
 */
export async function inLanes(next: () => (() => Promise<void>) | undefined): Promise<void> {
  const cpuCount = cpus().length;
  const running = new Set<Promise<void>>();
  let lanes = lanesAfter(0, { idle: 0, freeBytes: 0 }, cpuCount);
  let before = cpuTimes();
  let looked = performance.now();
  for (;;) {
    for (let job = running.size < lanes ? next() : undefined; job; job = running.size < lanes ? next() : undefined) {
      const run: Promise<void> = job().finally(() => running.delete(run));
      running.add(run);
    }
    if (running.size === 0) return;
    const stop = new AbortController();
    const look = sleep(Math.max(0, looked + SAMPLE_INTERVAL_MS - performance.now()), undefined, {
      signal: stop.signal,
    });
    await Promise.race([...running, look.catch(() => {})]).finally(() => stop.abort());
    if (performance.now() - looked < SAMPLE_INTERVAL_MS) continue;
    const now = cpuTimes();
    const idle = (now.idle - before.idle) / Math.max(1, now.all - before.all);
    // Idle CPU is no reason to add a lane while existing lanes are unused.
    if (running.size >= lanes || idle <= FULL) lanes = lanesAfter(lanes, { idle, freeBytes: freemem() }, cpuCount);
    before = now;
    looked = performance.now();
  }
}
