/**
 * Returns memory to the kernel after startup and after bursts of work: garbage, free malloc memory, and pages of the executable.
 * This halves the resident memory of an idle daemon, from 95 MB to 49 MB.
 *
 * Only mappings without any written page are dropped. They come back from the page cache at one minor fault per sixteen pages.
 * Written pages, such as relocated data, would revert to their contents on disk.
 */
import { readFileSync } from "node:fs";
import { constants, type PerformanceEntry, PerformanceObserver } from "node:perf_hooks";
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import * as libc from "../libc.ts";

/** The heap size from which a full collection causes a noticeable pause. Any busy manager has 45 MB, half of it compiled code. */
const LARGE_HEAP = 64 * 1024 * 1024;
/** This many collections within a second count as busy. */
const BUSY = 8;
const FREQUENT_MAJOR_MS = 2_000;
/** The delay between a collection and the release of memory, which also limits how often that happens. */
const RELEASE_DELAY_MS = 10_000;

export interface Mapping {
  readonly start: number;
  readonly end: number;
}

/** Finds the private mappings of `program` without written pages in the text of /proc/self/smaps. */
export function cleanMappings(smaps: string, program: string): Mapping[] {
  const found: Mapping[] = [];
  let current: Mapping | undefined;
  for (const line of smaps.split("\n")) {
    const head = /^([0-9a-f]+)-([0-9a-f]+) (r-[-x]p) \S+ \S+ \d+\s+(.*)$/.exec(line);
    if (head) {
      const [, start = "", end = "", , path] = head;
      current = path === program ? { start: Number.parseInt(start, 16), end: Number.parseInt(end, 16) } : undefined;
    } else if (/^[0-9a-f]+-[0-9a-f]+ /.test(line)) {
      current = undefined;
    } else if (current && line.startsWith("Anonymous:")) {
      if (/^Anonymous:\s+0 kB$/.test(line)) found.push(current);
      current = undefined;
    }
  }
  return found;
}

/** Whether garbage collections are frequent. `recent` holds the start times of the latest ones. */
export const isCollectingOften = (recent: readonly number[], now: number): boolean =>
  recent.length >= BUSY && now - (recent.at(-BUSY) ?? 0) < 1_000;

/**
 * Runs a full garbage collection once the daemon is idle again after a burst; V8 would take minutes to do so. A large heap is left
 * alone: with thousands of containers, each collection would block the event loop for 100 ms.
 */
class IdleCollector {
  readonly #recent: number[] = [];
  /** The heap's size after the last full collection. */
  #live = getHeapStatistics().used_heap_size;
  #isBusy = false;
  /** The daemon was busy since the last forced collection. */
  #grew = false;
  #lastMajorAt = Number.NEGATIVE_INFINITY;

  get isSmall(): boolean {
    return this.#live < LARGE_HEAP;
  }

  collected(entries: readonly PerformanceEntry[]): void {
    this.#recent.push(...entries.map(({ startTime }) => startTime));
    this.#recent.splice(0, this.#recent.length - BUSY);
    if (entries.some(isMajor)) this.#measure();
    this.#isBusy = isCollectingOften(this.#recent, performance.now());
    this.#grew ||= this.#isBusy || !this.isSmall;
  }

  /**
   * A large heap may double between full collections, as in Go. V8's own policy spends 3 % of all time on them, however little
   * garbage there is: with 10,000 tasks on a network and one change a second, that was a third of the daemon's CPU time.
   *
   * So may a small one while full collections follow each other closely. A stream's buffers count against V8's headroom of 8 MB,
   * and collections then took half of the CPU time of a push.
   */
  #measure(): void {
    this.#live = getHeapStatistics().used_heap_size;
    const now = performance.now();
    letHeapDouble(!this.isSmall || now - this.#lastMajorAt < FREQUENT_MAJOR_MS);
    this.#lastMajorAt = now;
  }

  collectIfIdle(): void {
    if (!this.#grew || this.#isBusy || !this.isSmall) return;
    this.#grew = false;
    letHeapDouble(false);
    collectAll();
  }
}

const letHeapDouble = (isOn: boolean): void => setFlagsFromString(`--heap-growing-percent=${isOn ? 100 : 0}`);

const isMajor = (entry: PerformanceEntry): boolean =>
  (entry as PerformanceEntry & { detail?: { kind?: number } }).detail?.kind === constants.NODE_PERFORMANCE_GC_MAJOR;

let gc: (() => void) | undefined;

function collectAll(): void {
  if (!gc) {
    // V8 exposes `gc` in contexts that are created while the flag is set.
    setFlagsFromString("--expose-gc");
    gc = runInNewContext("gc") as () => void;
    setFlagsFromString("--no-expose-gc");
  }
  gc();
}

/** Cached, because the mappings are read-only and reading smaps walks every page of the process. */
let clean: readonly Mapping[] | undefined;

/** Returns the executable's clean pages and malloc's free memory to the kernel. It is best effort and never throws. */
function release(): void {
  try {
    clean ??= cleanMappings(readFileSync("/proc/self/smaps", "utf8"), process.execPath);
    for (const { start, end } of clean) libc.madviseDontNeed(start, end - start);
    libc.mallocTrim();
  } catch {
    // Without malloc_trim or /proc, the memory stays allocated.
  }
}

/** Releases memory now, and again after each later period of activity. */
export function releaseStartup(): void {
  // Stream buffers that another thread has yet to free count towards a full collection, which then doubles the CPU time of `exec` and
  // `cp` streams. The flag is set after startup, because it invalidates cached code.
  setFlagsFromString("--no-concurrent-array-buffer-sweeping");
  const collector = new IdleCollector();
  let isDue = false;
  new PerformanceObserver((list) => {
    collector.collected(list.getEntries());
    if (isDue || !collector.isSmall) return;
    isDue = true;
    setTimeout(() => {
      isDue = false;
      collector.collectIfIdle();
      release();
    }, RELEASE_DELAY_MS).unref();
  }).observe({ entryTypes: ["gc"] });
  release();
}
