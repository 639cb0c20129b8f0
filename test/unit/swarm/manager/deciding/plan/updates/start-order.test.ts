/** The label `skein.after`. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  NodeStatus_State,
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateConfig_FailureAction,
} from "#proto/docker/swarmkit/types_pb.js";
import { taskError } from "../../../../../../../src/swarm/status/service-status.ts";
import { prerequisitesOf } from "../../../../../../../src/swarm/specs/start-order.ts";
import { containerOf, swarmOf } from "../../../../support/changes.ts";
import { container } from "../../../../support/moves.ts";
import { type Fate, service, type World } from "../../../../support/world.ts";

const inShop = (after?: string) => ({ "com.docker.stack.namespace": "shop", ...(after && { "skein.after": after }) });
const job = { mode: { case: "replicatedJob" as const, value: { maxConcurrent: 1n, totalCompletions: 1n } } };
const reasonOf = (world: World, { id }: Service) => world.wanted(id).map(taskError)[0];
const images = (world: World, { id }: Service) =>
  world.running(id).map(({ spec }) => (spec?.runtime.case === "container" ? spec.runtime.value.image : ""));
const toV2 = (spec: Parameters<typeof containerOf>[0]) => Object.assign(containerOf(spec), { image: "v2" });

test("names are relative to the stack", () => {
  const names = (labels: object) => prerequisitesOf(service(1, { annotations: { name: "x", labels: { ...labels } } }));
  assert.deepEqual(names(inShop("db, shop_cache,infra/queue,/dns")), ["shop_db", "shop_cache", "infra_queue", "dns"]);
  assert.deepEqual(names({ "skein.after": "db,shop/api" }), ["db", "shop_api"]);
});

test("a first start waits for a healthy service and a completed job, whatever order they arrive in", async (t) => {
  const world = await swarmOf(t, ["n1", "n2"]);
  const api = await world.deploy("shop_api", 2, {}, inShop("db,migrate"));
  assert.equal(reasonOf(world, api), "waiting for shop_db, which does not exist (skein.after)");
  const migrate = await world.deploy("shop_migrate", 1, job, inShop("db"));
  world.startMs = 20_000;
  await world.deploy("shop_db", 1, {}, inShop());
  world.startMs = 100;
  await world.update(api, toV2);
  world.elect();
  await world.run(15_000);
  assert.equal(reasonOf(world, api), "waiting for shop_db, which is not healthy (skein.after)");
  assert.deepEqual(world.running(migrate.id), []);
  await world.run(30_000);
  assert.equal(reasonOf(world, api), "waiting for shop_migrate, which has not completed (skein.after)");
  await world.end(world.running(migrate.id)[0]?.id ?? "", TaskState.COMPLETE);
  await world.run(500);
  assert.deepEqual(images(world, api), ["v2", "v2"]);
  assert.equal(world.store.view.tasksOfService(api.id).length, 2, "the earlier spec never ran");
});

test("an update waits for the migration of the same deployment, even if that arrives later", async (t) => {
  const world = await swarmOf(t, ["n1", "n2"]);
  world.fate = (task) => (task.jobIteration ? "complete" : "run");
  const migrate = await world.deploy("shop_migrate", 1, job, inShop());
  const api = await world.deploy("shop_api", 2, {}, inShop("migrate"));
  await world.run(6_000);
  world.fate = () => "run";
  await world.update(api, toV2);
  await world.run(3_000);
  await world.update(migrate, toV2);
  await world.run(60_000);
  world.elect();
  await world.run(60_000);
  assert.deepEqual(images(world, api), ["busybox", "busybox"]);
  const status = () => world.control.service(api.id)?.updateStatus?.message;
  assert.equal(status(), "update waiting for shop_migrate, which has not completed (skein.after)");
  await world.end(world.running(migrate.id)[0]?.id ?? "", TaskState.COMPLETE);
  await world.run(15_000);
  assert.deepEqual([images(world, api), status()], [["v2", "v2"], "update completed"]);
});

test("failovers, scaling, drains and rollbacks do not wait, and do not run a waiting update's version", async (t) => {
  const world = await swarmOf(t, ["n1", "n2", "n3"]);
  const db = await world.deploy("db", 1);
  const api = await world.deploy("api", 3, {}, { "skein.after": "db" });
  await world.control.removeService(db.id);
  await world.setNode("n1", { state: NodeStatus_State.DOWN });
  await world.run(500);
  assert.deepEqual(world.spread([api], ["n2", "n3"]).sort(), [1, 2]);
  await world.update(api, (spec) => {
    toV2(spec);
    if (spec.mode.case === "replicated") spec.mode.value.replicas = 4n;
  });
  await world.run(500);
  await world.end(world.running(api.id)[0]?.id ?? "");
  await world.setAvailability("n2", NodeSpec_Availability.DRAIN);
  await world.run(10_000);
  assert.deepEqual([images(world, api), world.spread([api], ["n3"])], [Array(4).fill("busybox"), [4]]);
  await world.update(api, () => {}, true);
  await world.run(10_000);
  assert.equal(world.control.service(api.id)?.updateStatus?.message, "rollback completed");
  await world.update(api, (spec) => toV2(spec) && delete spec.annotations?.labels["skein.after"]);
  await world.run(10_000);
  assert.deepEqual(images(world, api), ["v2", "v2", "v2"]);
});

test("cycles and bad labels are refused", async (t) => {
  const world = await swarmOf(t, ["n1"]);
  await world.deploy("shop_a", 1, {}, inShop("b"));
  await world.deploy("shop_b", 1, {}, inShop("c"));
  await assert.rejects(
    world.deploy("shop_c", 1, {}, inShop("x,a")),
    /cycle: shop_c after shop_a after shop_b after shop_c/,
  );
  await assert.rejects(world.deploy("self", 1, {}, { "skein.after": "self" }), /cycle: self after self/);
  await assert.rejects(world.deploy("x", 1, {}, { "skein.after": "db migrate" }), /separated by commas/);
  for (const label of ["skein.afer", "skien.after", "Skein.After", "skein.after.db"]) {
    await assert.rejects(world.deploy("x", 1, {}, { [label]: "db" }), /did you mean skein.after\?/);
  }
  const task = { runtime: { case: "container" as const, value: { image: "app", labels: { "skein.after": "db" } } } };
  await assert.rejects(world.deploy("x", 1, { task }), /skein.after is a service label/);
});

const onFailure = { restart: { condition: RestartPolicy_RestartCondition.ON_FAILURE } };
const rollsBack = { update: { parallelism: 1n, failureAction: UpdateConfig_FailureAction.ROLLBACK } };
const statusOf = (world: World, { id }: Service) => world.control.service(id)?.updateStatus?.message;

/** A stack whose first release runs. `release` deploys the second one, with a migration that meets the given fate. */
async function migrated(t: TestContext, migration: object, replicas = 1) {
  const world = await swarmOf(t, ["n1", "n2"]);
  const isMigration = (task: Task) => task.serviceAnnotations?.name === "shop_migrate";
  world.fate = (task) => (isMigration(task) ? "complete" : "run");
  const migrate = await world.deploy("shop_migrate", replicas, migration, inShop());
  const api = await world.deploy("shop_api", 1, rollsBack, inShop("migrate"));
  await world.run(6_000);
  assert.deepEqual(images(world, api), ["busybox"]);
  const release = async (fate: Fate, apiFate: Fate = "run") => {
    world.fate = (task) => {
      const isNew = task.spec?.runtime.case === "container" && task.spec.runtime.value.image === "v2";
      if (isMigration(task)) return isNew ? fate : "complete";
      return isNew ? apiFate : "run";
    };
    await world.update(api, toV2);
    await world.update(migrate, toV2);
    await world.run(60_000);
  };
  return { world, migrate, api, release };
}

test("a one-shot prerequisite that succeeds quickly releases the update, and is neither paused nor rolled back", async (t) => {
  for (const update of [{}, rollsBack]) {
    const { world, migrate, api, release } = await migrated(t, { ...container({}, onFailure), ...update }, 2);
    await release("complete");
    assert.deepEqual([images(world, api), statusOf(world, migrate)], [["v2"], "update completed"]);
  }
});

test("a slow one-shot prerequisite holds the update until it completes, also after many failures", async (t) => {
  const { world, migrate, api, release } = await migrated(t, container({}, onFailure));
  await release("run");
  for (let attempt = 0; attempt < 7; attempt++) {
    await world.end(world.running(migrate.id)[0]?.id ?? "");
    await world.run(45_000);
    world.elect();
  }
  assert.deepEqual(images(world, api), ["busybox"]);
  assert.equal(reasonOf(world, api), "update waiting for shop_migrate, which has not completed (skein.after)");
  await world.end(world.running(migrate.id)[0]?.id ?? "", TaskState.COMPLETE);
  await world.run(10_000);
  assert.deepEqual([images(world, api), reasonOf(world, api)], [["v2"], ""]);
});

test("a one-shot prerequisite that failed and was rolled back holds the update", async (t) => {
  const { world, api, release } = await migrated(t, { ...container({}, onFailure), ...rollsBack });
  await release("fail");
  assert.match(reasonOf(world, api) ?? "", /which was rolled back/);
  await release("complete");
  assert.deepEqual(images(world, api), ["v2"]);
});

test("a server with the restart condition on-failure is awaited for a limited time, and once", async (t) => {
  const world = await swarmOf(t, ["n1"]);
  const db = await world.deploy("db", 1, container({}, onFailure));
  const api = await world.deploy("api", 1, {}, { "skein.after": "db" });
  assert.match(reasonOf(world, api) ?? "", /may still complete/);
  await world.run(30_000);
  const release = async (image: string, ms: number) => {
    assert.equal(images(world, api).length, 1);
    for (const one of [db, api]) await world.update(one, (spec) => Object.assign(containerOf(spec), { image }));
    await world.run(ms);
    assert.deepEqual(images(world, api), [image]);
  };
  await release("v2", 15_000);
  await world.end(world.running(db.id)[0]?.id ?? "", TaskState.COMPLETE);
  await release("v3", 615_000);
  await release("v4", 15_000);
});

test("a prerequisite's replica that has no node holds nothing", async (t) => {
  const world = await swarmOf(t, ["n1", "n2"]);
  await world.deploy("db", 3, container({}, { placement: { maxReplicas: 1n } }));
  assert.deepEqual(images(world, await world.deploy("api", 1, {}, { "skein.after": "db" })), ["busybox"]);
});

test("a spec that was held back never becomes the rollback target", async (t) => {
  const { world, api, release } = await migrated(t, job);
  await world.update(api, toV2);
  await release("fail");
  await release("fail");
  await world.update(api, () => {}, true);
  await world.run(10_000);
  assert.deepEqual([images(world, api), statusOf(world, api)], [["busybox"], "rollback completed"]);
  await assert.rejects(
    world.update(api, () => {}, true),
    /does not have a previous spec/,
  );

  await release("fail");
  await release("complete", "fail");
  assert.deepEqual([images(world, api), statusOf(world, api)], [["busybox"], "rollback completed"], "automatically");

  const unstarted = await world.deploy("new", 1, {}, { "skein.after": "missing" });
  await world.update(unstarted, toV2);
  assert.equal(world.control.service(unstarted.id)?.previousSpec, undefined);
});

test("a held update is not reported as completed while its only task restarts or moves", async (t) => {
  const { world, api, release } = await migrated(t, job);
  await release("fail");
  const seen = new Set<string | undefined>();
  world.store.onCommit(() => seen.add(statusOf(world, api)));
  await world.end(world.running(api.id)[0]?.id ?? "");
  await world.run(10_000);
  await world.setAvailability(world.running(api.id)[0]?.nodeId ?? "", NodeSpec_Availability.DRAIN);
  await world.run(10_000);
  assert.deepEqual([...seen], ["update waiting for shop_migrate, which has failed (skein.after)"]);
  assert.deepEqual(images(world, api), ["busybox"]);
});
