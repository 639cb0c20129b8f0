/** A store as version 0.6 left it gets its pins and writers before the loops start. Nothing restarts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { PinRecord } from "#proto/docker/swarmkit/objects_pb.js";
import { SCHEMA_VERSION } from "../../../src/swarm/specs/schema-version.ts";
import type { Scenario } from "../scenario/types.ts";
import { type ScriptedWorld, script } from "./script.ts";
import { playUpgrade, upgrades } from "./upgrade.ts";

const role = (release: number) => ({ mount: "shared volume", twin: true, release }) as const;
const stack = { a: { mount: "shared volume" }, b: role(1), c: { mount: "directory", stay: true } } as const;

const schemaVersion = ({ cluster }: ScriptedWorld) => cluster.view.all("cluster")[0]?.schemaVersion;
const pinsOf = ({ cluster }: ScriptedWorld) =>
  cluster.pins.map(({ serviceName, slot, source, nodeId }) => `${serviceName}.${slot} ${source} ${nodeId}`).sort();

/** Gives the next leader the store as 0.6 left it, with only the pins of a label or a command, in the cluster object. */
async function downgrade(world: ScriptedWorld, leftovers: readonly PinRecord[] = []): Promise<void> {
  const { view } = world.cluster;
  world.cluster.elect();
  const hasLabel = (name: string) =>
    view.byName("service", name)?.spec?.annotations?.labels["skein.placement.stay"] === "true";
  const volumePins = world.cluster.pins.filter(({ serviceName }) => hasLabel(serviceName));
  await world.cluster.edit((tx) => {
    for (const { id } of tx.all("pin")) tx.remove("pin", id);
    for (const record of leftovers) tx.create("pin", record);
    for (const service of tx.all("service")) tx.update("service", { ...service, readsPinnedVolume: false });
    for (const cluster of tx.all("cluster")) tx.update("cluster", { ...cluster, schemaVersion: 0, volumePins });
  });
}

const upgrade = (world: ScriptedWorld) => world.cluster.time.advanceAsync(15_000);

const stacks: Record<string, Scenario["stack"]> = {
  "roles, and a service with the label": stack,
  "a group with a reader": {
    a: { mount: "shared volume", secondMount: "static files" },
    b: { mount: "read-only static files", replicas: 2 },
    c: { mount: "volume per slot", replicas: 2 },
  },
  "replicas on one node, replicas on several, and an unpinned service": {
    a: { mount: "volume", replicas: 2, fromCompose: true },
    b: { mount: "volume", replicas: 3 },
    c: { mount: "volume", stay: false },
  },
};
for (const [name, services] of Object.entries(stacks)) {
  script(`the migration of ${name} restarts nothing, and nothing waits after an update`, services, async (world) => {
    const [pins, containers] = [pinsOf(world), world.containerIds];
    const nodes = world.nodesOf("a", "b", "c");
    await downgrade(world);
    assert.equal(schemaVersion(world), 0);
    await upgrade(world);
    assert.deepEqual([schemaVersion(world), pinsOf(world), world.containerIds], [SCHEMA_VERSION, pins, containers]);
    assert.deepEqual(world.cluster.view.all("cluster")[0]?.volumePins, []);
    await world.play({ do: "edit all and deploy", wait: 45 });
    assert.deepEqual(world.nodesOf("a", "b", "c"), nodes);
  });
}

script("a slot on a drained node is pinned where it last served", stack, async (world) => {
  const host = world.homeOf("a");
  await world.play({ do: "drain", host, wait: 30 });
  await downgrade(world);
  await upgrade(world);
  assert.match(world.shown("a"), new RegExp(`^waiting for node ${host}`));
  await world.play({ do: "activate", host });
  assert.deepEqual(world.nodesOf("a", "b"), [host, host]);
});

script("a service at 0 replicas finds its files", { a: { mount: "volume" } }, async (world) => {
  const host = world.homeOf("a");
  await world.play({ do: "scale", service: "a", replicas: 0 });
  await downgrade(world);
  await upgrade(world);
  await world.play({ do: "pause", host }, { do: "deploy" });
  assert.match(world.shown("a"), new RegExp(`^waiting for node ${host}`));
  await world.play({ do: "activate", host });
  assert.deepEqual(world.nodesOf("a"), [host]);
});

script(
  "a renamed database that waits continues to wait",
  { a: { mount: "volume", database: "own image", stay: true, fromCompose: false } },
  async (world) => {
    await world.play({ do: "rename", service: "a", to: "b" });
    await downgrade(world);
    await upgrade(world);
    assert.match(world.shown("b"), /^waiting for service app_a/);
  },
);

script("the records of an interrupted migration are written again", stack, async (world) => {
  const [pins, containers] = [pinsOf(world), world.containerIds];
  const [record = assert.fail("nothing is pinned")] = world.cluster.view.all("pin");
  const stale = { ...record, pins: record.pins.map((pin) => ({ ...pin, nodeId: "elsewhere" })) };
  await downgrade(world, [stale, { ...stale, id: "gone", source: "gone" }]);
  await upgrade(world);
  assert.deepEqual([schemaVersion(world), pinsOf(world), world.containerIds], [SCHEMA_VERSION, pins, containers]);
});

script("a backup of 0.6 is migrated again after its restore", stack, async (world) => {
  const [pins, containers] = [pinsOf(world), world.containerIds];
  await downgrade(world);
  const backup = [...world.cluster.backend.log];
  await upgrade(world);
  await world.cluster.restore(backup);
  assert.equal(schemaVersion(world), 0);
  await world.play({ do: "back up", wait: 45 });
  assert.deepEqual([schemaVersion(world), pinsOf(world), world.containerIds], [SCHEMA_VERSION, pins, containers]);
});

// Here this version leads throughout. `seeds/older-leader` plays the same with the code of 0.7.
for (const [name, upgrade] of Object.entries(upgrades))
  test(`the upgrade from 0.7 of ${name}`, () => playUpgrade(upgrade, () => {}));
