/** Permanently stopped tasks. Only updates and rollbacks restart their slots. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import {
  NodeStatus_State,
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateConfig_FailureAction,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { stateOf } from "../../../../../../../src/swarm/manager/common/tasks.ts";
import { versionOf } from "../../../../../../../src/swarm/store/objects.ts";
import { CLUSTER, createWorld, service, type World } from "../../../../support/world.ts";

const { ANY, NONE, ON_FAILURE } = RestartPolicy_RestartCondition;

async function withNodes(count: number): Promise<World> {
  const world = await createWorld();
  for (let i = 1; i <= count; i++) await world.addNode(`n${i}`);
  await world.run(100);
  return world;
}

const work = (image: string, condition = ANY, maxAttempts = 0n) => ({
  runtime: { case: "container", value: { image } } as const,
  restart: { condition, maxAttempts, delay: { seconds: 1n } },
});
const task = (...options: Parameters<typeof work>) => service(0, { task: work(...options) }).task;
const imageOf = ({ spec }: { spec?: ServiceSpec["task"] }) =>
  spec?.runtime.case === "container" ? spec.runtime.value.image : "";
/** What each image does. */
const fates = (world: World) => {
  world.fate = (one) => (imageOf(one) === "bad" ? "fail" : imageOf(one) === "once" ? "complete" : "run");
};

async function change(world: World, id: string, how: (spec: ServiceSpec) => void): Promise<void> {
  const current = world.control.service(id);
  assert.ok(current?.spec);
  const spec = structuredClone(current.spec);
  how(spec);
  await world.control.updateService(id, versionOf(current), spec, false);
}

const setHistory = (world: World, limit: bigint) =>
  world.store.update((tx) => {
    const cluster = tx.get("cluster", CLUSTER);
    assert.ok(cluster?.spec?.orchestration);
    const orchestration = { ...cluster.spec.orchestration, taskHistoryRetentionLimit: limit };
    tx.update("cluster", { ...cluster, spec: { ...cluster.spec, orchestration } });
  });

test("an update restarts slots whose tasks completed or used up their attempts", async () => {
  const world = await withNodes(3);
  fates(world);
  const once = await world.control.createService(service(2, { task: work("once", NONE) }));
  const tried = await world.control.createService(service(1, { task: work("bad", ON_FAILURE, 2n) }));
  const everywhere = await world.control.createService(
    service(0, { mode: { case: "global", value: {} }, task: work("once", NONE) }),
  );
  await world.run(20_000);
  const count = (id: string) => world.store.view.tasksOfService(id).length;
  assert.deepEqual(
    [once, tried, everywhere].map(({ id }) => [count(id), world.wanted(id).length]),
    [
      [2, 0],
      [3, 0],
      [3, 0],
    ],
  );
  for (const { id } of [once, tried, everywhere]) await change(world, id, (spec) => (spec.task = task("good")));
  await world.run(60_000);
  assert.deepEqual(
    [once, tried, everywhere].map(({ id }) => world.running(id).length),
    [2, 1, 3],
  );
  for (const { id } of [once, tried, everywhere]) {
    assert.equal(world.control.service(id)?.updateStatus?.state, UpdateStatus_UpdateState.COMPLETED);
  }
  world.close();
});

test("an update that fails without restarts is rolled back in the places it emptied", async () => {
  const world = await withNodes(2);
  fates(world);
  const update = { parallelism: 1n, failureAction: UpdateConfig_FailureAction.ROLLBACK };
  const { id } = await world.control.createService(service(2, { task: work("good", NONE), update }));
  await world.run(2000);
  await change(world, id, (spec) => (spec.task = task("bad", NONE)));
  await world.run(60_000);
  assert.equal(world.control.service(id)?.updateStatus?.state, UpdateStatus_UpdateState.ROLLBACK_COMPLETED);
  assert.deepEqual(world.running(id).map(imageOf), ["good", "good"]);
  world.close();
});

test("an update of a global service leaves paused nodes alone until they are active", async () => {
  const world = await withNodes(3);
  const spec = service(0, { mode: { case: "global", value: {} }, task: work("one") });
  const { id } = await world.control.createService(spec);
  await world.run(2000);
  const onNodes = () =>
    world
      .running(id)
      .map((one) => `${one.nodeId} ${imageOf(one)}`)
      .sort();
  await world.setNode("n2", { availability: NodeSpec_Availability.PAUSE });
  await change(world, id, (next) => (next.task = task("two")));
  await world.run(60_000);
  assert.deepEqual(onNodes(), ["n1 two", "n2 one", "n3 two"]);
  assert.equal(world.control.service(id)?.updateStatus?.state, UpdateStatus_UpdateState.COMPLETED);
  await world.setNode("n2", { availability: NodeSpec_Availability.ACTIVE });
  await world.run(20_000);
  assert.deepEqual(onNodes(), ["n1 two", "n2 two", "n3 two"]);
  world.close();
});

test("a new leader recovers the restart counts", async () => {
  const world = await withNodes(3);
  fates(world);
  // The history is shorter than the attempts.
  const everStored = new Map<string, Task>();
  world.store.onCommit((changes) => {
    for (const { kind, object } of changes) if (kind === "task") everStored.set(object.id, object);
  });
  const spec = service(1, { task: work("bad", ANY, 7n) });
  const { id } = await world.control.createService(spec);
  const job = await world.control.createService(
    service(0, {
      mode: { case: "replicatedJob", value: { totalCompletions: 2n, maxConcurrent: 1n } },
      task: work("bad", ON_FAILURE, 7n),
    }),
  );
  await world.run(60_000);
  const tried = (of: string) =>
    [...everStored.values()].filter(({ serviceId }) => serviceId === of).map((task) => `${task.slot} ${stateOf(task)}`);
  assert.deepEqual(tried(id), Array(8).fill(`1 ${TaskState.FAILED}`));
  assert.deepEqual(tried(job.id), Array(8).fill(`0 ${TaskState.FAILED}`), "the first slot of a job, on whatever nodes");
  for (let i = 0; i < 3; i++) {
    world.elect();
    await world.run(60_000);
  }
  assert.deepEqual([tried(id).length, tried(job.id).length], [8, 8]);
  assert.equal(world.store.view.tasksOfService(id).length, 5);
  assert.equal(tried(job.id).length, 8);
  world.close();
});

test("failing services and jobs have a bounded history; without any history, completed work is not repeated", async () => {
  const world = await withNodes(2);
  fates(world);
  const mode = { case: "replicatedJob", value: { totalCompletions: 2n, maxConcurrent: 2n } } as const;
  const job = await world.control.createService(service(0, { mode, task: work("bad", ON_FAILURE) }));
  await world.run(120_000);
  const perPlace = (id: string) =>
    Map.groupBy(world.store.view.tasksOfService(id), (one) => one.slot || one.nodeId).values();
  for (const tasks of perPlace(job.id)) assert.ok(tasks.length <= 6, `${tasks.length} tasks of a slot`);
  await setHistory(world, 0n);
  const seen = new Set<string>();
  world.store.onCommit((changes) => {
    for (const { kind, object, action } of changes) if (kind === "task" && action === "create") seen.add(object.id);
  });
  const once = await world.control.createService(service(2, { task: work("once", NONE) }));
  const onceJob = await world.control.createService(service(0, { mode, task: work("once", ON_FAILURE) }));
  await world.control.removeService(job.id);
  await world.run(60_000);
  world.elect();
  await world.run(60_000);
  assert.equal(seen.size, 4, "each began once");
  assert.equal(world.store.view.tasksOfService(once.id).length, 2);
  assert.equal(world.store.view.tasksOfService(onceJob.id).length, 2);
  world.close();
});

test("completed work is not repeated when its node is lost or removed", async () => {
  const world = await withNodes(2);
  fates(world);
  const { id } = await world.control.createService(service(2, { task: work("once", ON_FAILURE) }));
  await world.run(2000);
  await world.setNode("n1", { state: NodeStatus_State.DOWN });
  await world.run(10_000);
  assert.equal(world.store.view.tasksOfService(id).length, 2);
  await world.control.removeNode("n1", false);
  world.elect();
  await world.run(10_000);
  assert.equal(world.store.view.tasksOfService(id).length, 2);
  await change(world, id, (spec) => (spec.task = task("good")));
  await world.run(10_000);
  assert.equal(world.running(id).length, 2);
  world.close();
});

test("the restart delay is kept however short the history is", async () => {
  for (const limit of [0n, 1n]) {
    const world = await withNodes(1);
    world.fate = () => "fail";
    await setHistory(world, limit);
    const { id } = await world.control.createService(service(1));
    await world.run(1000);
    world.fate = () => "run";
    await world.run(3000);
    assert.equal(world.running(id).length, 0);
    await world.run(3000);
    assert.deepEqual(world.store.view.tasksOfService(id).map(stateOf), [TaskState.RUNNING]);
    world.close();
  }
});

test("the restart delay is kept after a change that replaced no task", async () => {
  const world = await withNodes(1);
  fates(world);
  world.startMs = 1000;
  const { id } = await world.control.createService(service(1, { task: work("once") }));
  await world.run(500);
  await change(world, id, () => {});
  await world.run(1000);
  assert.equal(world.wanted(id)[0]?.desiredState, TaskState.READY);
  await world.run(1000);
  assert.equal(world.wanted(id)[0]?.desiredState, TaskState.RUNNING);
  world.close();
});

test("attempts that were used up within their window stay used up after it", async () => {
  const world = await withNodes(1);
  fates(world);
  const { runtime, restart } = work("bad", ON_FAILURE, 2n);
  const failing = { runtime, restart: { ...restart, window: { seconds: 20n } } };
  await world.control.createService(service(1, { task: failing }));
  await world.control.createService(service(0, { task: failing, mode: { case: "globalJob", value: {} } }));
  await world.run(60_000);
  assert.equal(world.store.view.all("task").length, 6);
  await world.setNode("n1", { labels: { any: "change" } });
  await world.run(60_000);
  world.elect();
  await world.run(60_000);
  assert.equal(world.store.view.all("task").length, 6);
  world.close();
});

test("a job's last attempt moves to another node when its node is lost", async () => {
  const world = await withNodes(2);
  world.fate = () => "fail";
  const mode = { case: "replicatedJob", value: { totalCompletions: 1n, maxConcurrent: 1n } } as const;
  const { id } = await world.control.createService(service(0, { mode, task: work("long", ON_FAILURE, 1n) }));
  await world.run(500);
  world.fate = () => "run";
  await world.run(5000);
  const { nodeId } = world.running(id)[0] ?? assert.fail();
  world.frozen.add(nodeId);
  await world.setNode(nodeId, { state: NodeStatus_State.DOWN });
  await world.run(5000);
  assert.equal(world.running(id).length, 1);
  world.close();
});
