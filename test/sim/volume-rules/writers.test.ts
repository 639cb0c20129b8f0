/** A program has one writer on a volume, and one replica stays one. */
import assert from "node:assert/strict";
import type { Step } from "../scenario/types.ts";
import type { Definition } from "../scenario/workload.ts";
import { later, script } from "./script.ts";

const database = { mount: "shared volume" } as const;
const role = (release: number): Definition => ({ ...database, twin: true, release });
const rename = { do: "rename", service: "a", to: "b" } as const;

for (const changesVariable of [false, true]) {
  const variant = changesVariable ? " with another variable" : "";

  script(
    `a database that is renamed${variant} waits until the old one is removed, which then waits in turn`,
    { a: database },
    async (world) => {
      const home = world.homeOf("a");
      await world.play(
        later,
        { ...rename, changesVariable, wait: 180 },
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
      await world.play(later, { ...rename, changesVariable, prune: true });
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

script(
  "roles that differ only in variables start together, also after the stack's removal",
  { a: database, b: role(1), c: role(2) },
  async (world) => {
    const all = Array(3).fill(world.homeOf("a"));
    assert.deepEqual(world.nodesOf("a", "b", "c"), all);
    assert.match(world.warnings, /app_[abc] .*app_[abc]/);
    await world.play(later, { do: "stack rm" }, { do: "deploy" }, { do: "edit all and deploy", wait: 30 });
    assert.deepEqual(world.nodesOf("a", "b", "c"), all);
  },
);

for (const fromCompose of [false, true]) {
  const outcome = fromCompose ? "starts under skein deploy" : "waits under the stock client";
  const a = { ...database, fromCompose };

  script(`a role that is added later ${outcome}`, { a, b: { ...role(1), fromCompose, replicas: 0 } }, async (world) => {
    await world.play(later, { do: "edit and deploy", service: "b", change: { replicas: 1 } });
    assert.equal(world.nodesOf("a", "b").length, fromCompose ? 2 : 1);
  });

  script(`an identical copy ${outcome}`, { a, b: { ...a, twin: true } }, async (world) => {
    assert.equal(world.nodesOf("a", "b").length, fromCompose ? 2 : 1);
  });
}

for (const [name, b] of Object.entries({
  "another program": database,
  "an unpinned service": { ...role(0), stay: false },
})) {
  script(`${name} does not wait`, { a: database, b: { ...b, replicas: 0 } }, async (world) => {
    await world.play(later, { do: "scale", service: "b", replicas: 1 });
    assert.equal(world.nodesOf("a", "b").length, 2);
  });
}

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
  [{ mount: "volume per slot" }, {}, 3],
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
