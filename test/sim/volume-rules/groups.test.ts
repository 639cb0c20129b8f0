/** Services that share a volume are one group. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Scenario } from "../scenario/types.ts";
import { runScript, type ScriptedWorld, script } from "./script.ts";

const site = {
  a: { mount: "shared volume", secondMount: "static files" },
  b: { mount: "shared volume" },
  c: { mount: "read-only static files", replicas: 2 },
} as const;

const joinedByReader = {
  a: { mount: "shared volume" },
  b: { mount: "static files" },
  c: { mount: "read-only volume", secondMount: "read-only static files", replicas: 2 },
} as const;

function commonNode(world: ScriptedWorld): string {
  const home = world.homeOf("a");
  assert.deepEqual(world.nodesOf("a", "b", "c"), Array(4).fill(home));
  return home;
}

/** The seeds create the services in both orders. */
const inAnyOrder = (name: string, stack: Scenario["stack"], play: (world: ScriptedWorld) => Promise<void>) =>
  test(name, async () => {
    for (const seed of [1, 2]) await runScript(stack, play, { seed });
  });

for (const [name, stack] of Object.entries({ "a writer": site, "a reader": joinedByReader })) {
  inAnyOrder(
    `services that ${name} of two volumes connects start on one node, and move with one command`,
    stack,
    async (world) => {
      const to = commonNode(world) === "w2" ? "w1" : "w2";
      await world.play({ do: "move", service: "b", to, wait: 30 });
      assert.equal(commonNode(world), to);
    },
  );
}

inAnyOrder(
  "one member's constraint decides for the group",
  { ...site, b: { ...site.b, constraint: "node.hostname!=m1" }, c: { ...site.c, constraint: "node.role==manager" } },
  async (world) => {
    assert.equal(commonNode(world), "m2");
  },
);

script("one command releases a group from a lost node", site, async (world) => {
  const home = commonNode(world);
  await world.play({ fault: "power loss", host: home, seconds: 120, wait: 45 });
  assert.equal(commonNode(world), home, "its tasks are kept for that node, and none starts elsewhere");
  await world.play({ do: "release", service: "b", wait: 30 });
  assert.notEqual(commonNode(world), home);
});

script(
  "a service that joins two groups on different nodes waits, and names the move",
  { a: joinedByReader.a, b: joinedByReader.b, c: { replicas: 0 } },
  async (world) => {
    assert.notEqual(world.homeOf("a"), world.homeOf("b"));
    await world.play({ do: "edit and deploy", service: "c", change: joinedByReader.c });
    assert.match(world.shown("c"), /skein service move app_[ab]\.1 /);
    await world.play({ do: "follow the advice", wait: 40 });
    commonNode(world);
  },
);

const member = { mount: "shared volume", twin: true } as const;

inAnyOrder(
  "the members of a cluster get their own volumes of one name",
  {
    a: { mount: "shared volume", constraint: "node.hostname==w1" },
    b: { ...member, constraint: "node.role==manager" },
  },
  async (world) => {
    const homes = world.nodesOf("a", "b");
    assert.match(homes.join(), /^w1,m\d$/);
    assert.match(`${world.shown("a")} ${world.shown("b")} ${world.warnings}`, /volume uploads/);
    await world.play({ do: "stack rm" }, { do: "deploy" });
    assert.deepEqual(world.nodesOf("a", "b"), homes);
  },
);

for (const [name, a] of Object.entries({
  "has files": joinedByReader.a,
  "is older and empty": { mount: "read-only volume", stay: true },
} as const)) {
  script(
    `a volume that never had files follows a group that ${name}`,
    { a, b: { replicas: 0 }, c: { replicas: 0 } },
    async (world) => {
      // The first deploy has created the services in any order.
      await world.play({ do: "remove", service: "b", wait: 1 });
      await world.play({
        do: "edit and deploy",
        service: "b",
        change: { mount: "read-only static files", stay: true, replicas: 1 },
      });
      const home = world.homeOf("a");
      assert.notEqual(world.homeOf("b"), home);
      await world.play({ do: "edit and deploy", service: "c", change: { ...site.a, replicas: 2 }, wait: 40 });
      assert.equal(commonNode(world), home);
    },
  );
}

script("replicas that are in no group spread", { a: { mount: "volume", replicas: 3 } }, async (world) => {
  assert.equal(new Set(world.nodesOf("a")).size, 3);
});

script(
  "replicas with separate volumes spread in a group too",
  { a: { mount: "shared volume", replicas: 3, replicaVolumes: "separate" }, b: { mount: "read-only volume" } },
  async (world) => {
    assert.equal(new Set(world.nodesOf("a")).size, 3);
    assert.ok(world.nodesOf("a").includes(world.homeOf("b")));
  },
);

script(
  "a reader on another node joins the data once its writer is pinned",
  { a: { mount: "shared volume", stay: false }, b: { mount: "read-only volume" } },
  async (world) => {
    assert.notEqual(world.homeOf("a"), world.homeOf("b"));
    await world.play({ do: "pin", service: "a" }, { do: "update --force", service: "b" });
    assert.equal(world.homeOf("b"), world.homeOf("a"));
  },
);

script(
  "separate replicas spread, although another service has all of its own on their first one's volume",
  {
    a: { replicas: 3, mount: "shared volume", serves: "clients" },
    b: { replicas: 0, mount: "shared volume", maxPerNode: 1 },
  },
  async (world) => {
    await world.play({ do: "scale", service: "b", replicas: 3 });
    const nodes = new Set(world.nodesOf("b"));
    assert.equal(nodes.size, 3);
    assert.ok(nodes.has(world.homeOf("a")));
  },
);

for (const mount of ["anonymous volume", "image's volume"] as const) {
  script(
    `an empty volume stays with a task that also has an ${mount}`,
    { a: joinedByReader.a, b: { mount, replicas: 0 }, c: { replicas: 0 } },
    async (world) => {
      const change = { mount, secondMount: "read-only static files", stay: true, replicas: 1 } as const;
      await world.play({ do: "edit and deploy", service: "b", change });
      assert.notEqual(world.homeOf("b"), world.homeOf("a"));
      const before = world.containerIds;
      await world.play({ do: "edit and deploy", service: "c", change: { ...site.a, replicas: 1 }, wait: 40 });
      assert.deepEqual(
        before.filter((id) => !world.containerIds.includes(id)),
        [],
      );
      assert.match(world.shown("c"), /skein service move /);
    },
  );
}

for (const mount of ["shared volume", "read-only volume"] as const) {
  inAnyOrder(
    `replicas with a host port spread, although they have a ${mount} of a group`,
    { a: { mount: "shared volume", replicas: 2 }, b: { mount, replicas: 3, port: "host" } },
    async (world) => {
      const nodes = new Set(world.nodesOf("b"));
      assert.equal(nodes.size, 3);
      assert.ok(nodes.has(world.homeOf("a")));
    },
  );
}

script(
  "a move refuses a database in a volume with options",
  { a: { mount: "external volume", secondMount: "static files", database: "usual image" } },
  async (world) => {
    const home = world.homeOf("a");
    await world.play({ do: "move", service: "a", to: home === "w2" ? "w1" : "w2", wait: 30 });
    assert.equal(world.homeOf("a"), home);
    assert.match(world.cluster.log.join("\n"), /app_a\.1 has a database in volume nas, which cannot be copied/);
  },
);

for (const [live, old] of [
  ["a", "c"],
  ["c", "a"],
] as const) {
  script(
    `a new reader joins service ${live}, and not the copy that the removed service ${old} has left`,
    {
      a: { mount: "shared volume", constraint: "node.role==manager" },
      b: { mount: "read-only volume", replicas: 0 },
      c: { mount: "shared volume", constraint: "node.hostname==w1" },
    },
    async (world) => {
      await world.play({ do: "remove", service: old }, { do: "scale", service: "b", replicas: 1 });
      assert.equal(world.homeOf("b"), world.homeOf(live));
    },
  );
}
