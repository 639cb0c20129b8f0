/** Checks what only a comparison of several runs can show. Each scenario runs under all invariants as well. */
import assert from "node:assert/strict";
import type * as fc from "fast-check";
import { sampled } from "./explore.ts";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { isSameVersion, isUp, isWanted, type Observer } from "./invariants/observer.ts";
import { isFinal, isOutdated, releaseIn } from "./invariants/specs.ts";
import { settledScenarios } from "./scenario/changing-worlds.ts";
import type { Scenario } from "./scenario/types.ts";
import { simulate } from "./simulate.ts";
import type { Violation } from "./world.ts";

/** What runs after a step. */
function outcomeOf(swarm: Observer) {
  const service = swarm.view.byName("service", "app_a") ?? assert.fail("the service is missing");
  const { restart, attempts } = swarm.intentOf(service).definition;
  const wanted = swarm.view.tasksOfService(service.id).filter(isWanted);
  const working = wanted.filter((task) => isUp(task) && swarm.outside.keepsRunning(swarm.containers.get(task.id)));
  const created = swarm.historyOf(service.id).filter((task) => !swarm.isFailedFetch(task));
  const changedAt = swarm.services.lastBecame(service.id, (stored) => isSameVersion(service, stored));
  const wasSpared = (task: Task) =>
    !isOutdated(task, service) &&
    swarm.timesOf(task).ended < changedAt &&
    isFinal(swarm, task) &&
    created.some((other) => isOutdated(other, service) && swarm.timesOf(other).created > swarm.timesOf(task).created);
  return {
    // Their restart policy has ended them, and a return to their version replaces nothing.
    ended: swarm.slotHistoriesOf(service).filter((slot) => wasSpared(slot.at(-1) as Task)).length,
    working: working.map(({ spec }) => releaseIn(spec)).sort(),
    spec: releaseIn(service.spec?.task),
    target: releaseIn(service.previousSpec?.task),
    update: service.updateStatus?.state,
    // The number of unlimited restarts depends on timing.
    tasks: restart === "none" || attempts ? created.length : undefined,
  };
}

async function play(scenario: Scenario) {
  const outcomes: ReturnType<typeof outcomeOf>[] = [];
  const { violations } = await simulate(scenario, { afterStep: (swarm) => outcomes.push(outcomeOf(swarm)) });
  return { outcomes, violations };
}

/** Runs the scenario three times: as it is, with a short task history, and with `skein.update.trial=false`. */
export async function compareRuns(scenario: Scenario): Promise<Violation | undefined> {
  const historyLimit = scenario.seed % 2;
  const usual = await play(scenario);
  const forgetful = await play({ ...scenario, historyLimit });
  const unprotected = await play({ ...scenario, stack: { a: { ...scenario.stack.a, trial: false } } });
  const [violation] = [usual, forgetful, unprotected].flatMap(({ violations }) => violations);
  if (violation) return violation;
  for (const [at, outcome] of usual.outcomes.entries()) {
    const [expected, found] = [outcome, forgetful.outcomes[at]].map((other) => JSON.stringify(other));
    if (found !== expected) {
      const message = `after step ${at + 1}, a history of ${historyLimit} gives ${found}, and one of 5 ${expected}`;
      return { invariant: "historyDecidesNothing", message };
    }
    const without = unprotected.outcomes[at]?.working.length ?? 0;
    if (outcome.working.length + outcome.ended < without) {
      const message = `after step ${at + 1}, ${outcome.working.length} replicas work, and ${without} without the rules`;
      return { invariant: "theRulesCostNoReplica", message };
    }
  }
  return undefined;
}

const scenariosOf = (seed: number): fc.Arbitrary<Scenario> =>
  settledScenarios.map((fields) => JSON.parse(JSON.stringify({ seed, ...fields })));

export const settledScenarioOf = (seed: number): Promise<Scenario> => sampled(scenariosOf(seed), seed);

export async function checkComparison(seed: number): Promise<void> {
  const scenario = await settledScenarioOf(seed);
  const violation = await compareRuns(scenario);
  if (violation) assert.fail(`seed ${seed}, ${violation.invariant}: ${violation.message}\n${JSON.stringify(scenario)}`);
}
