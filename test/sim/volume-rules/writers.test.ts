/** A database has one writer, and its one replica stays one. Everything else shares. */
import assert from "node:assert/strict";
import { publicStacks } from "../scenario/databases.ts";
import type { Step } from "../scenario/types.ts";
import { type Definition, serviceNames } from "../scenario/workload.ts";
import { script } from "./script.ts";

const database = { mount: "shared volume", database: "own image" } as const;
const rename = { do: "rename", service: "a", to: "b" } as const;

for (const changesImage of [false, true]) {
  const variant = changesImage ? " with another image" : "";

  script(
    `a database that is renamed${variant} waits until the old one is removed, which then waits in turn`,
    { a: database },
    async (world) => {
      const home = world.homeOf("a");
      await world.play(
        { ...rename, changesVariable: true, changesImage, wait: 180 },
        { fault: "power loss", host: home, seconds: 45, wait: 70 },
      );
      assert.match(world.shown("b"), /^waiting for service app_a/);
      assert.match(world.warnings, /service app_b is waiting for service app_a/);
      await world.play({ do: "deploy", prune: true });
      assert.deepEqual(world.nodesOf("b"), [home]);
      await world.play({ do: "deploy the first file" });
      assert.match(world.shown("a"), /^waiting for service app_b/);
    },
  );

  script(
    `a database that is pruned and renamed${variant} starts on its data, and so does the old file`,
    { a: database },
    async (world) => {
      const home = world.homeOf("a");
      await world.play({ ...rename, changesVariable: true, changesImage, prune: true });
      assert.deepEqual(world.nodesOf("a", "b"), [home]);
      await world.play({ do: "deploy the first file" });
      assert.match(world.shown("a"), /^waiting for service app_b/);
      await world.play({ do: "deploy the first file", prune: true });
      assert.deepEqual([world.nodesOf("a"), world.nodesOf("b")], [[home], []]);
    },
  );
}

const ends: Record<string, Step> = {
  "the old one is scaled to 0": { do: "scale", service: "a", replicas: 0 },
  "the new one declares several writers": { do: "edit and deploy", service: "b", change: { multipleWriters: true } },
  "the first command of its message is run": { do: "follow the advice", choice: 0 },
  "the second command of its message is run": { do: "follow the advice", choice: 1 },
};
for (const [name, step] of Object.entries(ends)) {
  script(`a renamed database starts once ${name}`, { a: database }, async (world) => {
    const home = world.homeOf("a");
    await world.play(rename);
    assert.deepEqual(world.nodesOf("b"), []);
    await world.play(step);
    assert.deepEqual(world.nodesOf("b"), [home]);
  });
}

script(
  "a writer that was replaced while it had no replicas waits when it is scaled up",
  { a: database },
  async (world) => {
    await world.play({ do: "scale", service: "a", replicas: 0 }, rename, { do: "scale", service: "a", replicas: 1 });
    assert.match(world.shown("a"), /^waiting for service app_b/);
  },
);

const removeVolumes = serviceNames.map((service): Step => ({ do: "volume rm", service, wait: 1 }));

for (const [shape, { a, b, c }] of Object.entries(publicStacks)) {
  for (const gap of [0, 5]) {
    script(
      `nothing waits in ${shape}, with services ${gap} s apart`,
      { a, b, c: { ...c, replicas: 0 } },
      async (world) => {
        const isWhole = (workers: number) =>
          assert.deepEqual(
            [world.nodesOf("a", "b", "c").length, world.shown("a") + world.shown("c")],
            [2 + workers, ""],
          );
        await world.play({ do: "stack rm" }, ...removeVolumes, { do: "deploy", gap });
        await world.play({ do: "edit and deploy", service: "c", change: { replicas: 1 }, wait: 30 });
        isWhole(1);
        await world.play({ do: "edit and deploy", service: "c", change: { replicas: 3 }, wait: 30 });
        isWhole(3);
        await world.play({ do: "stack rm" }, { do: "deploy", gap });
        isWhole(3);
      },
    );
  }
}

script(
  "the node holds a second server that was placed before the first was seen, and the managers take it back",
  { a: database, b: { ...database, download: 5 } },
  async (world) => {
    assert.match(world.cluster.log.join("\n"), /app_b.* waiting for service app_a, which runs PostgreSQL/);
    await world.play({ fault: "container crash", host: "a" });
    assert.deepEqual([world.nodesOf("a").length, world.nodesOf("b")], [1, []]);
    assert.match(world.shown("b"), /^waiting for service app_a/);
  },
);

script(
  "a slot that has run beside the database without a server never waits",
  { a: { ...database, replicas: 0 }, b: { mount: "shared volume" } },
  async (world) => {
    await world.play({ do: "scale", service: "a", replicas: 1 }, { do: "update --force", service: "b" });
    assert.equal(world.nodesOf("a", "b").length, 2);
    await world.play({ do: "stack rm" }, { do: "edit and deploy", service: "a", change: { replicas: 1 } });
    assert.equal(world.nodesOf("a", "b").length, 2);
  },
);

script(
  "an unpinned service does not wait",
  { a: database, b: { ...database, twin: true, stay: false } },
  async (world) => {
    await world.play({ do: "scale", service: "b", replicas: 3 });
    assert.equal(world.nodesOf("b").length, 3);
  },
);

for (const fromCompose of [false, true]) {
  script(
    `a second replica waits and names both ways out${fromCompose ? ", under skein deploy" : ""}`,
    { a: { ...database, fromCompose } },
    async (world) => {
      const before = world.containerIds;
      await world.play({ do: "scale", service: "a", replicas: 2 });
      assert.deepEqual(world.containerIds, before);
      for (const way of [/skein\.replica\.volumes=separate/, /skein\.placement\.writers=multiple/])
        assert.match(world.shown("a"), way);
      await world.play({ do: "stack rm" }, { do: "edit and deploy", service: "a", change: { replicas: 2 } });
      assert.equal(world.nodesOf("a").length, 1);
    },
  );
}

/** With the number of nodes that three replicas then use. */
const growths: [Definition, Definition, number][] = [
  [database, { replicaVolumes: "separate" }, 3],
  [database, { maxPerNode: 1 }, 3],
  [database, { multipleWriters: true }, 1],
  [{ ...database, mount: "volume per slot" }, {}, 3],
  [{ ...database, replicas: 2 }, {}, 3],
];
for (const [a, change, nodes] of growths) {
  script(`${JSON.stringify(a)} grows with ${JSON.stringify(change)}`, { a }, async (world) => {
    await world.play(
      { do: "scale", service: "a", replicas: 1 },
      { do: "edit and deploy", service: "a", change: { ...change, replicas: 3 }, wait: 30 },
    );
    assert.deepEqual([world.nodesOf("a").length, new Set(world.nodesOf("a")).size], [3, nodes]);
  });
}

script(
  "separate replicas never share a node",
  { a: { ...database, replicaVolumes: "separate", constraint: "node.role==manager" } },
  async (world) => {
    await world.play({ do: "scale", service: "a", replicas: 3 });
    assert.deepEqual(world.nodesOf("a"), ["m1", "m2"]);
  },
);
