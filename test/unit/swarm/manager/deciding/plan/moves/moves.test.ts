/** Draining a node and rebalancing: tasks move by their service's update settings. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  Mount_Type,
  MountStatusSchema,
  NodeStatus_State,
  PortConfig_PublishMode,
  UpdateConfig_UpdateOrder,
} from "#proto/docker/swarmkit/types_pb.js";
import { rebalanceProgress, rebalanceView } from "../../../../../../../src/swarm/status/move-status.ts";
import { seedRange } from "../../../../../../support/long-form.ts";
import { random } from "../../../../../../support/random.ts";
import { containerOf } from "../../../../support/changes.ts";
import { container, nodes, startFirst, swarm } from "../../../../support/moves.ts";

const { DRAIN, ACTIVE } = NodeSpec_Availability;
const { START_FIRST, STOP_FIRST } = UpdateConfig_UpdateOrder;

for (const [order, parallelism, expected] of [
  [STOP_FIRST, 1n, { fewest: 3, most: 4 }],
  [STOP_FIRST, 2n, { fewest: 2, most: 4 }],
  [START_FIRST, 1n, { fewest: 4, most: 5 }],
  [START_FIRST, 0n, { fewest: 4, most: 8 }],
] as const) {
  test(`a drain follows ${UpdateConfig_UpdateOrder[order]} and parallelism ${parallelism}, across elections`, async (t) => {
    const world = await swarm(t);
    const web = await world.deploy("web", 4, { update: { order, parallelism } });
    await world.grow();
    const seen = world.watch(web);
    await world.setAvailability("n1", DRAIN);
    assert.equal(world.drainView().finished, false);
    for (let step = 0; step < 40; step++) {
      await world.run(70);
      world.elect();
    }
    assert.deepEqual(world.spread([web], nodes), [0, 2, 2]);
    assert.deepEqual(seen, expected);
    assert.equal(world.control.service(web.id)?.updateStatus, undefined);
    await world.run(5_000);
    const { moves, finished } = world.drainView();
    assert.deepEqual(
      [finished, moves.map(({ task, state }) => `${task} ${state}`)],
      [true, [1, 2, 3, 4].map((slot) => `web.${slot} moved`)],
    );
  });
}

test("the drain of a node that is down fails, and says which tasks run elsewhere", async (t) => {
  const world = await swarm(t);
  await world.deploy("web", 1);
  await world.grow();
  world.frozen.add("n1");
  await world.setNode("n1", { state: NodeStatus_State.DOWN });
  await world.setAvailability("n1", DRAIN);
  await world.run(60_000);
  const { outcome, moves } = world.drainView();
  assert.deepEqual([outcome, moves.map(({ replacement }) => replacement?.state)], ["failed", ["moved"]]);
});

test("a drain waits the update delay between moves", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 2, { update: { parallelism: 1n, delay: { seconds: 30n } } });
  await world.grow();
  await world.run(60_000);
  await world.setAvailability("n1", DRAIN);
  await world.run(25_000);
  assert.equal(world.spread([web], nodes)[0], 1);
  await world.run(10_000);
  assert.deepEqual(world.spread([web], nodes), [0, 1, 1]);
});

test("a replacement that fails leaves the old task serving until the deadline, and causes no rollback", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1, startFirst);
  await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
  await world.run(10_000);
  await world.grow();
  world.fate = () => "fail";
  await world.setAvailability("n1", DRAIN, { "skein.drain.deadline": "2m" });
  await world.run(60_000);
  world.elect();
  await world.run(59_000);
  assert.deepEqual(world.spread([web], nodes), [1, 0, 0]);
  assert.equal(world.drainView().moves[0]?.state, "starting");
  await world.run(2_000);
  assert.deepEqual(world.spread([web], nodes), [0, 0, 0]);
  assert.equal(world.wanted(web.id).length, 1);
  const spec = world.control.service(web.id)?.spec;
  assert.equal(spec && containerOf(spec).image, "v2");
});

test("a replacement that must not be restarted is not created again and again", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1, {
    ...startFirst,
    ...container({}, { restart: { condition: 2, maxAttempts: 1n } }),
  });
  await world.grow();
  world.fate = () => "fail";
  await world.setAvailability("n1", DRAIN);
  await world.run(60_000);
  assert.equal(world.store.view.tasksOfService(web.id).length, 3);
  assert.deepEqual(world.spread([web], nodes), [1, 0, 0]);
});

test("activating the node cancels the drain, and keeps the tasks that have not moved", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 3, startFirst);
  const before = world.running(web.id).map(({ id }) => id);
  await world.grow();
  world.startMs = 5_000;
  await world.setAvailability("n1", DRAIN);
  await world.run(1_000);
  assert.equal(world.wanted(web.id).length, 4);
  await world.setAvailability("n1", ACTIVE);
  await world.run(700_000);
  assert.deepEqual(
    world.wanted(web.id).map(({ id }) => id),
    before,
  );
  assert.equal(world.control.service(web.id)?.updateStatus, undefined);
});

test("nothing waits for a drain: a lost node, the deadline 0, a task that no other node can take", async (t) => {
  for (const reason of ["lost", "deadline", "constraint", "pinned"]) {
    const world = await swarm(t);
    const change =
      reason === "pinned"
        ? container({ mounts: [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }] })
        : container({}, { placement: { constraints: reason === "constraint" ? ["node.hostname==n1"] : [] } });
    const web = await world.deploy("web", 3, { ...startFirst, ...change }, { "skein.placement.stay": "true" });
    await world.grow();
    world.startMs = 60_000;
    await world.setAvailability("n1", DRAIN, reason === "deadline" ? { "skein.drain.deadline": "0" } : {});
    if (reason === "lost") await world.setNode("n1", { state: NodeStatus_State.DOWN });
    await world.run(2_000);
    assert.deepEqual(
      world.wanted(web.id).filter(({ nodeId }) => nodeId === "n1"),
      [],
      reason,
    );
    assert.equal(world.wanted(web.id).length, 3, reason);
    if (reason === "pinned")
      assert.match(JSON.stringify(world.drainView()), /"pending","detail":"waiting for node n1.*"finished":true/);
  }
});

test("global services stop after the node's last replica", async (t) => {
  const world = await swarm(t);
  const agent = await world.deploy("agent", 0, { mode: { case: "global", value: {} } });
  await world.deploy("web", 2, startFirst);
  await world.grow();
  await world.run(1_000);
  world.startMs = 5_000;
  await world.setAvailability("n1", DRAIN);
  await world.run(9_000);
  assert.deepEqual(world.spread([agent], nodes), [1, 1, 1]);
  await world.run(3_000);
  assert.deepEqual(world.spread([agent], nodes), [0, 1, 1]);
  await world.run(5_000);
  assert.deepEqual(
    world.drainView().moves.map(({ state }) => state),
    ["stopped", "moved", "moved"],
  );
});

test("a drain and an update together stay within the parallelism, whenever the update comes", async (t) => {
  for (const order of [STOP_FIRST, START_FIRST]) {
    for (let afterMs = 0; afterMs < 700; afterMs += 90) {
      const world = await swarm(t);
      const web = await world.deploy("web", 4, { update: { order, parallelism: 1n } });
      await world.grow();
      const seen = world.watch(web);
      await world.setAvailability("n1", DRAIN);
      await world.run(afterMs);
      await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
      await world.run(20_000);
      assert.deepEqual(seen, order === STOP_FIRST ? { fewest: 3, most: 4 } : { fewest: 4, most: 5 }, `${afterMs} ms`);
      assert.equal(world.spread([web], nodes)[0], 0);
      assert.equal(world.control.service(web.id)?.updateStatus?.message, "update completed");
    }
  }
});

test("a misspelt or invalid drain deadline is refused", async (t) => {
  const world = await swarm(t);
  await assert.rejects(world.setAvailability("n1", DRAIN, { "skein.drain.deadline": "soon" }), /must be a duration/);
  await assert.rejects(
    world.setAvailability("n1", DRAIN, { "skein.drain.timeout": "1m" }),
    /did you mean skein.drain.deadline/,
  );
  await assert.rejects(world.deploy("web", 1, {}, { "skein.drain.deadline": "1m" }), /is a node label/);
});

test("a rebalance evens out each service and the totals, by the update order, across an election", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 6, startFirst);
  const singles = [
    await world.deploy("a", 1),
    await world.deploy("b", 1, startFirst),
    await world.deploy("c", 1, startFirst),
  ];
  await world.grow();
  const plan = rebalanceView(world.control);
  assert.equal(plan.moves.length, 6);
  assert.deepEqual(
    plan.moves.filter(({ interrupts }) => interrupts),
    [],
    "a, which would be down meanwhile, stays",
  );
  await world.run(1_000);
  assert.deepEqual(world.spread([web], nodes), [6, 0, 0], "a dry run changes nothing");
  const seen = world.watch(web);
  await world.control.rebalance();
  await world.run(150);
  assert.equal(rebalanceProgress(world.control, world.clock.now()).finished, false);
  world.elect();
  await world.run(30_000);
  assert.deepEqual(
    [world.spread([web], nodes), world.spread(singles, nodes)],
    [
      [2, 2, 2],
      [1, 1, 1],
    ],
  );
  assert.deepEqual(seen, { fewest: 6, most: 7 });
  assert.deepEqual(rebalanceProgress(world.control, world.clock.now()), {
    moves: plan.moves.map(({ task, from, to }) => ({ task, from, to, state: "moved", detail: "" })),
    finished: true,
    outcome: "succeeded",
  });
  assert.deepEqual(rebalanceView(world.control).moves, []);
});

test("a rebalance never moves local data or host ports, and respects constraints", async (t) => {
  const world = await swarm(t);
  const volume = { type: Mount_Type.VOLUME, source: "data", target: "/data" };
  await world.deploy("db", 3, container({ mounts: [{ ...volume, readonly: true }] }));
  await world.deploy("anonymous", 3, container({ mounts: [{ ...volume, source: "" }] }));
  await world.deploy("bind", 3, container({ mounts: [{ ...volume, type: Mount_Type.BIND, source: "/srv" }] }));
  await world.deploy("host", 3, {
    endpoint: { ports: [{ targetPort: 80, publishMode: PortConfig_PublishMode.HOST }] },
  });
  const nfs = { ...volume, volumeOptions: { driverConfig: { name: "local", options: { type: "nfs" } } } };
  await world.deploy("nfs", 1, container({ mounts: [nfs] }, { placement: { constraints: ["node.hostname!=n2"] } }));
  await world.grow();
  const { moves, kept } = rebalanceView(world.control);
  assert.deepEqual(moves, [{ task: "nfs.1", from: "n1", to: "n3", interrupts: true }]);
  assert.deepEqual(
    kept.map(({ reason }) => reason),
    [
      "it uses volume data",
      "it uses an anonymous volume",
      "it uses bind mount /srv",
      "it publishes a port in host mode",
    ],
  );
});

test("a rebalance leaves a service whose image declares a volume, or whose node does not say", async (t) => {
  const world = await swarm(t);
  const reports = { declared: create(MountStatusSchema, { imageVolumes: ["/data"] }), unreported: undefined };
  for (const [name, mounts] of Object.entries(reports)) {
    const { id } = await world.deploy(name, 3);
    await world.store.batch(world.running(id).slice(-1), (tx, task) => {
      tx.update("task", { ...task, status: task.status && { ...task.status, mounts } });
    });
  }
  await world.deploy("plain", 3);
  await world.grow();
  const { moves, kept } = rebalanceView(world.control);
  assert.deepEqual([...new Set(moves.map(({ task }) => task.split(".")[0]))], ["plain"]);
  assert.deepEqual(
    kept.map(({ reason }) => reason),
    ["it uses the image's volume /data", "it has a task on a node that does not report the image's volumes"],
  );
});

test("a rebalance follows spread preferences", async (t) => {
  const world = await swarm(t);
  const preferences = [{ preference: { case: "spread", value: { spreadDescriptor: "node.labels.zone" } } }];
  const web = await world.deploy("web", 8, container({}, { placement: { preferences } }));
  for (const id of ["n2", "n3"]) await world.addNode(id, { labels: { zone: "b" } });
  await world.control.rebalance();
  await world.run(30_000);
  assert.deepEqual(world.spread([web], nodes), [4, 2, 2]);
});

test("a rebalance whose replacement does not start is cancelled, and the old tasks keep running", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 3, startFirst);
  await world.grow();
  world.fate = () => "fail";
  await world.control.rebalance();
  await world.run(2_000);
  assert.deepEqual([world.spread([web], nodes), world.wanted(web.id).length], [[3, 0, 0], 3]);
  const { moves, finished } = rebalanceProgress(world.control, world.clock.now());
  assert.deepEqual([finished, moves.map(({ state }) => state)], [true, ["cancelled", "cancelled"]]);
});

/** By exhaustive search: the fewest moves after which each service and the totals differ by at most one between nodes. */
function fewestMoves(services: readonly number[][], totals: readonly number[]): number {
  const [counts, ...rest] = services;
  if (!counts) return Math.max(...totals) - Math.min(...totals) <= 1 ? 0 : Number.POSITIVE_INFINITY;
  const sum = (values: number[]) => values.reduce((a, b) => a + b);
  const floor = Math.floor(sum(counts) / counts.length);
  const even = Array.from({ length: 2 ** counts.length }, (_, bits) =>
    counts.map((_, at) => floor + ((bits >> at) & 1)),
  );
  const costs = even
    .filter((after) => sum(after) === sum(counts))
    .map(
      (after) =>
        sum(counts.map((count, at) => Math.max(0, count - (after[at] ?? 0)))) +
        fewestMoves(
          rest,
          totals.map((total, at) => total + (after[at] ?? 0)),
        ),
    );
  return Math.min(...costs);
}

test("for random swarms, a rebalance evens out the spread with the fewest moves", async (t) => {
  for (const seed of seedRange(25, 2000)) {
    const below = random(seed);
    const world = await swarm(t);
    const [ids, services] = [["n1"], [] as Awaited<ReturnType<typeof world.deploy>>[]];
    for (let step = 0; step < 5; step++) {
      services.push(await world.deploy(`s${step}`, 1 + below(7), startFirst));
      if (below(2) === 0 && ids.length < 5) await world.addNode(`n${ids.push(`n${ids.length + 1}`)}`);
    }
    const fewest = fewestMoves(
      services.map((one) => world.spread([one], ids)),
      ids.map(() => 0),
    );
    assert.equal(rebalanceView(world.control).moves.length, fewest, `seed ${seed}`);
    await world.control.rebalance();
    await world.run(60_000);
    for (const counts of [...services.map((one) => world.spread([one], ids)), world.spread(services, ids)]) {
      assert.ok(Math.max(...counts) - Math.min(...counts) <= 1, `seed ${seed}: ${counts}`);
    }
  }
});
