/** Leadership passes back and forth between this version and an earlier one, in the middle of each kind of replacement. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  SCHEMA_VERSION,
  schemaPlugin,
  schemaVersionAfter,
  storedSchemaVersion,
} from "../../src/swarm/specs/schema-version.ts";
import type { SimCluster } from "../sim/cluster/cluster.ts";
import { leaderCode } from "../sim/cluster/leader.ts";
import { isUp, type Observer } from "../sim/invariants/observer.ts";
import { releaseIn } from "../sim/invariants/specs.ts";
import type { Scenario, Step } from "../sim/scenario/types.ts";
import type { Definition } from "../sim/scenario/workload.ts";
import { simulate } from "../sim/simulate.ts";
import { runScript } from "../sim/volume-rules/script.ts";
import { playUpgrade, upgrades } from "../sim/volume-rules/upgrade.ts";
import { RELEASE_0_7 } from "../support/earlier-version.ts";
import { current, leaderCodeOf } from "./older-leader.ts";

/** A swarm of 0.7, whose manager `m2` has not been upgraded. */
function beforeUpgrade(cluster: SimCluster): void {
  cluster.schemaVersion = schemaVersionAfter("volumes");
  cluster.host("m2").lacksFeatures.add(schemaPlugin.name);
}

const web: Definition = { replicas: 4, healthCheck: true, delay: 3 };
const release = (change: Definition = {}): Step => ({ do: "edit and deploy", service: "a", change });
const failing = release({ program: "crashes while starting", onFailure: "rollback" });
const drain: Step = { do: "drain", host: "w1" };

/** The elections begin during the last step. `result` is a line of the event log. */
const cases: Record<string, Pick<Scenario, "stack" | "steps"> & { result: RegExp }> = {
  "a stop-first update": { stack: { a: web }, steps: [release()], result: /update completed/ },
  "a start-first update": {
    stack: { a: { ...web, startFirst: true } },
    steps: [release()],
    result: /update completed/,
  },
  "a failing update": { stack: { a: web }, steps: [failing], result: /rollback completed/ },
  "a start-first release that pauses": {
    stack: { a: { ...web, startFirst: true, restart: "none" } },
    steps: [release({ program: "crashes while starting" })],
    result: /update paused/,
  },
  "a start-first rollback in the middle of an update": {
    stack: { a: { ...web, startFirst: true } },
    steps: [
      { ...release(), wait: 6 },
      { do: "rollback", service: "a" },
    ],
    result: /rollback completed/,
  },
  "a failover": {
    stack: { a: { ...web, replicas: 6 } },
    steps: [{ fault: "partition", host: "w1", seconds: 60 }],
    result: /task app_a\S+ v\d+ on w1: RUNNING, desired SHUTDOWN/,
  },
  "an update that waits": {
    stack: { a: web, b: { ...web, after: true } },
    steps: [{ do: "edit all and deploy" }],
    result: /app_b: update \w+ update completed/,
  },
  "a stop-first drain": { stack: { a: { ...web, replicas: 9 } }, steps: [drain], result: /drain reports.*succeeded/ },
  "a start-first drain": {
    stack: { a: { ...web, replicas: 9, startFirst: true } },
    steps: [drain],
    result: /drain reports.*succeeded/,
  },
  "a rebalance": {
    stack: { a: { ...web, replicas: 6 } },
    steps: [drain, { do: "activate", host: "w1" }, { do: "rebalance" }],
    // An older leader may begin a move before the nodes have reconnected, and cancel it if the task's own node is back first.
    result: /rebalance reports.*"moved".*(succeeded|the chosen node can no longer take it)/,
  },
  "a volume move": {
    stack: { a: { mount: "volume", stay: true, grace: 10 } },
    steps: [{ do: "move", service: "a" }],
    result: /COMMITTED/,
  },
};

for (const [name, { stack, steps, result }] of Object.entries(cases)) {
  test(`${name} keeps every invariant and ends`, async (t) => {
    const versions = [current, await leaderCodeOf(RELEASE_0_7)];
    let term = 0;
    t.mock.method(leaderCode, "next", () => versions[term++ % 2]);
    for (const first of [0, 1]) {
      for (const [seed, wait] of [0, 0.5, 2, 4].entries()) {
        term = first;
        const elections: Step[] = Array(4).fill({ fault: "leader change", wait: 4 + wait });
        const begun = steps.map((step) => (step === steps.at(-1) ? { ...step, wait } : step));
        const { violations, log } = await simulate(
          { seed, stack, steps: [...begun, ...elections] },
          { beforeStart: beforeUpgrade },
        );
        assert.deepEqual(violations, []);
        assert.equal(term - first, 5, "five leaders");
        assert.ok(
          log.some((line) => result.test(line)),
          log.slice(-20).join("\n"),
        );
      }
    }
  });
}

const withVolumes: Record<string, Scenario["stack"]> = {
  "a database, and replicas with a volume each": { a: { mount: "volume" }, b: { mount: "volume", replicas: 3 } },
  "services with the label, and a waiting twin": {
    a: { mount: "shared volume", database: "usual image", stay: true, fromCompose: false },
    b: { mount: "shared volume", database: "usual image", stay: true, fromCompose: false, twin: true },
    c: { mount: "directory", stay: true },
  },
  "roles on one volume, and their reader": {
    a: { mount: "shared volume", constraint: "node.hostname==w1" },
    b: { mount: "shared volume", constraint: "node.hostname==w1", twin: true, release: 1 },
    c: { mount: "read-only volume", constraint: "node.hostname==w1", replicas: 2 },
  },
};

for (const [name, stack] of Object.entries(withVolumes)) {
  test(`the upgrade of ${name} restarts nothing, and then the same tasks run after an update`, async (t) => {
    let code = await leaderCodeOf(RELEASE_0_7);
    t.mock.method(leaderCode, "next", () => code);
    await runScript(
      stack,
      async (world) => {
        const [containers, nodes] = [world.containerIds, world.nodesOf("a", "b", "c")];
        code = current;
        await world.play({ fault: "leader change" });
        world.cluster.host("m2").lacksFeatures.clear();
        await world.play({ fault: "daemon restart", host: "m2", seconds: 1, wait: 30 });
        assert.deepEqual([storedSchemaVersion(world.cluster.view), world.containerIds], [SCHEMA_VERSION, containers]);
        await world.play({ do: "edit all and deploy", wait: 45 });
        assert.deepEqual(world.nodesOf("a", "b", "c"), nodes);
      },
      { prepare: ({ cluster }) => beforeUpgrade(cluster) },
    );
  });
}

for (const [name, upgrade] of Object.entries(upgrades)) {
  test(`the upgrade from 0.7 of ${name}`, async (t) => {
    const versions = { current, "0.7": await leaderCodeOf(RELEASE_0_7) };
    let code = current;
    t.mock.method(leaderCode, "next", () => code);
    await playUpgrade(upgrade, (version) => {
      code = versions[version];
    });
  });
}

const FIRST = "RELEASE=0";
const election: Step = { fault: "leader change" };
const crashing = release({ program: "crashes while starting" });
const unstartable = release({ program: "cannot start" });
const deploy: Step = { do: "deploy" };
const rollback: Step = { do: "rollback", service: "a", wait: 40 };
const crashes: Step = { outside: "a dependency is down", service: "a", seconds: 0.1 };

interface Handover {
  /** Who leads first. Each election changes that. */
  readonly first: "older" | "current";
  readonly service?: Definition;
  readonly steps: readonly Step[];
  /** At the end, how many of the three replicas run the first release, and the update's message. */
  readonly expected: [number, RegExp];
}

const paused = /^update paused/;
const rolledBack = /^rollback completed/;
const nfs = { mount: "nfs" } as const;

const handovers: Record<string, Handover> = {
  "the batch of an older leader's failed release is inherited": {
    first: "older",
    steps: [unstartable, election, deploy, crashing],
    expected: [2, paused],
  },
  "an older leader inherits the batch, and returns it": {
    first: "current",
    steps: [crashing, election, deploy, crashing, election, deploy, crashing],
    expected: [2, paused],
  },
  "a trial that an older leader has begun ends as a failure": {
    first: "older",
    service: { monitor: 20 },
    steps: [
      { ...release({ program: "crashes later" }), wait: 4 },
      { ...election, wait: 40 },
    ],
    expected: [2, paused],
  },
  "a trial that this version has begun ends as a failure": {
    first: "current",
    service: { monitor: 20 },
    steps: [
      { ...release({ program: "crashes later" }), wait: 4 },
      { ...election, wait: 40 },
    ],
    expected: [2, paused],
  },
  "the rollback target survives failed releases under both": {
    first: "older",
    steps: [crashing, election, crashing, election, crashing, election, rollback],
    expected: [3, rolledBack],
  },
  "the target of an older leader's failed release is kept": {
    first: "older",
    steps: [unstartable, election, crashing, rollback],
    expected: [3, rolledBack],
  },
  "a spec that an older leader has deployed since the record is on trial": {
    first: "current",
    steps: [election, unstartable, election, deploy, crashes],
    expected: [2, paused],
  },
  "an older leader keeps the versions of unreached slots": {
    first: "current",
    steps: [crashing, election, crashes],
    expected: [2, paused],
  },
  "no earlier version starts on data that an older leader's release has opened": {
    first: "older",
    service: { ...nfs, healthCheck: true },
    steps: [{ ...crashing, wait: 8 }, election, crashes],
    expected: [0, paused],
  },
  "an older leader starts no earlier version on data that this version's release has opened": {
    first: "current",
    service: nfs,
    steps: [crashing, election, crashes],
    expected: [0, paused],
  },
  "the stored starts show that the data was not opened": {
    first: "older",
    service: nfs,
    steps: [release({ mistyped: true }), election, crashes],
    expected: [3, paused],
  },
};

for (const [name, handover] of Object.entries(handovers)) {
  test(name, async (t) => {
    const versions = [current, await leaderCodeOf(RELEASE_0_7)];
    let term = handover.first === "current" ? 0 : 1;
    t.mock.method(leaderCode, "next", () => versions[term++ % 2]);
    let found = { serving: -1, message: "" };
    const afterStep = ({ view }: Observer) => {
      const service = view.byName("service", "app_a") ?? assert.fail("the service is missing");
      const serving = view.tasksOfService(service.id).filter((task) => isUp(task) && releaseIn(task.spec) === FIRST);
      found = { serving: serving.length, message: service.updateStatus?.message ?? "" };
    };
    const scenario = { seed: 1, stack: { a: { replicas: 3, ...handover.service } }, steps: handover.steps };
    const options = { beforeStart: beforeUpgrade, afterStep };
    const { violations, log } = await simulate(scenario, options);
    assert.deepEqual(violations, []);
    assert.equal(
      found.serving,
      handover.expected[0],
      log
        .filter((line) => /STEP|service|: start/.test(line))
        .slice(0, 60)
        .join("\n"),
    );
    assert.match(found.message, handover.expected[1]);
  });
}

test("the store is migrated once the last manager is upgraded, and again after a restore; no task restarts", async (t) => {
  const older = await leaderCodeOf(RELEASE_0_7);
  let term = 0;
  t.mock.method(leaderCode, "next", () => (term++ === 0 ? older : current));
  const versions: number[] = [];
  const taskSets = new Set<string>();
  const afterStep = ({ cluster, running, view }: Observer) => {
    versions.push(storedSchemaVersion(view));
    taskSets.add(
      running
        .map(({ taskId }) => taskId)
        .sort()
        .join(),
    );
    cluster.host("m2").lacksFeatures.clear();
  };
  const steps: Step[] = [election, { fault: "daemon restart", host: "m2", seconds: 1 }, { do: "restore" }];
  const stack = { a: web, b: { mount: "volume", stay: true } } as const;
  const { violations } = await simulate({ seed: 1, stack, steps }, { beforeStart: beforeUpgrade, afterStep });
  assert.deepEqual(violations, []);
  assert.deepEqual(versions, [schemaVersionAfter("volumes"), SCHEMA_VERSION, SCHEMA_VERSION]);
  assert.equal(taskSets.size, 1);
});
