/**
 * How many files of tests run side by side: as many as the processors have room for. Most files wait most of their time, for
 * daemons that start and for timers of real peers, so that two at a time leave half of a machine idle; but more than it has room
 * for are late, and fail for it. What else runs on the machine counts as well.
 */
import { spawnSync } from "node:child_process";
import { cpus, freemem } from "node:os";
import { setTimeout as sleep } from "node:timers/promises";

export interface Look {
  /** Of all processors' time since the last look, the share that nobody wanted: 0 to 1. */
  readonly idle: number;
  readonly freeBytes: number;
}

const LOOK_MS = 1_000;
/** One more where so much was idle, one less where no more than this was. */
const ROOM = 0.1;
const FULL = 0.01;
const LANES_PER_PROCESSOR = 3;
/** What a lab of three hosts and its images take, twice. */
const ENOUGH_MEMORY = 3 * 2 ** 30;

/** The number of lanes after a look, from the number before it. */
export function lanesAfter(lanes: number, { idle, freeBytes }: Look, processors: number): number {
  const least = Math.min(2, processors);
  if (idle <= FULL || freeBytes < ENOUGH_MEMORY) return Math.max(least, lanes - 1);
  return idle >= ROOM ? Math.min(LANES_PER_PROCESSOR * processors, lanes + 1) : lanes;
}

/**
 * From now on this process, and all that it starts, take no processor from another when they wake up. Their share stays the same, but
 * the kernel switches between them a third less often. Where it refuses, they run as usual.
 */
export function runInBatches(): void {
  spawnSync("chrt", ["--batch", "--pid", "0", String(process.pid)]);
}

function processorTimes(): { idle: number; all: number } {
  const times = cpus().map((each) => each.times);
  const idle = times.reduce((sum, each) => sum + each.idle, 0);
  return { idle, all: times.reduce((sum, each) => sum + each.user + each.nice + each.sys + each.irq, idle) };
}

/**
 * Runs what `next` gives, until it gives nothing and all has ended. `next` may give nothing for now, because of what runs:
 * it is asked again whenever something has ended, and at every look.
 */
export async function inLanes(next: () => (() => Promise<void>) | undefined): Promise<void> {
  const processors = cpus().length;
  const running = new Set<Promise<void>>();
  let lanes = lanesAfter(0, { idle: 0, freeBytes: 0 }, processors);
  let before = processorTimes();
  let looked = performance.now();
  for (;;) {
    for (let job = running.size < lanes ? next() : undefined; job; job = running.size < lanes ? next() : undefined) {
      const run: Promise<void> = job().finally(() => running.delete(run));
      running.add(run);
    }
    if (running.size === 0) return;
    const stop = new AbortController();
    const look = sleep(Math.max(0, looked + LOOK_MS - performance.now()), undefined, { signal: stop.signal });
    await Promise.race([...running, look.catch(() => {})]).finally(() => stop.abort());
    if (performance.now() - looked < LOOK_MS) continue;
    const now = processorTimes();
    const idle = (now.idle - before.idle) / Math.max(1, now.all - before.all);
    // Lanes that nothing runs in say nothing about room.
    if (running.size >= lanes || idle <= FULL) lanes = lanesAfter(lanes, { idle, freeBytes: freemem() }, processors);
    before = now;
    looked = performance.now();
  }
}
