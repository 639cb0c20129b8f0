/** The label `skein.after`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { taskError } from "../../../src/swarm/service-status.ts";
import { prerequisitesOf } from "../../../src/swarm/start-order.ts";
import { containerOf, swarmOf } from "./support/changes.ts";
import { service, type World } from "./support/world.ts";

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
  await world.run(10_000);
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
