/** Drains and rebalances protect data, wait only where that helps, and report what really happened. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, NodeStatus_State, PortConfig_PublishMode, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { isOnNode, stateOf } from "../../../../../../../src/swarm/manager/common/tasks.ts";
import { rebalanceProgress } from "../../../../../../../src/swarm/status/move-status.ts";
import { taskError } from "../../../../../../../src/swarm/status/service-status.ts";
import { containerOf } from "../../../../support/changes.ts";
import { container, nodes, startFirst, swarm } from "../../../../support/moves.ts";
import type { World } from "../../../../support/world.ts";

const { DRAIN, ACTIVE } = NodeSpec_Availability;
const volume = { type: Mount_Type.VOLUME, source: "data", target: "/data" };
const nfs = { ...volume, volumeOptions: { driverConfig: { name: "local", options: { type: "nfs" } } } };
const slowStop = { stopGracePeriod: { seconds: 3_600n } };
const onlyOnN1 = container({}, { placement: { constraints: ["node.hostname==n1"] } });
const job = { mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } } };
const onN1 = (world: World) => world.store.view.tasksOfNode("n1").filter(isOnNode);
const idsOf = (world: World, { id }: Service) => world.wanted(id).map((task) => task.id);
const progress = (world: World) => rebalanceProgress(world.control, world.clock.now());

for (const how of [
  "a drain",
  "a drain's deadline",
  "a drain with an update",
  "a drain with a later update",
  "a job's drain",
  "a rebalance",
]) {
  test(`${how} gives a start-first service's data one writer`, async (t) => {
    const world = await swarm(t);
    const mode = how === "a job's drain" ? job : startFirst;
    const db = await world.deploy("db", 1, { ...mode, ...container({ mounts: [nfs], ...slowStop }) });
    await world.deploy("other", 1, onlyOnN1);
    await world.grow();
    world.stopMs = 90_000;
    let most = 0;
    world.store.onCommit(() => {
      const writers = world.store.view.tasksOfService(db.id).filter((task) => stateOf(task) === TaskState.RUNNING);
      most = Math.max(most, writers.length);
    });
    if (how === "a rebalance") await world.control.rebalance();
    else await world.setAvailability("n1", DRAIN, how.includes("deadline") ? { "skein.drain.deadline": "0" } : {});
    if (how.includes("later")) await world.run(1_000);
    if (how.includes("update")) await world.update(db, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
    await world.run(80_000);
    assert.match(world.store.view.tasksOfService(db.id).map(taskError).join(), /waiting for .* to stop/);
    await world.run(20_000);
    const { moves } = how === "a rebalance" ? progress(world) : world.drainView();
    assert.deepEqual([most, moves[0]?.task.split(".")[0], moves[0]?.state], [1, "db", "moved"]);
  });
}

test("a drain reports each kind of data that it leaves behind", async (t) => {
  const world = await swarm(t);
  const mounts = [volume, { ...volume, source: "" }, { ...volume, type: Mount_Type.BIND, source: "/srv" }, nfs];
  for (const [at, mount] of mounts.entries()) await world.deploy(`s${at}`, 1, container({ mounts: [mount] }));
  await world.grow();
  await world.setAvailability("n1", DRAIN);
  await world.run(10_000);
  const details = world.drainView().moves.map(({ detail }) => detail);
  assert.match(details.join("\n"), /^.*volume data.*\n.*anonymous volume.*\n.*bind mount \/srv.*\n$/);
});

test("a task without state delays its replacement for a minute at most", async (t) => {
  const world = await swarm(t);
  const worker = await world.deploy("worker", 1, container(slowStop));
  await world.grow();
  world.stopMs = 3_000_000;
  await world.setAvailability("n1", DRAIN);
  await world.run(55_000);
  assert.equal(world.running(worker.id).length, 0);
  world.elect();
  await world.run(7_000);
  assert.deepEqual([world.running(worker.id).length, world.drainView().outcome], [1, "waiting"]);
});

for (const [limit, change] of Object.entries({
  "replicas per node": container({}, { placement: { maxReplicas: 1n } }),
  "a host port": {
    endpoint: { ports: [{ targetPort: 80, publishedPort: 80, publishMode: PortConfig_PublishMode.HOST }] },
  },
  memory: container({}, { resources: { reservations: { memoryBytes: 3n << 30n } } }),
})) {
  test(`a drain does not wait for replacements that the scheduler refuses: ${limit}`, async (t) => {
    for (const [order, isUpdated] of [
      [{}, false],
      [startFirst, false],
      [startFirst, true],
    ] as const) {
      const world = await swarm(t);
      await world.grow();
      const web = await world.deploy("web", limit === "memory" ? 6 : 3, { ...order, ...change });
      await world.deploy("agent", 0, { mode: { case: "global", value: {} } });
      if (isUpdated) await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
      await world.run(1_000);
      await world.setAvailability("n1", DRAIN);
      await world.run(3_000);
      assert.deepEqual([onN1(world), world.drainView().outcome], [[], "succeeded"]);
    }
  });
}

test("nodes that are reconnecting to a new leader are not taken for a lack of room", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 2, startFirst);
  await world.addNode("n2");
  await world.run(1_000);
  await world.setNode("n2", { state: NodeStatus_State.UNKNOWN });
  const seen = world.watch(web);
  await world.setAvailability("n1", DRAIN);
  await world.run(3_000);
  await world.setNode("n2", { state: NodeStatus_State.READY });
  await world.run(5_000);
  assert.deepEqual([seen.fewest, world.spread([web], nodes)], [2, [0, 2, 0]]);
});

test("a task that cannot move runs until the others have started elsewhere, and every wait has a reason", async (t) => {
  for (const order of [{}, startFirst]) {
    const world = await swarm(t);
    const db = await world.deploy("db", 1, onlyOnN1);
    const api = await world.deploy("api", 2, order);
    await world.grow();
    world.startMs = 10_000;
    await world.setAvailability("n1", DRAIN);
    await world.run(5_000);
    for (const task of onN1(world)) assert.match(taskError(task), /^waiting for/);
    await world.run(13_000);
    assert.equal(world.running(db.id).length, 1);
    await world.run(6_000);
    assert.deepEqual([onN1(world), world.running(api.id).map(taskError)], [[], ["", ""]]);
  }
});

test("cancelling a drain leaves a task that cannot move untouched", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy("db", 1, onlyOnN1);
  await world.deploy("api", 1, startFirst);
  const before = idsOf(world, db);
  await world.grow();
  world.startMs = 10_000;
  await world.setAvailability("n1", DRAIN);
  await world.run(5_000);
  await world.setAvailability("n1", ACTIVE);
  await world.run(30_000);
  assert.deepEqual(
    world.store.view.tasksOfService(db.id).map((task) => task.id + taskError(task)),
    before,
  );
});

test("a drain stops waiting for failing replacements once it keeps another service down", async (t) => {
  const world = await swarm(t);
  await world.deploy("db", 1);
  await world.deploy("api", 2, startFirst);
  await world.grow();
  world.fate = () => "fail";
  await world.setAvailability("n1", DRAIN);
  await world.run(45_000);
  assert.deepEqual(onN1(world), []);
});

test("a drain waits neither for an update's monitor period nor for its delay before the first move", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1, { update: { monitor: { seconds: 300n }, delay: { seconds: 300n } } });
  await world.update(web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
  await world.run(2_000);
  await world.grow();
  await world.setAvailability("n1", DRAIN);
  await world.run(2_000);
  assert.deepEqual([onN1(world), world.running(web.id).length], [[], 1]);
});

for (const fate of ["fail", "reject", "complete", "run"] as const) {
  test(`a drain never succeeds while the replacement keeps exiting (${fate}), however long the history grows`, async (t) => {
    const world = await swarm(t);
    const web = await world.deploy("web", 1);
    await world.grow();
    world.fate = ({ nodeId }) => (nodeId === "n1" ? "run" : fate);
    await world.setAvailability("n1", DRAIN);
    const outcomes = new Set<string>();
    world.store.onCommit(() => outcomes.add(world.drainView().outcome));
    for (let step = 0; step < 30; step++) {
      await world.run(3_000);
      if (fate === "run") for (const { id } of world.running(web.id)) await world.end(id);
    }
    assert.deepEqual([[...outcomes], world.store.view.tasksOfNode("n1")], [["waiting", "failed"], []]);
    world.fate = () => "run";
    await world.run(20_000);
    assert.equal(world.drainView().outcome, "succeeded");
  });
}

test("a rebalance stops no task before the replacement's node has the image", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 2);
  const before = idsOf(world, web);
  await world.addNode("n2");
  world.fate = () => "reject";
  await world.control.rebalance();
  await world.run(2_000);
  assert.deepEqual([idsOf(world, web), progress(world).outcome], [before, "failed"]);

  world.frozen.add("n2");
  await world.control.rebalance();
  await world.run(590_000);
  assert.match(world.running(web.id).map(taskError).join(), /to get the image/);
  await world.run(20_000);
  assert.deepEqual([idsOf(world, web), progress(world).outcome], [before, "failed"]);
});

test("a rebalance stops no task if the chosen node no longer takes it", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 2);
  const before = idsOf(world, web);
  await world.addNode("n2");
  await world.control.rebalance();
  await world.setAvailability("n2", NodeSpec_Availability.PAUSE);
  await world.run(2_000);
  assert.deepEqual([idsOf(world, web), progress(world).outcome], [before, "failed"]);
});

test("a rebalance moves no further replica after a replacement crashed", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 6);
  await world.addNode("n2");
  await world.control.rebalance();
  await world.run(3_000);
  await world.end(world.running(web.id).find(({ nodeId }) => nodeId === "n2")?.id ?? "");
  await world.run(60_000);
  assert.deepEqual([world.spread([web], nodes), progress(world).outcome], [[5, 1, 0], "failed"]);
});
