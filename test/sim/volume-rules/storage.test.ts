/** A single replica stays with its local directory, and a database with its anonymous volume. */
import assert from "node:assert/strict";
import { serverMountOf } from "../fakes/databases.ts";
import type { Definition } from "../scenario/workload.ts";
import { type ScriptedWorld, script } from "./script.ts";

const files = { mount: "local directory" } as const;
const server = { database: "own image" } as const;
const databases: Record<string, Definition> = {
  "a bind mount": { ...files, ...server },
  "a volume with o=bind": { ...files, ...server, asDevice: true },
  "its image's volume": { mount: "image's volume", ...server },
  "a volume without a name": { mount: "anonymous volume", ...server },
};

const servedFrom = ({ swarm }: ScriptedWorld) =>
  swarm.running.map((it) => `${serverMountOf(it)?.source} on ${it.host}`);

for (const [where, a] of Object.entries(databases)) {
  script(
    `a database in ${where} keeps its files through a crash, an update, a prune, a drain and a scaling`,
    { a: { ...a, startFirst: true } },
    async (world) => {
      const before = servedFrom(world);
      const host = world.homeOf("a");
      await world.play(
        { fault: "container crash", host },
        { do: "edit all and deploy" },
        { do: "drain", host },
        { do: "prune", host },
      );
      assert.match(world.shown("a"), new RegExp(`^waiting for node ${host}`));
      await world.play({ do: "activate", host }, { do: "scale", service: "a", replicas: 3 });
      assert.deepEqual(servedFrom(world), before);
      assert.match(world.shown("a"), /has had only one replica/);
      const { slots } = await world.finish(world.operator.call("GET", "/skein/v1/slots"));
      const [{ pin, database }] = slots[0].volumes;
      assert.deepEqual(
        [slots[0].pinnedBy, pin, database],
        [["default"], "pinned", { server: "PostgreSQL", knownFrom: "node" }],
      );
    },
  );

  script(
    `a database in ${where} fails over with the label that turns its pin off`,
    { a: { ...a, stay: false } },
    async (world) => {
      const host = world.homeOf("a");
      await world.play({ do: "drain", host });
      assert.notEqual(world.homeOf("a"), host);
    },
  );
}

for (const [why, a] of Object.entries({
  "holds no database": files,
  "is on a network file system": { mount: "directory", ...server },
} as const)) {
  script(`a volume with o=bind is not pinned if it ${why}`, { a: { ...a, asDevice: true } }, async (world) => {
    assert.deepEqual([world.nodesOf("a").length, world.cluster.pins], [1, []]);
  });
}

script(
  "a renamed database follows its bind mount, whatever its image, and waits for the old one",
  { a: { ...files, ...server } },
  async (world) => {
    const before = servedFrom(world);
    await world.play({ do: "rename", service: "a", to: "b", changesImage: true });
    assert.match(world.shown("b"), /^waiting for service app_a, which writes to the database in bind mount/);
    await world.play({ do: "deploy", prune: true }, { do: "deploy the first file" });
    assert.deepEqual([servedFrom(world), world.nodesOf("a")], [before, []]);
  },
);

script(
  "a move copies a database's anonymous volume, and removing the service resets it",
  { a: { mount: "image's volume", ...server } },
  async (world) => {
    const [before = ""] = servedFrom(world);
    const to = world.homeOf("a") === "w1" ? "w2" : "w1";
    await world.play({ do: "move", service: "a", to, wait: 30 });
    assert.deepEqual(servedFrom(world), [before.replace(/\w+$/, to)]);
    await world.play({ do: "stack rm" });
    assert.deepEqual(world.cluster.pins, []);
  },
);

script(
  "a directory without a database pins one replica only, and keeps the update order",
  { a: { ...files, startFirst: true } },
  async (world) => {
    const host = world.homeOf("a");
    let overlap = 0;
    world.swarm.onContainer("start", () => {
      overlap = world.swarm.running.length;
    });
    await world.play({ do: "edit all and deploy" });
    assert.deepEqual([overlap, world.nodesOf("a")], [2, [host]]);
    await world.play({ do: "stack rm" }, { do: "drain", host }, { do: "deploy" });
    assert.match(world.shown("a"), new RegExp(`^waiting for node ${host}, which has bind mount`));
    await world.play({ do: "scale", service: "a", replicas: 3 });
    assert.deepEqual([new Set(world.nodesOf("a")).size, world.cluster.pins], [3, []]);
    await world.play({ do: "scale", service: "a", replicas: 1 });
    assert.deepEqual(
      world.cluster.pins.map(({ nodeId }) => nodeId),
      world.nodesOf("a"),
    );
  },
);

for (const more of [{}, { secondMount: "static files" }] as const) {
  script(
    `a move leaves such a directory with a warning, given ${JSON.stringify(more)}`,
    { a: { ...files, ...more } },
    async (world) => {
      const to = world.homeOf("a") === "w1" ? "w2" : "w1";
      const plan = await world.finish(
        world.operator.call("GET", `/skein/v1/services/app_a/move/plan?slot=1&node=${to}`),
      );
      assert.match(plan.warnings.join(), /writes to bind mount \S+, which is not copied/);
      await world.play({ do: "move", service: "a", to, wait: 30 }, { do: "update --force", service: "a" });
      assert.deepEqual(
        [world.nodesOf("a"), [...new Set(world.cluster.pins.map(({ nodeId }) => nodeId))]],
        [[to], [to]],
      );
    },
  );
}

script(
  "an old copy is restored although the service also has such a directory",
  { a: { ...files, secondMount: "static files" } },
  async (world) => {
    const from = world.homeOf("a");
    await world.play({ do: "move", service: "a", to: from === "w1" ? "w2" : "w1", wait: 30 });
    const id = world.cluster.host(from).disk.old[0]?.id;
    await world.finish(world.operator.call("POST", `/skein/v1/old-copies/${id}/restore?node=${from}`));
    await world.cluster.time.advanceAsync(60_000);
    assert.deepEqual(
      [world.nodesOf("a"), [...new Set(world.cluster.pins.map(({ nodeId }) => nodeId))]],
      [[from], [from]],
    );
  },
);

script(
  "an update that adds a volume on another node does not take a service from its directory",
  { a: { ...files, constraint: "node.role==manager" }, b: { mount: "static files", constraint: "node.hostname==w1" } },
  async (world) => {
    const host = world.homeOf("a");
    const change = { secondMount: "static files", constraint: undefined } as const;
    await world.play({ do: "edit and deploy", service: "a", change });
    assert.deepEqual(world.nodesOf("a"), [host]);
    assert.match(world.shown("a"), new RegExp(`no node has them all.*skein service move app_b.1 ${host}`));
    await world.play({ do: "deploy the first file" });
    assert.deepEqual([world.nodesOf("a"), world.shown("a")], [[host], ""]);
  },
);

script("a move refuses a database in a bind mount", { a: { ...files, ...server } }, async (world) => {
  await assert.rejects(
    world.finish(world.operator.call("POST", "/skein/v1/services/app_a/move?slot=1")),
    /only volumes can be moved/,
  );
});

script(
  "a directory on another file system, and a global service, are not pinned",
  { a: { mount: "directory", ...server }, b: { ...files, mode: "global" } },
  async (world) => {
    assert.deepEqual(world.cluster.pins, []);
  },
);

for (const [mount, later] of [
  ["shared directory", "a"],
  ["shared volume", "a"],
  ["shared volume", "c"],
] as const) {
  const project = { mount, database: "usual image" } as const;
  script(
    `a renamed database waits for the one that runs, although another node has an old copy of its ${mount}, pinned ${later === "a" ? "first" : "last"}`,
    {
      a: { ...project, constraint: "node.role==manager", replicas: later === "a" ? 0 : 1 },
      c: { ...project, constraint: "node.hostname==w1", replicas: later === "c" ? 0 : 1 },
    },
    async (world) => {
      await world.play(
        { do: "edit and deploy", service: later, change: { replicas: 1 } },
        { do: "edit and deploy", service: "c", change: { replicas: 0 } },
        { do: "edit and deploy", service: "a", change: { constraint: undefined } },
      );
      const home = world.homeOf("a");
      await world.play({ do: "rename", service: "a", to: "b", wait: 60 });
      assert.match(world.shown("b"), /^waiting for service app_a/);
      await world.play({ do: "deploy", prune: true, wait: 40 });
      assert.equal(world.homeOf("b"), home);
    },
  );
}
