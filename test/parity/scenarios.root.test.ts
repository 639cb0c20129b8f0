/**
 * Runs each scenario on a Skein swarm and on a Docker swarm, and compares the outcomes (support/verdict.ts).
 * `--with scenario=PATTERN` selects scenarios by name, and `--verbose` prints the outcomes.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, before, describe, test } from "node:test";
import { flags } from "../support/flags.ts";
import { newerDocker } from "../support/newer-docker.ts";
import { changingWorlds } from "./scenarios/changing-worlds.ts";
import { data } from "./scenarios/data.ts";
import { deploys } from "./scenarios/deploys.ts";
import { images } from "./scenarios/images.ts";
import { nodes } from "./scenarios/nodes.ts";
import { Operator, type Scenario } from "./support/operator.ts";
import { ScenarioSwarm } from "./support/swarm.ts";
import { objections } from "./support/verdict.ts";

const manual = readFileSync(new URL("../../docs/reference/differences.md", import.meta.url), "utf8");
const pattern = new RegExp(flags.with.scenario ?? "");
const scenarios = [...deploys, ...changingWorlds, ...data, ...images, ...nodes].filter(({ name }) =>
  pattern.test(name),
);
assert.ok(scenarios.length > 0, `no scenario matches ${pattern}`);

const cleanup = new AsyncDisposableStack();
let swarms: ScenarioSwarm[];

before(async () => {
  process.env.SKEIN_LAB_DOCKERD = newerDocker();
  swarms = [
    await ScenarioSwarm.up("skein", "10.61.2.0/24", cleanup),
    await ScenarioSwarm.up("docker", "10.61.3.0/24", cleanup),
  ];
});
after(() => cleanup.disposeAsync());

async function compare(scenario: Scenario): Promise<void> {
  const runs = swarms.map((swarm) => new Operator(swarm, scenarios.indexOf(scenario)).play(scenario));
  // A failure on one swarm must not start the next scenario while the other is still busy.
  await Promise.allSettled(runs);
  const [skein, docker] = await Promise.all(runs);
  assert.ok(skein && docker);
  const outcomes = `Skein:  ${JSON.stringify(skein)}\nDocker: ${JSON.stringify(docker)}`;
  if (flags.verbose) console.error(`${scenario.name}\n${outcomes}`);
  const found = objections(scenario, skein, docker, manual);
  assert.ok(found.length === 0, [...found, outcomes].join("\n"));
}

describe("on a shared swarm", { concurrency: 3 }, () => {
  for (const scenario of scenarios.filter(({ alone }) => !alone)) test(scenario.name, () => compare(scenario));
});
for (const scenario of scenarios.filter(({ alone }) => alone)) test(scenario.name, () => compare(scenario));
