/** A swarm of 0.7 is upgraded, manager by manager, in the middle of a release. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { isMigrated, schemaPlugin, schemaVersionAfter } from "../../src/swarm/specs/schema-version.ts";
import { leaderCode } from "../sim/cluster/leader.ts";
import { isUp } from "../sim/invariants/observer.ts";
import { releaseIn } from "../sim/invariants/specs.ts";
import type { Step } from "../sim/scenario/types.ts";
import type { Definition } from "../sim/scenario/workload.ts";
import { runScript, type ScriptedWorld } from "../sim/volume-rules/script.ts";
import { RELEASE_0_7 } from "../support/earlier-version.ts";
import { current, leaderCodeOf } from "./older-leader.ts";

const release = (change: Definition, wait = 30): Step => ({ do: "edit and deploy", service: "a", change, wait });
const messageOf = ({ cluster }: ScriptedWorld) => cluster.view.byName("service", "app_a")?.updateStatus?.message ?? "";
const releasesOf = (world: ScriptedWorld) =>
  world.tasksOf("a").flatMap((task) => (isUp(task) ? (releaseIn(task.spec) ?? "") : []));

/** `play` begins under a leader of 0.7. `upgrade` makes this version the leader, and then upgrades the last manager. */
async function fromEarlierRelease(
  t: TestContext,
  a: Definition,
  play: (world: ScriptedWorld, upgrade: (wait: number) => Promise<void>) => Promise<void>,
): Promise<void> {
  let code = await leaderCodeOf(RELEASE_0_7);
  t.mock.method(leaderCode, "next", () => code);
  const upgrade = async (world: ScriptedWorld, wait: number) => {
    const { cluster } = world;
    code = current;
    await world.play({ fault: "leader change", wait });
    assert.deepEqual(cluster.view.all("slot"), [], "a leader of 0.7 could still take over");
    cluster.host("m2").lacksFeatures.clear();
    await world.play({ fault: "daemon restart", host: "m2", seconds: 1, wait: 25 });
    assert.ok(isMigrated(cluster.view, "slots"));
    await world.play({ fault: "leader change", wait });
  };
  await runScript({ a }, (world) => play(world, (wait) => upgrade(world, wait)), {
    prepare({ cluster }) {
      cluster.schemaVersion = schemaVersionAfter("volumes");
      cluster.host("m2").lacksFeatures.add(schemaPlugin.name);
    },
  });
}

const paused: Record<string, [Definition, serving: number]> = {
  "a slot that keeps crashing": [{}, 2],
  "a slot that is not restarted": [{ restart: "none" }, 2],
  "a start-first successor that is not restarted": [{ restart: "none", startFirst: true, healthCheck: true }, 3],
  "pinned slots": [{ mount: "volume per slot" }, 2],
};

for (const [name, [definition, serving]] of Object.entries(paused)) {
  test(`a paused release with ${name} stays paused, and can be rolled back`, (t) =>
    fromEarlierRelease(t, { replicas: 3, ...definition }, async (world, upgrade) => {
      const state = () => ({
        message: messageOf(world),
        kept: world.tasksOf("a").flatMap((task) => (isUp(task) && releaseIn(task.spec) === "RELEASE=0" ? task.id : [])),
        // The number of unlimited restarts depends on the time.
        tasks: definition.restart && world.swarm.tasks.size,
      });
      await world.play(release({ program: "crashes while starting" }));
      const before = state();
      assert.match(before.message, /^update paused/);
      assert.equal(before.kept.length, serving);
      await upgrade(20);
      assert.deepEqual(state(), before);
      await world.play({ do: "rollback", service: "a", wait: 60 });
      assert.deepEqual([messageOf(world), releasesOf(world)], ["rollback completed", Array(3).fill("RELEASE=0")]);
    }));
}

test("a release that is under way replaces each slot once", (t) =>
  fromEarlierRelease(t, { replicas: 6, delay: 8, healthCheck: true }, async (world, upgrade) => {
    await world.play(release({}, 3));
    await upgrade(2);
    assert.match(messageOf(world), /^update in progress/);
    await world.cluster.time.advanceAsync(90_000);
    assert.deepEqual(
      [messageOf(world), releasesOf(world), world.swarm.tasks.size],
      ["update completed", Array(6).fill(releaseIn(world.cluster.view.byName("service", "app_a")?.spec?.task)), 12],
    );
  }));
