/** Lets one process at a time fill a cache directory, because labs and tests that start together need the same files. */
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { sleep, systemClock } from "../base/time/clock.ts";
import { lockFile } from "../kernel/lock.ts";

const RETRY_MS = 200;

/** Waits for the lock. The caller must then check whether another process has filled the cache meanwhile. */
export async function lockCache(cache: string): Promise<Disposable> {
  mkdirSync(cache, { recursive: true });
  for (;;) {
    const lock = lockFile(join(cache, "filling.lock"));
    if (lock) return lock;
    await sleep(systemClock, RETRY_MS);
  }
}
