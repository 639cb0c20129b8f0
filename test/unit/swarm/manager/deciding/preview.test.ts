/** Previews match reality: each one is followed by the change itself. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSpec_Availability, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeRole, PlacementSchema } from "#proto/docker/swarmkit/types_pb.js";
import { versionOf } from "../../../../../src/swarm/store/objects.ts";
import { createWorld, service, type World } from "../../support/world.ts";

async function withNodes(count: number): Promise<World> {
  const world = await createWorld();
  for (let i = 1; i <= count; i++) await world.addNode(`n${i}`);
  await world.run(100);
  return world;
}

const scaled = (spec: ServiceSpec, replicas: bigint): ServiceSpec => ({
  ...spec,
  mode: { case: "replicated", value: { $typeName: "docker.swarmkit.v1.ReplicatedService", replicas } },
});

const withImage = (spec: ServiceSpec, image: string): ServiceSpec => {
  const runtime = spec.task?.runtime;
  assert.ok(spec.task && runtime?.case === "container");
  return { ...spec, task: { ...spec.task, runtime: { case: "container", value: { ...runtime.value, image } } } };
};

function current(world: World, id: string) {
  const found = world.control.service(id);
  assert.ok(found?.spec);
  return { spec: found.spec, version: versionOf(found) };
}

const places = (world: World, id: string) =>
  world
    .running(id)
    .map(({ nodeId, slot }) => `${slot}@${nodeId}`)
    .sort();

test("scaling: a preview lists the new tasks and their nodes and writes nothing", async () => {
  const world = await withNodes(3);
  const { id } = await world.control.createService(service(2));
  await world.run(1000);
  const { spec, version } = current(world, id);
  const before = places(world, id);
  const up = world.control.previewService(id, version, scaled(spec, 6n), false);
  assert.equal(up.stay, 2);
  assert.deepEqual(new Set(up.steps.map(({ what }) => what)), new Set(["starts"]));
  await world.run(1000);
  assert.deepEqual(places(world, id), before, "a preview changes nothing");
  await world.control.updateService(id, version, scaled(spec, 6n), false);
  await world.run(1000);
  assert.deepEqual(places(world, id), [...before, ...up.steps.map(({ slot, to }) => `${slot}@${to}`)].sort());

  const then = current(world, id);
  const down = world.control.previewService(id, then.version, scaled(spec, 3n), false);
  const stops = down.steps.map(({ from, slot }) => `${slot}@${from}`);
  assert.equal(stops.length, 3);
  const all = places(world, id);
  await world.control.updateService(id, then.version, scaled(spec, 3n), false);
  await world.run(1000);
  assert.deepEqual(
    places(world, id),
    all.filter((place) => !stops.includes(place)),
  );
  world.close();
});

test("an update's preview lists replacements, none for an irrelevant change, and why a task does not fit", async () => {
  const world = await withNodes(2);
  const { id } = await world.control.createService(service(4));
  await world.run(1000);
  const { spec, version } = current(world, id);
  const update = world.control.previewService(id, version, withImage(spec, "other"), false);
  assert.deepEqual([update.stay, update.parallelism], [0, 1]);
  assert.deepEqual(
    update.steps.map(({ slot, what }) => [slot, what]),
    [1, 2, 3, 4].map((slot) => [slot, "is replaced"]),
  );
  assert.ok(update.steps.every(({ from, to }) => from !== "" && to !== ""));

  const label = { ...spec, annotations: { ...spec.annotations, labels: { a: "b" } } } as ServiceSpec;
  const quiet = world.control.previewService(id, version, label, false);
  assert.deepEqual([quiet.stay, quiet.steps], [4, []]);

  assert.ok(spec.task);
  const bound: ServiceSpec = {
    ...spec,
    task: {
      ...spec.task,
      placement: create(PlacementSchema, { constraints: ["node.hostname==none"] }),
    },
  };
  const nowhere = world.control.previewService(id, version, bound, false);
  assert.match(nowhere.steps[0]?.why ?? "", /scheduling constraints not satisfied on 2 nodes/);
  assert.equal(nowhere.steps[0]?.to, "");

  assert.throws(() => world.control.previewService(id, version, spec, true), /does not have a previous spec/);
  assert.throws(() => world.control.previewService(id, 1n, spec, false), /out of sequence/);
  world.close();
});

test("rolling back: the tasks that the last update made", async () => {
  const world = await withNodes(2);
  const { id } = await world.control.createService(service(2));
  await world.run(1000);
  const first = current(world, id);
  await world.control.updateService(id, first.version, withImage(first.spec, "other"), false);
  await world.run(60_000);
  const { spec, version } = current(world, id);
  const back = world.control.previewService(id, version, spec, true);
  assert.deepEqual(
    back.steps.map(({ what }) => what),
    ["is replaced", "is replaced"],
  );
  world.close();
});

test("draining a node: its tasks move to where the preview says, those without a place are named", async () => {
  const world = await withNodes(3);
  const { id } = await world.control.createService(service(6));
  const { id: all } = await world.control.createService(service(0, { mode: { case: "global", value: {} } }));
  await world.run(1000);
  const node = world.control.node("n1");
  assert.ok(node?.spec);
  const spec = { ...node.spec, availability: NodeSpec_Availability.DRAIN };
  const plan = world.control.previewNode("n1", versionOf(node), spec);
  const moves = plan.steps.filter(({ serviceId }) => serviceId === id);
  assert.deepEqual(
    moves.map(({ from, what }) => [from, what]),
    [
      ["n1", "moves"],
      ["n1", "moves"],
    ],
  );
  assert.deepEqual(
    plan.steps.filter(({ serviceId }) => serviceId === all).map(({ from, to, what }) => [from, to, what]),
    [["n1", "", "stops"]],
  );
  const rest = places(world, id).filter((place) => !place.endsWith("@n1"));
  await world.control.updateNode("n1", versionOf(node), spec);
  await world.run(60_000);
  assert.deepEqual(places(world, id), [...rest, ...moves.map(({ slot, to }) => `${slot}@${to}`)].sort());
  const manager = { ...node.spec, desiredRole: NodeRole.MANAGER };
  const now = world.control.node("n1");
  assert.ok(now);
  assert.throws(() => world.control.previewNode("n1", versionOf(now), manager), /cannot be promoted/);
  world.close();
});

test("a successor that has no node yet does not count as a task that stops", async () => {
  const world = await withNodes(1);
  const { id } = await world.control.createService(service(1));
  await world.run(1000);
  const node = world.control.node("n1");
  assert.ok(node?.spec);
  await world.control.updateNode("n1", versionOf(node), { ...node.spec, availability: NodeSpec_Availability.DRAIN });
  await world.run(300);
  const before = world.running(id);
  assert.deepEqual(
    world.store.view
      .tasksOfService(id)
      .map(({ nodeId }) => nodeId)
      .sort(),
    ["", "n1"],
  );

  const { spec, version } = current(world, id);
  const down = world.control.previewService(id, version, scaled(spec, 0n), false);
  assert.deepEqual(
    down.steps.map(({ from, what }) => [from, what]),
    [["n1", "stops"]],
  );

  const drained = versionOf(world.control.node("n1") ?? assert.fail());
  const activation = world.control.previewNode("n1", drained, node.spec);
  assert.deepEqual([activation.stay, activation.steps], [1, []]);
  await world.control.updateNode("n1", drained, node.spec);
  await world.run(60_000);
  assert.deepEqual(
    world.running(id).map((task) => task.id),
    before.map((task) => task.id),
  );
  world.close();
});
