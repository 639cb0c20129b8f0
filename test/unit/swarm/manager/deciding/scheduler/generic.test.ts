import assert from "node:assert/strict";
import { test } from "node:test";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import type { GenericResource } from "#proto/docker/swarmkit/types_pb.js";
import { discrete, HeldResources, named } from "../../../../../../src/swarm/manager/deciding/scheduler/generic.ts";
import { createWorld, service, type World } from "../../../support/world.ts";

const gpus = (...names: string[]) => names.map((name) => named("gpu", name));
const held = (tasks: Task[]) =>
  tasks.flatMap((task) => task.assignedGenericResources.map(({ resource }) => resource.value?.value)).sort();

function wanting(replicas: number, ...generic: GenericResource[]) {
  const container = { case: "container", value: { image: "busybox" } } as const;
  return service(replicas, { task: { runtime: container, resources: { reservations: { generic } } } });
}

const setGeneric = (world: World, id: string, generic: GenericResource[]) =>
  world.store.update((tx) => {
    const node = tx.get("node", id);
    const has = node?.description?.resources;
    assert.ok(node?.description && has);
    tx.update("node", { ...node, description: { ...node.description, resources: { ...has, generic } } });
  });

test("each task gets its own GPUs, and a pending task gets the next free one", async () => {
  const world = await createWorld();
  await world.addNode("n1");
  await setGeneric(world, "n1", [...gpus("a", "b", "c"), discrete("seat", 3n)]);
  const one = await world.control.createService(wanting(2, discrete("gpu", 1n), discrete("seat", 1n)));
  const two = await world.control.createService(wanting(2, discrete("gpu", 1n)));
  await world.run(2000);
  assert.equal(world.running(one.id).length + world.running(two.id).length, 3);
  const all = () => [...world.running(one.id), ...world.running(two.id)];
  const names = () => held(all()).filter((value) => typeof value === "string");
  assert.deepEqual(names(), ["a", "b", "c"]);
  const waiting = world.wanted(two.id).find(({ nodeId }) => nodeId === "");
  assert.match(waiting?.status?.err ?? "", /insufficient resources on 1 node/);
  await world.control.removeService(one.id);
  await world.run(2000);
  assert.equal(world.running(two.id).length, 2);
  assert.equal(new Set(names()).size, 2);
  world.close();
});

test("global services that wait for the same resources do not block each other", async () => {
  const world = await createWorld();
  await world.addNode("n1");
  const container = { case: "container", value: { image: "busybox" } } as const;
  const greedy = () =>
    service(1, {
      mode: { case: "global", value: {} },
      task: { runtime: container, resources: { reservations: { nanoCpus: 3_000_000_000n } } },
    });
  const first = await world.control.createService(greedy());
  await world.run(2000);
  const others = [await world.control.createService(greedy()), await world.control.createService(greedy())];
  await world.run(2000);
  assert.equal(world.running(first.id).length, 1);
  await world.control.removeService(first.id);
  await world.run(2000);
  assert.equal(others.flatMap(({ id }) => world.running(id)).length, 1);
  world.close();
});

test("a task whose GPU is gone from its node moves to one that has another", async () => {
  const world = await createWorld();
  await world.addNode("n1");
  await setGeneric(world, "n1", gpus("a", "b"));
  const { id } = await world.control.createService(wanting(2, discrete("gpu", 1n)));
  await world.run(2000);
  assert.deepEqual(held(world.running(id)), ["a", "b"]);
  await world.addNode("n2");
  await setGeneric(world, "n2", gpus("z"));
  await setGeneric(world, "n1", gpus("b"));
  await world.run(10_000);
  assert.deepEqual(held(world.running(id)), ["b", "z"]);
  world.close();
});

test("free resources are counted correctly when a node switches between names and counts", () => {
  const tasks = new HeldResources();
  const claim = (has: GenericResource[], amount: bigint) =>
    tasks.claim(has, [discrete("gpu", amount)])?.map(({ resource }) => resource.value?.value);
  assert.deepEqual(claim(gpus("a", "b"), 2n), ["a", "b"]);
  assert.deepEqual(claim([discrete("gpu", 2n)], 2n), [2n]);
  assert.equal(claim([], 0n), undefined, "SwarmKit wants the kind to be there, also for none of it");
  tasks.count(gpus("a"), 1);
  assert.deepEqual(claim(gpus("a", "b"), 1n), ["b"]);
  assert.equal(claim(gpus("a", "b"), 2n), undefined);
  assert.deepEqual(claim([discrete("gpu", 2n)], 1n), [1n]);
  assert.equal(claim([discrete("gpu", 2n)], 2n), undefined);
  // Placed by a manager that noted no names.
  tasks.count([discrete("gpu", 1n)], 1);
  assert.equal(claim(gpus("a", "b"), 1n), undefined);
  tasks.count(gpus("a"), -1);
  assert.deepEqual(claim(gpus("a", "b"), 1n), ["a"]);
});

test("a task that reserves a name runs on the node that has it, and a second one waits", async () => {
  const world = await createWorld();
  for (const [id, has] of [
    ["n1", gpus("a", "b")],
    ["n2", gpus("y", "z")],
    ["n3", [discrete("gpu", 9n)]],
  ] as const) {
    await world.addNode(id);
    await setGeneric(world, id, [...has]);
  }
  const first = await world.control.createService(wanting(2, named("gpu", "z")));
  const mixed = await world.control.createService(wanting(1, named("gpu", "a"), discrete("gpu", 1n)));
  await world.run(2000);
  assert.deepEqual(
    world.running(first.id).map(({ nodeId }) => nodeId),
    ["n2"],
  );
  assert.deepEqual([held(world.running(first.id)), held(world.running(mixed.id))], [["z"], ["a", "b"]]);
  const waiting = world.wanted(first.id).find(({ nodeId }) => nodeId === "");
  assert.match(waiting?.status?.err ?? "", /insufficient resources on 3 nodes/);
  const second = await world.control.createService(wanting(1, named("gpu", "z")));
  await world.control.removeService(first.id);
  await world.run(2000);
  assert.deepEqual(held(world.running(second.id)), ["z"]);
  world.close();
});

test("a service cannot reserve an empty name or a negative number", async () => {
  const world = await createWorld();
  await assert.rejects(world.control.createService(wanting(1, named("gpu", ""))), /invalid argument for resource gpu/);
  await assert.rejects(
    world.control.createService(wanting(1, discrete("gpu", -1n))),
    /invalid argument for resource gpu/,
  );
  world.close();
});
