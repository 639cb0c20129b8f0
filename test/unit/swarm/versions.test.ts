/** New content for a stack's secrets and configs. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { SecretReferenceSchema } from "#proto/docker/swarmkit/types_pb.js";
import { versionOf } from "../../../src/swarm/store/objects.ts";
import { containerOf, swarmOf } from "./support/changes.ts";

const inShop = { "com.docker.stack.namespace": "shop" };
const spec = (name: string, text: string, labels: Record<string, string>) =>
  create(SecretSpecSchema, { annotations: { name, labels }, data: Buffer.from(text) });

async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1"]);
  const { control } = world;
  /** What `docker stack deploy` does with a secret. */
  const put = async (text: string, labels: Record<string, string> = inShop, name = "shop_key") => {
    const known = control.named("secret", name);
    if (known) await control.updateSecret(known.id, versionOf(known), spec(name, text, labels));
    else await control.createSecret(spec(name, text, labels));
    return control.named("secret", name)?.id ?? "";
  };
  const web = await world.deploy("shop_web", 2);
  return Object.assign(world, {
    web,
    put,
    async use(secretId: string) {
      const reference = { secretId, secretName: "shop_key", target: { case: "file" as const, value: { name: "key" } } };
      await world.update(web, (one) =>
        Object.assign(containerOf(one), { secrets: [create(SecretReferenceSchema, reference)] }),
      );
      await world.run(10_000);
    },
    stored: () =>
      control
        .secrets()
        .map(({ spec }) => `${spec?.annotations?.name}=${Buffer.from(spec?.data ?? [])}`)
        .sort(),
  });
}

test("new content gets a new id under the old name, and earlier versions go once nothing needs them", async (t) => {
  const world = await swarm(t);
  const first = await world.put("one");
  await world.use(first);
  assert.equal(await world.put("one"), first);
  await world.use(await world.put("two"));
  world.elect();
  await world.run(120_000);
  assert.deepEqual(world.stored(), ["shop_key.v1=one", "shop_key=two"], "a rollback needs the first");
  await world.use(await world.put("three"));
  await world.run(30_000);
  assert.equal(world.stored().length, 3);
  await world.run(40_000);
  assert.deepEqual(world.stored(), ["shop_key.v2=two", "shop_key=three"]);
  await world.control.removeService(world.web.id);
  await world.run(70_000);
  assert.deepEqual(world.stored(), ["shop_key=three"]);
});

test("a version stays while a task still uses it", async (t) => {
  const world = await swarm(t);
  await world.use(await world.put("one"));
  world.frozen.add("n1");
  await world.use(await world.put("two"));
  await world.use(await world.put("three"));
  await world.run(120_000);
  assert.ok(world.stored().includes("shop_key.v1=one"));
});

test("after a rollback, deploying the old content again replaces no task", async (t) => {
  const world = await swarm(t);
  const first = await world.put("one");
  await world.use(first);
  await world.use(await world.put("two"));
  await world.update(world.web, () => {}, true);
  await world.run(10_000);
  const tasks = world.running(world.web.id).map(({ id }) => id);
  assert.equal(await world.put("one"), first);
  await world.use(first);
  assert.deepEqual(
    world.running(world.web.id).map(({ id }) => id),
    tasks,
  );
  assert.deepEqual(world.stored(), ["shop_key.v2=two", "shop_key=one"]);
});

test("other objects keep Docker's refusal, and invalid content changes nothing", async (t) => {
  const world = await swarm(t);
  const refusal = /only updates to Labels are allowed/;
  await world.put("one", {}, "plain");
  await assert.rejects(world.put("two", {}, "plain"), refusal);
  await assert.rejects(world.put("two", inShop, "plain"), refusal);
  await world.put("one");
  await assert.rejects(world.put("two", { "com.docker.stack.namespace": "other" }), refusal);
  await assert.rejects(world.put("x".repeat(600_000)), /less than 512000 bytes/);
  assert.deepEqual(world.stored(), ["plain=one", "shop_key=one"]);
  await world.put("two");
  await assert.rejects(world.put("three", inShop, "shop_key.v1"), refusal);
});

test("a version's name is valid and unused", async (t) => {
  const world = await swarm(t);
  const long = "k".repeat(64);
  await world.put("mine", {}, `${long.slice(3)}.v1`);
  await world.put("one", inShop, long);
  await world.put("two", inShop, long);
  assert.deepEqual(world.stored(), [`${long.slice(3)}.v1=mine`, `${long.slice(3)}.v2=one`, `${long}=two`]);
});
