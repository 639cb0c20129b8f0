/** What a slot's record and an update's turns keep across the deletion of tasks, elections and the migration. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { durationFromMs } from "@bufbuild/protobuf/wkt";
import { NodeSchema, Replacement_Cause, type Service } from "#proto/docker/swarmkit/objects_pb.js";
import {
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateConfig_FailureAction,
  UpdateConfig_UpdateOrder,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { isFinishedTask } from "../../../../../../src/swarm/manager/deciding/records/slot.ts";
import { isMigrated, schemaPlugin } from "../../../../../../src/swarm/specs/schema-version.ts";
import { versionOf } from "../../../../../../src/swarm/store/objects.ts";
import { containerOf } from "../../../support/changes.ts";
import { createWorld, service, type World } from "../../../support/world.ts";

const { ANY, NONE, ON_FAILURE } = RestartPolicy_RestartCondition;
const runtime = { case: "container", value: { image: "busybox" } } as const;

async function swarmWith(t: TestContext, spec: ReturnType<typeof service>): Promise<[World, Service]> {
  const world = await createWorld();
  t.after(() => world.close());
  await world.addNode("n1");
  const created = await world.control.createService(spec);
  await world.run(2_000);
  return [world, created];
}

async function exit(world: World, { id }: Service, ms: number): Promise<void> {
  world.exit(world.running(id)[0]?.id ?? "", 1);
  await world.run(ms);
}

async function forgetFinishedTasks(world: World): Promise<void> {
  const finished = world.store.view.all("task").filter(isFinishedTask);
  assert.ok(finished.length > 0);
  await world.store.batch(finished, (tx, { id }) => tx.remove("task", id));
  world.elect();
}

async function update(world: World, { id }: Service, change: (spec: NonNullable<Service["spec"]>) => void) {
  const stored = world.control.service(id) ?? assert.fail("no such service");
  const spec = structuredClone(stored.spec) ?? assert.fail("no spec");
  change(spec);
  await world.control.updateService(id, versionOf(stored), spec, false);
}

test("a finished slot stays finished without its task, until an update", async (t) => {
  const [world, web] = await swarmWith(t, service(1, { task: { runtime, restart: { condition: NONE } } }));
  await exit(world, web, 1_000);
  await forgetFinishedTasks(world);
  await world.run(60_000);
  assert.deepEqual(world.store.view.all("task"), []);
  await update(world, web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
  await world.run(10_000);
  assert.equal(world.running(web.id).length, 1);
});

test("a restart waits for its delay without the task that has exited", async (t) => {
  const [world, web] = await swarmWith(
    t,
    service(1, { task: { runtime, restart: { condition: ANY, delay: durationFromMs(20_000) } } }),
  );
  await exit(world, web, 1_000);
  await forgetFinishedTasks(world);
  await world.run(17_000);
  assert.equal(world.running(web.id).length, 0);
  await world.run(4_000);
  assert.equal(world.running(web.id).length, 1);
});

test("a job without attempts left does not run again without its tasks", async (t) => {
  const mode = { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } } as const;
  const restart = { condition: ON_FAILURE, maxAttempts: 1n };
  const [world, job] = await swarmWith(t, service(1, { mode, task: { runtime, restart } }));
  await exit(world, job, 10_000);
  await exit(world, job, 10_000);
  await forgetFinishedTasks(world);
  await world.run(60_000);
  assert.deepEqual(world.store.view.all("task"), []);
});

test("the failures of an update add up across elections", async (t) => {
  const config = {
    parallelism: 1n,
    delay: durationFromMs(10_000),
    failureAction: UpdateConfig_FailureAction.PAUSE,
    maxFailureRatio: 0.5,
  };
  const [world, web] = await swarmWith(t, service(4, { update: config }));
  await update(world, web, (spec) => {
    Object.assign(containerOf(spec), { image: "v2" });
    Object.assign(spec.annotations?.labels ?? {}, { "skein.update.trial": "false" });
  });
  world.fate = () => "fail";
  for (let election = 0; election < 20; election++) {
    await world.run(3_000);
    world.elect();
  }
  assert.equal(world.control.service(web.id)?.updateStatus?.state, UpdateStatus_UpdateState.PAUSED);
  assert.equal(world.running(web.id).length, 1, "the third failure of four exceeds the ratio");
});

test("a slot's record ends with the slot, and with its service", async (t) => {
  const [world, web] = await swarmWith(t, service(2, { task: { runtime, restart: { condition: NONE } } }));
  await exit(world, web, 1_000);
  await exit(world, web, 1_000);
  const keys = () => world.store.view.all("slot").map(({ key }) => key);
  assert.deepEqual(keys().sort(), ["1", "2"]);
  await update(world, web, (spec) => Object.assign(spec.mode.value ?? {}, { replicas: 1n }));
  await world.run(2_000);
  assert.deepEqual(keys(), ["1"]);
  await world.control.removeService(web.id);
  await world.run(2_000);
  assert.deepEqual(keys(), []);
});

/** A start-first update whose successor takes 20 s to start. */
async function replacing(t: TestContext) {
  const [world, web] = await swarmWith(t, service(1, { update: { order: UpdateConfig_UpdateOrder.START_FIRST } }));
  world.startMs = 20_000;
  await update(world, web, (spec) => Object.assign(containerOf(spec), { image: "v2" }));
  await world.run(1_000);
  const [current, successor] = world.wanted(web.id);
  assert.ok(current && successor);
  const recorded = () =>
    world.store.view.all("slot").map(({ replacement: one }) => one && [one.currentId, one.successorId, one.cause]);
  return { world, current, successor, recorded, wanted: () => world.wanted(web.id).map(({ id }) => id) };
}

test("a replacement is recorded until the handover, and the migration infers the same", async (t) => {
  const { world, current, successor, recorded, wanted } = await replacing(t);
  const expected = [[current.id, successor.id, Replacement_Cause.UPDATE]];
  assert.deepEqual(recorded(), expected);
  await world.upgradeFrom((tx) => {
    for (const { id } of tx.all("slot")) tx.remove("slot", id);
  });
  assert.deepEqual(recorded(), expected);
  await world.run(30_000);
  assert.deepEqual([recorded(), wanted()], [[undefined], [successor.id]]);
});

test("a task that the record does not name is stopped, also if it is the newest", async (t) => {
  const { world, current, successor, wanted } = await replacing(t);
  const stray = { ...successor, id: "stray", nodeId: "", meta: undefined, desiredState: TaskState.READY };
  await world.store.update((tx) => tx.create("task", stray));
  await world.run(1_000);
  assert.deepEqual(wanted(), [current.id, successor.id]);
});

test("beside a manager of 0.7, a leader infers the records and keeps them in memory; then it stores them", async (t) => {
  const [world, web] = await swarmWith(t, service(1, { task: { runtime, restart: { condition: NONE } } }));
  await exit(world, web, 1_000);
  const manager = (schema: string) =>
    create(NodeSchema, {
      id: "m",
      managerStatus: {},
      description: { engine: { plugins: [{ ...schemaPlugin, name: schema }] } },
    });
  const state = () => [
    isMigrated(world.store.view, "slots"),
    world.store.view.all("slot").map((record) => versionOf(record) > 0n),
    world.wanted(web.id),
  ];
  await world.upgradeFrom((tx) => {
    for (const { id } of tx.all("slot")) tx.remove("slot", id);
    tx.create("node", manager("2"));
  });
  await world.run(30_000);
  assert.deepEqual(state(), [false, [false], []]);
  await world.store.update((tx) =>
    tx.update("node", { ...manager(schemaPlugin.name), meta: tx.get("node", "m")?.meta }),
  );
  await world.run(30_000);
  assert.deepEqual(state(), [true, [true], []]);
});
