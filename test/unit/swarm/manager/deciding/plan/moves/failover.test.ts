/** A node that is marked as down sooner than by Docker, and returns. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { Mount_Type, NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { listTasks } from "../../../../../../../src/api/swarm/tasks.ts";
import { nullLogger } from "../../../../../../../src/base/log.ts";
import { returnWindowMs } from "../../../../../../../src/swarm/manager/serving/dispatcher/node-timeout.ts";
import { StatusWriter } from "../../../../../../../src/swarm/manager/serving/dispatcher/status.ts";
import { createWorld, service } from "../../../../support/world.ts";

const WINDOW_MS = 14_000;
const database = (labels = {}) => ({
  annotations: { name: "db", labels: { "skein.failover.delay": "0s", ...labels } },
  task: {
    runtime: {
      case: "container" as const,
      value: { image: "db", mounts: [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }] },
    },
  },
});

/** Starts a service of one task, and freezes that task's node. Its replacement needs `startMs`. */
async function frozen(t: TestContext, startMs: number, change: Parameters<typeof service>[1] = {}) {
  const world = await createWorld();
  t.after(() => world.close());
  for (const id of ["n1", "n2"]) await world.addNode(id);
  const { id } = await world.control.createService(service(1, change));
  await world.run(1_000);
  const [old] = world.running(id);
  assert.ok(old);
  const statuses = new StatusWriter(world.store, "manager", world.clock, nullLogger);
  world.startMs = startMs;
  world.frozen.add(old.nodeId);
  void statuses.node(old.nodeId, { state: NodeStatus_State.DOWN, message: "", returnWindowMs: WINDOW_MS });
  await world.run(3_000);
  return {
    world,
    tasks: () =>
      world
        .wanted(id)
        .map((task) => (task.id === old.id ? "old" : `new ${TaskState[task.desiredState]}`))
        .sort(),
    history: () => world.store.view.tasksOfService(id).length,
    async thaw() {
      world.frozen.delete(old.nodeId);
      void statuses.node(old.nodeId, { state: NodeStatus_State.READY, message: "" });
      await world.run(60_000);
    },
  };
}

test("a replacement starts at once, and is cancelled without a trace if the node returns first", async (t) => {
  const { world, tasks, history, thaw } = await frozen(t, 30_000);
  assert.deepEqual(tasks(), ["new RUNNING", "old"]);
  world.elect();
  await thaw();
  assert.deepEqual([tasks(), history()], [["old"], 1]);
});

test("a proxy that lists the tasks finds the old one only while its node is up", async (t) => {
  const { world, thaw } = await frozen(t, 30_000);
  const backends = () =>
    listTasks(world.control, new Map([["desired-state", ["running"]]])).filter(
      ({ status }) => status?.state === TaskState.RUNNING,
    ).length;
  assert.equal(backends(), 0);
  await thaw();
  assert.equal(backends(), 1);
});

test("a manager without slot records lists the same, and as the leader it continues the failover", async (t) => {
  const { world, tasks, history, thaw } = await frozen(t, 30_000);
  const listed = () => listTasks(world.control, new Map([["desired-state", ["running"]]])).length;
  await world.store.update((tx) => {
    for (const { id } of tx.all("slot")) tx.remove("slot", id);
    for (const cluster of tx.all("cluster")) tx.update("cluster", { ...cluster, schemaVersion: 0 });
  });
  assert.equal(listed(), 1);
  await world.upgradeFrom(() => {});
  await world.run(1_000);
  assert.deepEqual([tasks(), history()], [["new RUNNING", "old"], 2]);
  await thaw();
  assert.deepEqual([tasks(), history()], [["old"], 1]);
});

test("a replacement that runs has taken over", async (t) => {
  const { tasks, thaw } = await frozen(t, 100);
  assert.deepEqual(tasks(), ["new RUNNING"]);
  await thaw();
  assert.deepEqual(tasks(), ["new RUNNING"]);
});

test("the task is given up when Docker would have, and gets no second replacement", async (t) => {
  const { world, tasks, history } = await frozen(t, 30_000);
  await world.run(WINDOW_MS - 3_500);
  assert.deepEqual(tasks(), ["new RUNNING", "old"]);
  await world.run(1_000);
  assert.deepEqual([tasks(), history()], [["new RUNNING"], 2]);
});

test("a stateful task is not kept once its replacement may have started", async (t) => {
  const { tasks, thaw } = await frozen(t, 30_000, database({ "skein.placement.stay": "false" }));
  assert.deepEqual(tasks(), ["new RUNNING"]);
  await thaw();
  assert.deepEqual(tasks(), ["new RUNNING"]);
});

test("a stateful task is kept if its replacement could not start", async (t) => {
  const { tasks, thaw } = await frozen(t, 100, database({ "skein.placement.stay": "true" }));
  assert.deepEqual(tasks(), ["new READY", "old"]);
  await thaw();
  assert.deepEqual(tasks(), ["old"]);
});

test("a pinned task is kept for as long as its replacement waits, but proxies drop it", async (t) => {
  const { world, tasks, history, thaw } = await frozen(t, 100, database({ "skein.placement.stay": "true" }));
  await world.run(600_000);
  const listed = listTasks(world.control, new Map([["desired-state", ["running"]]]));
  assert.deepEqual([tasks(), listed], [["new READY", "old"], []]);
  await thaw();
  assert.deepEqual([tasks(), history()], [["old"], 1]);
});

test("a job's work is not begun a second time", async (t) => {
  const { tasks, history, thaw } = await frozen(t, 100, {
    mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } },
  });
  await thaw();
  assert.deepEqual([tasks(), history()], [["old"], 1]);
});

test("the window ends with Docker's timeout, which doubles after an election", () => {
  const windowOf = (periodMs: number, silentMs: number, isUnregistered = false) =>
    returnWindowMs({ periodMs, isUnregistered }, silentMs);
  assert.deepEqual(
    [windowOf(1_000, 2_000), windowOf(1_000, 15_000), windowOf(20_000, 40_000), windowOf(1_000, 15_000, true)],
    [14_500, 0, 21_500, 16_500],
  );
});
