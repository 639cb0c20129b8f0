/** A lock for cached fixtures that several test files may need concurrently. */
import { spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { lockFile } from "../../src/kernel/lock.ts";

const cache = new URL("../../.cache", import.meta.url).pathname;

/** Runs `make` under a cross-process lock. `make` must check whether another process has already built the fixture. */
export function madeOnce<T>(make: () => T): T {
  mkdirSync(cache, { recursive: true });
  for (;;) {
    using lock = lockFile(join(cache, "making.lock"));
    if (lock) return make();
    spawnSync("sleep", ["0.5"]);
  }
}
