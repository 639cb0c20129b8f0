/** A store as version 0.6 left it gets its pins and writers once all managers have this version. Nothing restarts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SCHEMA_VERSION, schemaPlugin } from "../../../src/swarm/specs/schema-version.ts";
import type { Scenario } from "../scenario/types.ts";
import { type ScriptedWorld, script } from "./script.ts";
import { playUpgrade, upgrades } from "./upgrade.ts";

const role = (release: number) => ({ mount: "shared volume", twin: true, release }) as const;
const stack = { a: { mount: "shared volume" }, b: role(1), c: { mount: "directory", stay: true } } as const;

const schemaVersion = ({ cluster }: ScriptedWorld) => cluster.view.all("cluster")[0]?.schemaVersion;
const pinsOf = ({ cluster }: ScriptedWorld) =>
  cluster.pins.map(({ serviceName, slot, source, nodeId }) => `${serviceName}.${slot} ${source} ${nodeId}`).sort();

async function restartAs(world: ScriptedWorld, version: "0.6" | "current", wait = 15): Promise<void> {
  const { lacksFeatures } = world.cluster.host("m2");
  if (version === "0.6") lacksFeatures.add(schemaPlugin.name);
  else lacksFeatures.clear();
  await world.play({ fault: "daemon restart", host: "m2", seconds: 1, wait });
}

/** Makes m2 a manager of 0.6. That version keeps only the pins of a label or a command, in the cluster object. */
async function downgrade(world: ScriptedWorld): Promise<void> {
  await restartAs(world, "0.6");
  const { store } = world.cluster.leader ?? assert.fail("there is no leader");
  const hasLabel = (name: string) =>
    store.view.byName("service", name)?.spec?.annotations?.labels["skein.placement.stay"] === "true";
  const volumePins = world.cluster.pins.filter(({ serviceName }) => hasLabel(serviceName));
  await world.finish(
    store.update((tx) => {
      for (const { id } of tx.all("pin")) tx.remove("pin", id);
      for (const service of tx.all("service")) tx.update("service", { ...service, readsPinnedVolume: false });
      for (const cluster of tx.all("cluster")) tx.update("cluster", { ...cluster, schemaVersion: 0, volumePins });
    }),
  );
}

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
    await world.play({ do: "back up" });
    assert.equal(schemaVersion(world), 0);
    await restartAs(world, "current");
    assert.deepEqual([schemaVersion(world), pinsOf(world), world.containerIds], [SCHEMA_VERSION, pins, containers]);
    assert.deepEqual(world.cluster.view.all("cluster")[0]?.volumePins, []);
    await world.play({ do: "edit all and deploy", wait: 45 });
    assert.deepEqual(world.nodesOf("a", "b", "c"), nodes);
  });
}

const withDatabase = { ...stack, a: { mount: "volume", database: "own image" } } as const;

script(
  "with a manager of 0.6, a task is replaced on its own node, and only a new slot waits",
  withDatabase,
  async (world) => {
    const nodes = world.nodesOf("a", "b", "c");
    const host = world.homeOf("a");
    await downgrade(world);
    await world.play(
      { do: "edit all and deploy", wait: 30 },
      { fault: "power loss", host, seconds: 45, wait: 75 },
      { do: "drain", host, wait: 30 },
      { do: "activate", host },
      { do: "scale", service: "a", replicas: 2 },
    );
    assert.deepEqual([world.nodesOf("a", "b", "c"), world.cluster.view.all("pin")], [nodes, []]);
    assert.match(world.shown("a"), /waiting for all managers .* upgrade Skein on m2/);
    await restartAs(world, "current");
    assert.deepEqual(world.nodesOf("a", "b", "c"), nodes);
    assert.match(world.shown("a"), /has had only one replica/);
  },
);

script("a slot on a drained node is pinned where it last served", stack, async (world) => {
  const host = world.homeOf("a");
  await downgrade(world);
  await world.play({ do: "drain", host, wait: 30 });
  await restartAs(world, "current");
  assert.match(world.shown("a"), new RegExp(`^waiting for node ${host}`));
  await world.play({ do: "activate", host });
  assert.deepEqual(world.nodesOf("a", "b"), [host, host]);
});

script("a service at 0 replicas finds its files", { a: { mount: "volume" } }, async (world) => {
  const host = world.homeOf("a");
  await downgrade(world);
  await world.play({ do: "scale", service: "a", replicas: 0 });
  await restartAs(world, "current");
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
    await restartAs(world, "current");
    assert.match(world.shown("b"), /^waiting for service app_a/);
  },
);

script("the next leader completes a migration that was interrupted", stack, async (world) => {
  const [pins, containers] = [pinsOf(world), world.containerIds];
  const [record = assert.fail("nothing is pinned")] = world.cluster.view.all("pin");
  await downgrade(world);
  // What a first transaction has written may be out of date by the next one.
  const { store } = world.cluster.leader ?? assert.fail("there is no leader");
  const stale = { ...record, pins: record.pins.map((pin) => ({ ...pin, nodeId: "elsewhere" })) };
  await world.finish(
    store.update((tx) => [stale, { ...stale, id: "gone", source: "gone" }].map((left) => tx.create("pin", left))),
  );
  const off = world.cluster.changes.on(({ kind, object }) => {
    if (
      kind !== "node" ||
      object.id !== "m2" ||
      !object.description?.engine?.plugins.some(({ type }) => type === schemaPlugin.type)
    )
      return;
    off();
    world.cluster.time.after(0, () => world.cluster.elect());
  });
  await restartAs(world, "current", 30);
  assert.deepEqual([schemaVersion(world), pinsOf(world), world.containerIds], [SCHEMA_VERSION, pins, containers]);
});

script("a backup of 0.6 is migrated again after its restore", stack, async (world) => {
  const [pins, containers] = [pinsOf(world), world.containerIds];
  await downgrade(world);
  await world.play({ do: "back up" });
  await restartAs(world, "current");
  await world.play({ do: "restore", wait: 0 });
  assert.equal(schemaVersion(world), 0);
  await world.play({ do: "back up", wait: 45 });
  assert.deepEqual([schemaVersion(world), pinsOf(world), world.containerIds], [SCHEMA_VERSION, pins, containers]);
});

// Here this version leads throughout. `seeds/older-leader` plays the same with the code of 0.7.
for (const [name, upgrade] of Object.entries(upgrades))
  test(`the upgrade from 0.7 of ${name}`, () => playUpgrade(upgrade, () => {}));
