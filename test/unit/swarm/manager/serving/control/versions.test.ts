/** New content for a stack's secrets and configs. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ConfigSpecSchema, SecretSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { ConfigReferenceSchema, SecretReferenceSchema } from "#proto/docker/swarmkit/types_pb.js";
import { forwardEvents } from "../../../../../../src/engine/swarm/events.ts";
import { contentChanges } from "../../../../../../src/swarm/manager/serving/control/versions.ts";
import { versionOf } from "../../../../../../src/swarm/store/objects.ts";
import { containerOf, swarmOf } from "../../../support/changes.ts";

const DAY_MS = 24 * 3_600_000;
const POLL_MS = 130_000;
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
    async use(secretId: string, secretName = "shop_key") {
      const reference = { secretId, secretName, target: { case: "file" as const, value: { name: "key" } } };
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

/** Sets the wall clock forward, which is cheaper than simulating weeks of heartbeats, and waits for the next poll. */
async function pass(world: Awaited<ReturnType<typeof swarm>>, ms: number): Promise<void> {
  await world.run(5_000);
  const now = world.clock.now.bind(world.clock);
  world.clock.now = () => now() + ms - POLL_MS;
  await world.run(POLL_MS);
}

test("new content gets a new id under the old name, and earlier versions go 30 days after their last use", async (t) => {
  const world = await swarm(t);
  const first = await world.put("one");
  await world.use(first);
  assert.equal(await world.put("one"), first);
  await world.use(await world.put("two"));
  world.elect();
  await pass(world, 40 * DAY_MS);
  assert.deepEqual(world.stored(), ["shop_key.v1=one", "shop_key=two"], "a rollback needs the first");
  await world.use(await world.put("three"));
  await pass(world, 20 * DAY_MS);
  world.elect();
  await pass(world, 9.9 * DAY_MS);
  assert.equal(world.stored().length, 3);
  await pass(world, 0.2 * DAY_MS);
  assert.deepEqual(world.stored(), ["shop_key.v2=two", "shop_key=three"]);
});

test("using an earlier version again restarts its retention", async (t) => {
  const world = await swarm(t);
  const first = await world.put("one");
  const second = await world.put("two");
  await pass(world, 29 * DAY_MS);
  await world.use(first, "shop_key.v1");
  await world.use(second);
  await world.use(await world.put("three"));
  await pass(world, 29 * DAY_MS);
  assert.ok(world.stored().includes("shop_key.v1=one"));
});

test("a version can be removed, and removing the secret removes its unused versions", async (t) => {
  const world = await swarm(t);
  await world.use(await world.put("one"));
  const second = await world.put("two");
  await world.put("three");
  await world.control.removeSecret(await world.put("four"));
  await world.run(30_000);
  await world.control.removeSecret(second);
  assert.deepEqual(world.stored(), ["shop_key.v1=one", "shop_key.v3=three"]);
  await world.run(40_000);
  assert.deepEqual(world.stored(), ["shop_key.v1=one"]);
});

test("changed content is reported in one event and in the update of a service", async (t) => {
  const world = await swarm(t);
  await world.use(await world.put("one"));
  const events: unknown[] = [];
  forwardEvents(world.control, {
    emit: ({ action, type, attributes }) => void (action === "content_changed" && events.push([type, attributes])),
  });
  const warnings = async (text: string) => {
    const before = world.control.service(world.web.id)?.spec;
    await world.use(await world.put(text));
    return contentChanges(before, world.control.service(world.web.id)?.spec, world.control);
  };
  assert.deepEqual(await warnings("two"), [
    "the content of secret shop_key changed for service shop_web; its previous content is kept as shop_key.v1 for at least 30 days",
  ]);
  const { spec, previousSpec } = world.control.service(world.web.id) ?? {};
  assert.deepEqual(contentChanges(spec, previousSpec, world.control), [
    "service shop_web gets the earlier content of secret shop_key that is kept as shop_key.v1; shop_key itself does not change",
  ]);
  assert.deepEqual(await warnings("two"), []);
  assert.deepEqual(events, [["secret", { name: "shop_key", previous: "shop_key.v1" }]]);
});

test("a version stays while a task still uses it", async (t) => {
  const world = await swarm(t);
  await world.use(await world.put("one"));
  world.frozen.add("n1");
  await world.use(await world.put("two"));
  await world.use(await world.put("three"));
  await pass(world, 31 * DAY_MS);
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

test("beyond 16 MiB, the oldest unused versions of the largest config go, and no secret's", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  const put = async (name: string, data: Buffer) => {
    const given = create(ConfigSpecSchema, { annotations: { name, labels: inShop }, data });
    const known = control.named("config", name);
    await (known ? control.updateConfig(known.id, versionOf(known), given) : control.createConfig(given));
  };
  for (const text of ["a", "b"]) await put("small", Buffer.from(text));
  for (const text of ["a", "b"]) await world.put(text);
  for (let version = 1; version <= 21; version++) await put("large", Buffer.alloc(1_000_000, version));
  const target = { case: "file" as const, value: { name: "conf" } };
  const used = { configId: control.named("config", "large.v1")?.id ?? "", configName: "large.v1", target };
  await world.update(world.web, (spec) => containerOf(spec).configs.push(create(ConfigReferenceSchema, used)));
  await world.run(2 * POLL_MS);
  const exists = (name: string) => control.named("config", name) !== undefined;
  const gone = Array.from({ length: 20 }, (_, index) => `large.v${index + 1}`).filter((name) => !exists(name));
  assert.deepEqual(gone, ["large.v2", "large.v3", "large.v4"]);
  assert.deepEqual([exists("small.v1"), world.stored().length], [true, 2]);
});
