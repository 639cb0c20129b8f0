/** Checks scenarios in tests. A seed that fails is shrunk to the smallest scenario that violates the same invariant. */
import assert from "node:assert/strict";
import fc from "fast-check";
import { flags } from "../support/flags.ts";
import { scenarios } from "./scenario/generate.ts";
import type { Scenario } from "./scenario/types.ts";
import { simulate } from "./simulate.ts";

const MAX_SHRINK_RUNS = 300;
const LOG_LINES = 60;

const parameters = (seed: number) => ({ seed, numRuns: 1, unbiased: true });

export const scenarioOf = (seed: number): Scenario => fc.sample(scenarios(seed), parameters(seed))[0] as Scenario;

export async function shrink(seed: number, invariant: string): Promise<Scenario> {
  let runs = 0;
  const holds = async (scenario: Scenario) =>
    ++runs > MAX_SHRINK_RUNS || !(await simulate(scenario)).violations.some((one) => one.invariant === invariant);
  const { counterexample } = await fc.check(fc.asyncProperty(scenarios(seed), holds), {
    ...parameters(seed),
    skipEqualValues: true,
  });
  return counterexample?.[0] ?? assert.fail(`seed ${seed} did not fail again: the simulation is not deterministic`);
}

export async function checkScenario(scenario: Scenario): Promise<void> {
  const { violations, log } = await simulate(scenario);
  if (flags.verbose) console.error(log.join("\n"));
  const [violation] = violations;
  if (!violation) return;
  const end = log.findIndex((line) => line.includes(`VIOLATION of ${violation.invariant}`)) + 1;
  const lines = [
    `${violation.invariant}: ${violation.message}`,
    JSON.stringify(scenario),
    ...log.slice(0, end).slice(-LOG_LINES),
  ];
  assert.fail(lines.join("\n"));
}

export async function checkSeed(seed: number): Promise<void> {
  const { violations, log } = await simulate(scenarioOf(seed));
  const [violation] = violations;
  if (violation) await checkScenario(await shrink(seed, violation.invariant));
  else if (flags.verbose) console.error(log.join("\n"));
  assert.equal(violation, undefined);
}
