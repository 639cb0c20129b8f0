/** Fake disk flushes whose timing a test controls. They apply to the whole process. */
import fs from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { setImmediate as turn } from "node:timers/promises";

/** Makes flushes complete immediately. Under a fake clock, a real flush would appear to take hours. */
export function flushAtOnce(): void {
  Object.assign(fs, { fsync: (_fd: number, done: fs.NoParamCallback) => queueMicrotask(() => done(null)) });
  syncBuiltinESMExports();
}

/** Completes flushes only on request, and throws on a synchronous flush, which would block the event loop. */
export class SlowDisk implements Disposable {
  readonly #real = { fsync: fs.fsync, fsyncSync: fs.fsyncSync };
  readonly #waiting: fs.NoParamCallback[] = [];

  constructor() {
    const fsyncSync = () => {
      throw new Error("the thread waits for the disk");
    };
    Object.assign(fs, { fsync: (_fd: number, done: fs.NoParamCallback) => this.#waiting.push(done), fsyncSync });
    syncBuiltinESMExports();
  }

  /** Whether `work` finishes without another flush. */
  async isOver(work: Promise<unknown>): Promise<boolean> {
    const over = work.then(
      () => true,
      () => true,
    );
    for (let turns = 0; turns < 10; turns++) await turn();
    return await Promise.race([over, turn(false)]);
  }

  /** Completes the oldest pending flush. */
  flushFirst(): void {
    this.#waiting.shift()?.(null);
  }

  /** Completes the pending flushes and those that they trigger. Returns their number. */
  async flush(error: Error | null = null): Promise<number> {
    let count = 0;
    for (;;) {
      for (let turns = 0; turns < 10; turns++) await turn();
      const all = this.#waiting.splice(0);
      if (all.length === 0) return count;
      count += all.length;
      for (const done of all) done(error);
    }
  }

  [Symbol.dispose](): void {
    Object.assign(fs, this.#real);
    syncBuiltinESMExports();
    for (const done of this.#waiting.splice(0)) done(null);
  }
}
