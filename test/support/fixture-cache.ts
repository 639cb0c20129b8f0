/** What tests make once and keep, and what two test files at a time may want. */
import { spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { lockFile } from "../../src/kernel/lock.ts";

const cache = new URL("../../.cache", import.meta.url).pathname;

/** Runs `make` when no other process does. Whoever had to wait finds it made, and `make` has to see that. */
export function madeOnce<T>(make: () => T): T {
  mkdirSync(cache, { recursive: true });
  for (;;) {
    using lock = lockFile(join(cache, "making.lock"));
    if (lock) return make();
    spawnSync("sleep", ["0.5"]);
  }
}
