/** A service stays with its volumes unless the user says otherwise, and deleting a volume resets it. */
import assert from "node:assert/strict";
import { isUp } from "../invariants/observer.ts";
import type { Step } from "../scenario/types.ts";
import type { Definition } from "../scenario/workload.ts";
import { type ScriptedWorld, script } from "./script.ts";

const later = { do: "back up", wait: 125 } as const;

const database = { mount: "volume" } as const;
const redeploy: Step[] = [{ do: "stack rm", wait: 4 }, { do: "deploy" }];

/** Whether the service runs elsewhere while its node is drained. */
async function leavesItsNode(world: ScriptedWorld): Promise<boolean> {
  const host = world.homeOf("a");
  await world.play({ do: "drain", host, wait: 30 });
  const hasLeft = world.nodesOf("a").length > 0;
  await world.play({ do: "activate", host });
  return hasLeft;
}

script(
  "a database without a label waits for its node, and keeps it through failing releases",
  { a: database },
  async (world) => {
    const home = world.homeOf("a");
    await world.play({ fault: "power loss", host: home, seconds: 60, wait: 50 });
    assert.match(world.shown("a"), new RegExp(`^waiting for node ${home}, which has volume a_data`));
    await world.play(
      { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 120 },
      { do: "edit and deploy", service: "a", change: { program: "server" } },
      ...redeploy,
    );
    assert.deepEqual([...new Set(world.swarm.containers.values().map(({ host }) => host))], [home]);
    assert.equal(
      world.cluster.view.byName("service", "app_a")?.spec?.annotations?.labels["skein.placement.stay"],
      undefined,
    );
  },
);

for (const fault of ["daemon restart", "partition"] as const) {
  script(`a database that serves through a long ${fault} is not restarted`, { a: database }, async (world) => {
    const [host, containers] = [world.homeOf("a"), world.containerIds];
    await world.play({ fault, host, seconds: 90, wait: 80 });
    assert.match(world.shown("a"), new RegExp(`^waiting for node ${host}`));
    await world.cluster.time.advanceAsync(60_000);
    assert.deepEqual([world.containerIds, world.tasksOf("a").length], [containers, 1]);
  });
}

script(
  "a database that did not survive an outage is replaced by the task that has waited",
  { a: database },
  async (world) => {
    await world.play({ fault: "power loss", host: world.homeOf("a"), seconds: 90, wait: 80 });
    const waiting = world.tasksOf("a").flatMap((task) => (task.nodeId === "" ? task.id : []));
    await world.cluster.time.advanceAsync(60_000);
    assert.deepEqual(
      world.tasksOf("a").flatMap((task) => (isUp(task) ? task.id : [])),
      waiting,
    );
    assert.equal(waiting.length, 1);
  },
);

const coverage: [Definition, boolean][] = [
  [{ mount: "volume per slot" }, true],
  [{ mount: "volume", stay: false }, false],
  [{ mount: "read-only volume" }, false],
  [{ mount: "anonymous volume" }, false],
  [{ mount: "nfs" }, false],
  [{ mount: "external volume" }, false],
  [{ mount: "plugin" }, false],
  [{ mount: "plugin", stay: true }, true],
  [{ mount: "directory" }, false],
  [{ mount: "directory", stay: true }, true],
];
for (const [a, isPinned] of coverage) {
  script(`${JSON.stringify(a)} is ${isPinned ? "" : "not "}pinned`, { a }, async (world) => {
    assert.equal(await leavesItsNode(world), !isPinned);
  });
}

script(
  "an external volume with options has replicas on several nodes",
  { a: { mount: "external volume" } },
  async (world) => {
    await world.play({ do: "scale", service: "a", replicas: 3 });
    assert.equal(new Set(world.nodesOf("a")).size, 3);
  },
);

for (const [command, stay] of [
  ["unpin", null],
  ["unpin", true],
  ["pin", false],
] as const) {
  script(
    `${command} overrides the label ${stay}, and outlasts the stack`,
    { a: { ...database, stay } },
    async (world) => {
      const before = world.containerIds;
      await world.play({ do: command, service: "a" });
      assert.deepEqual(world.containerIds, before);
      await world.play(...redeploy);
      assert.equal(await leavesItsNode(world), command === "unpin");
    },
  );
}

script(
  "the response says that a pin overrides start-first",
  { a: { ...database, startFirst: true } },
  async (world) => {
    await world.play({ do: "update --force", service: "a" });
    assert.match(world.warnings, /stop-first/);
  },
);

script(
  "the only slot keeps its data if its number was not 1",
  { a: { ...database, stay: false, replicas: 2 } },
  async (world) => {
    const [first, second] = [1n, 2n].map(
      (number) => world.tasksOf("a").find(({ slot }) => slot === number)?.nodeId ?? "",
    );
    for (const host of world.cluster.hosts) await world.play({ do: "pause", host: host.name, wait: 0 });
    await world.play({ do: "drain", host: first ?? "", deadline: 0 }, { do: "scale", service: "a", replicas: 1 });
    assert.deepEqual(
      world.tasksOf("a").flatMap((task) => (isUp(task) ? task.slot : [])),
      [2n],
    );
    for (const host of world.cluster.hosts) await world.play({ do: "activate", host: host.name, wait: 0 });
    await world.play({ do: "edit and deploy", service: "a", change: { stay: null, replicas: 1 } }, ...redeploy);
    assert.deepEqual(world.nodesOf("a"), [second]);
  },
);

for (const step of [
  { do: "volume rm", service: "a" },
  { do: "prune", host: "w1" },
] as const) {
  script(`after ${step.do}, a removed stack starts empty wherever it fits`, { a: database }, async (world) => {
    assert.equal(world.homeOf("a"), "w1");
    await world.play(
      { do: "stack rm", wait: 4 },
      { ...step, wait: 0 },
      { do: "drain", host: "w1", wait: 0 },
      { do: "deploy" },
    );
    assert.deepEqual([world.nodesOf("a").length, world.shown("a")], [1, ""]);
  });

  script(
    `after ${step.do}, a removed stack starts empty on the same node`,
    { a: { ...database, constraint: "node.hostname==w1" } },
    async (world) => {
      await world.play({ do: "stack rm", wait: 4 }, { ...step, wait: 0 }, { do: "deploy" });
      assert.deepEqual([world.nodesOf("a"), world.shown("a")], [["w1"], ""]);
    },
  );
}

script("a volume that is deleted while its service mounts it makes the task wait", { a: database }, async (world) => {
  await world.play({ do: "scale", service: "a", replicas: 0 }, { do: "volume rm", service: "a" }, { do: "deploy" });
  assert.match(world.shown("a"), /^waiting for its files/);
});

script("a removed service's pins end with their node", { a: database }, async (world) => {
  const { machine, name } = world.cluster.host(world.homeOf("a"));
  await world.play({ do: "stack rm" });
  machine.volumes.clear();
  await world.play({ do: "rejoin", host: name }, { do: "deploy" });
  assert.deepEqual([world.nodesOf("a").length, world.shown("a")], [1, ""]);
});

script(
  "a service that waits for a removed node does so again after its own removal",
  { a: database },
  async (world) => {
    const { machine, name } = world.cluster.host(world.homeOf("a"));
    await world.play({ do: "scale", service: "a", replicas: 0 });
    machine.volumes.clear();
    await world.play({ do: "rejoin", host: name }, { do: "deploy" });
    assert.match(world.shown("a"), /^waiting for removed node/);
    await world.play({ do: "stack rm" }, { do: "deploy" });
    assert.match(world.shown("a"), /^waiting for removed node/);
    await world.play({ do: "release", service: "a" });
    assert.equal(world.nodesOf("a").length, 1);
  },
);

script(
  "without a pin, a replacement prefers its predecessor's node and reports leaving it",
  { a: { ...database, stay: false }, b: { replicas: 3 } },
  async (world) => {
    const home = world.homeOf("a");
    await world.play({ do: "edit all and deploy", wait: 30 }, { do: "update --force", service: "a" });
    assert.deepEqual([world.nodesOf("a"), world.shown("a")], [[home], ""]);
    await world.play({ do: "drain", host: home });
    assert.match(world.shown("a"), new RegExp(`^data left on ${home} in volume a_data`));
    const next = world.homeOf("a");
    await world.play({ do: "activate", host: home }, { do: "update --force", service: "a" });
    assert.deepEqual([world.nodesOf("a"), world.shown("a")], [[next], ""]);
  },
);

/** Each replica reserves half of a node, so some of `b` are pending. */
const crowded = { a: { ...database, reserve: "memory" }, b: { replicas: 9, reserve: "memory" } } as const;
const losses: Record<string, (home: string) => Step[]> = {
  "a reboot": (host) => [{ fault: "power loss", host, seconds: 1, wait: 30 }],
  "a drain": (host) => [
    { do: "drain", host, wait: 30 },
    { do: "activate", host, wait: 30 },
  ],
  "a stop for a backup": () => [{ do: "run a job", service: "a", access: "stopped", wait: 60 }],
  "a failing release": () => [
    { do: "edit and deploy", service: "a", change: { program: "crashes while starting" }, wait: 60 },
    { do: "edit and deploy", service: "a", change: { program: "server" }, wait: 60 },
  ],
  "stack rm and a new deploy": () => [...redeploy, later, ...redeploy, later, ...redeploy, later],
};
for (const [loss, steps] of Object.entries(losses)) {
  script(
    `a pending replica does not take a database's room after ${loss}`,
    { a: crowded.a, b: { reserve: "memory" } },
    async (world) => {
      const home = world.homeOf("a");
      await world.play({ do: "edit and deploy", service: "b", change: crowded.b, wait: 30 });
      assert.match(world.shown("b"), /insufficient resources/);
      await world.play(...steps(home));
      assert.deepEqual(world.nodesOf("a"), [home]);
      await world.play({ do: "scale", service: "a", replicas: 0, wait: 30 });
      assert.equal(world.nodesOf("b").filter((node) => node === home).length, 2);
    },
  );
}

script("no task goes to the node from which its volume has moved away", { a: database }, async (world) => {
  const former = world.homeOf("a");
  const home = former === "w1" ? "w2" : "w1";
  await world.play({ do: "move", service: "a", to: home, wait: 60 }, { do: "unpin", service: "a" });
  for (const host of ["m1", "m2", "w1", "w2"]) if (host !== former) await world.play({ do: "drain", host, wait: 20 });
  assert.match(world.shown("a"), new RegExp(`^waiting for another node: volume a_data has moved away from ${former}`));
  await world.play({ do: "activate", host: home, wait: 20 });
  assert.deepEqual(world.nodesOf("a"), [home]);
});

script(
  "a version that is kept for skein.after stays with its data, although the waiting release mounts no volume",
  { a: { program: "never healthy", healthCheck: true }, b: database },
  async (world) => {
    const home = world.homeOf("b");
    await world.play(
      { do: "edit and deploy", service: "b", change: { mount: "socket", after: true } },
      { fault: "power loss", host: home, seconds: 60, wait: 50 },
    );
    assert.match(world.shown("b"), new RegExp(`waiting for node ${home}, which has volume b_data`));
    await world.play(later);
    assert.deepEqual(world.nodesOf("b"), [home]);
  },
);
