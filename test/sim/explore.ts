/** Checks scenarios in tests. A seed that fails is shrunk to the smallest scenario that violates the same invariant. */
import assert from "node:assert/strict";
import * as fc from "fast-check";
import { flags } from "../support/flags.ts";
import { scenarios } from "./scenario/generate.ts";
import type { Scenario } from "./scenario/types.ts";
import { simulate } from "./simulate.ts";

const MAX_SHRINK_RUNS = 300;
const LOG_LINES = 60;

const parameters = (seed: number) => ({ seed, numRuns: 1, plugins: [fc.unbiased()] });

export const sampled = async (arbitrary: fc.Arbitrary<Scenario>, seed: number): Promise<Scenario> =>
  (await fc.sample(arbitrary, parameters(seed)))[0] as Scenario;

export const scenarioOf = (seed: number): Promise<Scenario> => sampled(scenarios(seed), seed);

export async function shrink(seed: number, invariant: string): Promise<Scenario> {
  let runs = 0;
  let smallest: Scenario | undefined;
  const holds = async (scenario: Scenario) => {
    if (++runs > MAX_SHRINK_RUNS) return true;
    const fails = (await simulate(scenario)).violations.some((one) => one.invariant === invariant);
    if (fails) smallest = scenario;
    return !fails;
  };
  const plugins = [fc.unbiased(), fc.skipEqualValues()];
  await fc.assert(fc.property(scenarios(seed), holds), { ...parameters(seed), plugins }).catch(() => {});
  return smallest ?? assert.fail(`seed ${seed} did not fail again: the simulation is not deterministic`);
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
  const { violations, log } = await simulate(await scenarioOf(seed));
  const [violation] = violations;
  if (violation) await checkScenario(await shrink(seed, violation.invariant));
  else if (flags.verbose) console.error(log.join("\n"));
  assert.equal(violation, undefined);
}
