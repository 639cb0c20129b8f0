/**
 * Gives memory back that only the start of a program needed, or some work since: pages of its executable that were read for
 * it, and what malloc keeps for later. A third of a Node process that then mostly waits.
 *
 * Only mappings of which no page was ever written are let go: what is needed again comes back from the page cache, a
 * minor fault per sixteen pages. (Written ones, such as relocated data, would come back as they are on disk.)
 */
import { readFileSync } from "node:fs";
import { constants, type PerformanceEntry, PerformanceObserver } from "node:perf_hooks";
import { getHeapStatistics, setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { compilingFlags } from "./v8-flags.ts";
import * as libc from "../kernel/libc.ts";

/** Bytes of objects from which on packing them takes so long that others would notice. */
const LARGE_HEAP = 40 * 1024 * 1024;
/** As many collections within a second mean that there is much to do. */
const BUSY = 8;
/** How long after a collection memory is given back: not while there is still much to do, and not more often. */
const CALM_MS = 10_000;

export interface Mapping {
  readonly start: number;
  readonly end: number;
}

/** The never written private mappings of `program` in a text as of /proc/self/smaps. */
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

/** By the times of the last collections. */
export const isBusy = (lately: readonly number[], now: number): boolean =>
  lately.length >= BUSY && now - (lately.at(-BUSY) ?? 0) < 1_000;

/**
 * Has V8 mind its heap more than its speed, while what is in it is small and there is little to do: with thousands of containers
 * each time that it packs the heap would take a tenth of a second, in which the daemon does nothing else; and at work everything
 * would take a fifth longer. While the heap is small, little is compiled.
 */
class Thrift {
  readonly #lately: number[] = [];
  /** What was there after the last whole collection. */
  #live = getHeapStatistics().used_heap_size;
  #isSmall = false;
  #saves = false;
  /** There was much to do since the heap was packed. */
  #grew = false;
  #flags: readonly string[] = [];

  constructor() {
    this.#choose();
  }

  get isSmall(): boolean {
    return this.#isSmall;
  }

  collected(entries: readonly PerformanceEntry[]): void {
    this.#lately.push(...entries.map(({ startTime }) => startTime));
    this.#lately.splice(0, this.#lately.length - BUSY);
    if (entries.some(isWhole)) this.#live = getHeapStatistics().used_heap_size;
    this.#choose();
  }

  #choose(): void {
    this.#isSmall = this.#live < LARGE_HEAP;
    this.#saves = this.#isSmall && !isBusy(this.#lately, performance.now());
    this.#grew ||= !this.#saves;
    const flags = [
      ...compilingFlags(this.#isSmall),
      this.#saves ? "--optimize-for-size" : "--no-optimize-for-size",
      // By how much a small one grows before the whole is collected; 0: as V8 thinks best.
      `--heap-growing-percent=${this.#isSmall && !this.#saves ? 100 : 0}`,
    ];
    for (const [index, flag] of flags.entries()) if (flag !== this.#flags[index]) setFlagsFromString(flag);
    this.#flags = flags;
  }

  /** V8 itself would come to it in minutes. */
  pack(): void {
    if (!this.#grew || !this.#saves) return;
    this.#grew = false;
    collectAll();
  }
}

const isWhole = (entry: PerformanceEntry): boolean =>
  (entry as PerformanceEntry & { detail?: { kind?: number } }).detail?.kind === constants.NODE_PERFORMANCE_GC_MAJOR;

let gc: (() => void) | undefined;

function collectAll(): void {
  if (!gc) {
    // V8 gives it to contexts that are made while it is told to.
    setFlagsFromString("--expose-gc");
    gc = runInNewContext("gc") as () => void;
    setFlagsFromString("--no-expose-gc");
  }
  gc();
}

/** Found once: they cannot be written to, and for that list the kernel goes through every page of the process. */
let clean: readonly Mapping[] | undefined;

/** Never throws, because nothing depends on it. */
function release(): void {
  try {
    clean ??= cleanMappings(readFileSync("/proc/self/smaps", "utf8"), process.execPath);
    for (const { start, end } of clean) libc.madviseDontNeed(start, end - start);
    libc.mallocTrim();
  } catch {
    // A C library without malloc_trim, a /proc that is not there: the memory stays.
  }
}

/**
 * Gives back what can be, now and whenever something was done since, and has V8 mind its heap more than its speed from now on: from
 * the start it would make the start a fifth slower, for nothing, and more than that by the flags of V8's command line: Node's own
 * modules are compiled beforehand for the usual ones.
 */
export function releaseStartup(): void {
  // Buffers that have passed through are freed after 4 MB of them. V8 would wait for 64, and by then collect the whole heap for them,
  // ten times a second: a third of the time of every stream.
  setFlagsFromString("--scavenger-max-new-space-capacity-mb=2");
  const thrift = new Thrift();
  let isDue = false;
  new PerformanceObserver((list) => {
    thrift.collected(list.getEntries());
    if (isDue || !thrift.isSmall) return;
    isDue = true;
    setTimeout(() => {
      isDue = false;
      thrift.pack();
      release();
    }, CALM_MS).unref();
  }).observe({ entryTypes: ["gc"] });
  release();
}
