/**
 * Runs many seeds without the test runner, and prints each failure and the progress as they occur:
 *
 *     bin/node test/sim/sweep.ts --seed N --rounds N
 *
 * It shrinks no scenario, which costs as much as 300 seeds. Replay a failing seed with `sim/seeds` for that.
 *
 * Each full garbage collection discards the optimized code that refers to a finished run. With 3 GB to spare, Node.js's
 * options `--initial-old-space-size=3000 --min-semi-space-size=32` make those rare, and a sweep faster.
 */
import { inspect } from "node:util";
import { applyFlags } from "../support/flags.ts";
import { seedRange } from "../support/long-form.ts";
import { scenarioOf } from "./explore.ts";
import { simulate } from "./simulate.ts";

const PROGRESS_SEEDS = 100;

if (applyFlags(process.argv.slice(2)).length > 0) {
  console.error("usage: sweep.ts [--seed N] [--rounds N]");
  process.exit(2);
}
const seeds = seedRange(1_000, 10_000);
const failed = new Set<number>();
let done = 0;

function fail(message: string): void {
  const seed = seeds[done] as number;
  failed.add(seed);
  console.log(`FAIL seed ${seed}: ${message}`);
}

function printProgress(): void {
  console.log(`${done} of ${seeds.length} seeds from ${seeds[0]} done, ${failed.size} failed`);
}

process.on("uncaughtException", (error) => fail(inspect(error)));
for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"])
  process.on(signal, () => {
    printProgress();
    process.exit(1);
  });

for (const seed of seeds) {
  try {
    const { violations } = await simulate(await scenarioOf(seed));
    for (const { invariant, message } of violations) fail(`${invariant}: ${message}`);
  } catch (error) {
    fail(inspect(error));
  }
  if (++done % PROGRESS_SEEDS === 0 || done === seeds.length) printProgress();
}
process.exit(failed.size > 0 ? 1 : 0);
