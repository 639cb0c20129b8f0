/** Generated scenarios, in which services are also stopped, started and restarted at random moments. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { random } from "../support/random.ts";
import { seedRange } from "../support/long-form.ts";
import { checkScenario, scenarioOf } from "./explore.ts";
import type { Scenario, Step } from "./scenario/types.ts";
import type { ServiceName } from "./scenario/workload.ts";
import { DatabaseWorld, database } from "./volume-moves/database.ts";

/** Longer than any fault, so that the last requests reach a leader. */
const CALM_S = 120;

function withStops(scenario: Scenario): Scenario {
  const below = random(scenario.seed);
  const pick = <T>(choices: readonly T[]) => choices[below(choices.length)] as T;
  const services = Object.keys(scenario.stack) as ServiceName[];
  const request = (): Step => ({
    do: pick(["stop", "stop", "start", "start", "restart"] as const),
    service: pick(services),
    wait: pick([0, 0.05, 4, 15, 40]),
  });
  const steps = scenario.steps.flatMap((step) => (below(10) < 4 ? [request(), step] : step));
  const starts = services.map((service): Step => ({ do: "start", service }));
  return { ...scenario, steps: [...steps, { do: "switch manager", wait: CALM_S }, ...starts] };
}

test("generated scenarios with stops keep every invariant", async () => {
  for (const seed of seedRange(20, 300)) await checkScenario(withStops(await scenarioOf(seed)));
});

test("a stopped database is moved without an error, and then starts on its new node", () =>
  DatabaseWorld.run(1, { a: database }, async (world) => {
    await world.perform({ do: "stop", service: "a" });
    await world.cluster.time.advanceAsync(20_000);
    const target = world.otherNode();
    const { id } = await world.move(target);
    await world.cluster.time.advanceAsync(120_000);
    assert.ok(!(await world.call("GET", `/skein/v1/volume-moves/${id}`)).startError);
    assert.deepEqual([world.pinnedTo, world.swarm.running], [target, []]);
    await world.perform({ do: "start", service: "a" });
    await world.cluster.time.advanceAsync(20_000);
    assert.deepEqual(
      world.swarm.running.map(({ host }) => host),
      [target],
    );
  }));
