/** Runs the scenarios of fixed faults with other timings than `sim/scenarios` does. */
import { test } from "node:test";
import { checkScenario } from "../sim/explore.ts";
import { regressions } from "../sim/regressions/index.ts";

/** A scenario that depends on a tie or a race needs several tries once the product's timing has changed. */
const TIMINGS = 3;

for (const [name, scenario] of regressions) {
  test(name, async () => {
    for (let more = 1; more < TIMINGS; more++) await checkScenario({ ...scenario, seed: scenario.seed + more });
  });
}
