/** Pending tasks cost nothing while nothing relevant changes, and are retried as soon as something does. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeSet } from "../../../../../../src/swarm/manager/deciding/scheduler/nodes.ts";
import { createWorld, service, type World } from "../../../support/world.ts";

const runtime = { case: "container", value: { image: "busybox" } } as const;
const constrained = (replicas: number, ...constraints: string[]) =>
  service(replicas, { task: { runtime, placement: { constraints } } });
const reasons = (world: World, id: string) => [...new Set(world.wanted(id).map(({ status }) => status?.err))];

test("a new task does not trigger a retry of all unschedulable tasks", async (t) => {
  const world = await createWorld();
  await world.addNode("n");
  const stuck = await world.control.createService(constrained(50, "node.labels.kind==other"));
  await world.run(1000);
  const ids = new Set(world.wanted(stuck.id).map(({ id }) => id));
  assert.equal(ids.size, 50);
  const read = t.mock.method(world.store.view, "get");
  const fresh = await world.control.createService(service(1));
  await world.run(1000);
  assert.equal(world.running(fresh.id).length, 1);
  assert.equal(read.mock.calls.filter(({ arguments: [, id] }) => ids.has(id)).length, 0);
  await world.setNode("n", { labels: { kind: "other" } });
  await world.run(1000);
  assert.equal(world.running(stuck.id).length, 50);
  world.close();
});

test("pending tasks are retried when a node changes its address or is removed", async () => {
  const world = await createWorld();
  for (const id of ["a", "b", "c"]) await world.addNode(id);
  const { id } = await world.control.createService(constrained(2, "node.ip==10.0.0.9"));
  await world.run(1000);
  assert.deepEqual(reasons(world, id), ["no suitable node (scheduling constraints not satisfied on 3 nodes)"]);
  await world.control.removeNode("c", true);
  await world.run(1000);
  assert.deepEqual(reasons(world, id), ["no suitable node (scheduling constraints not satisfied on 2 nodes)"]);
  await world.store.update((tx) => {
    const node = tx.get("node", "b");
    if (node?.status) tx.update("node", { ...node, status: { ...node.status, addr: "10.0.0.9" } });
  });
  await world.run(1000);
  assert.equal(world.running(id).length, 2);
  world.close();
});

test("an object waiting for an address is retried twice a minute, regardless of other activity", async (t) => {
  const world = await createWorld();
  await world.addNode("n");
  const ipam = { configs: [{ subnet: "10.9.0.0/29" }] };
  const small = await world.control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "small" }, ipam }));
  const { id } = await world.control.createService(service(4, { task: { runtime, networks: [{ target: small.id }] } }));
  await world.run(1000);
  assert.equal(world.running(id).length, 3);
  for (let n = 0; n < 20; n++) {
    await world.control.createService(service(1));
    await world.run(1000);
  }
  const tried = t.mock.method(world.allocator.state, "unplaced");
  await world.run(60_000);
  assert.equal(tried.mock.callCount(), 2);
  world.close();
});

test("a name is found as it is written, though no other may differ from it by case alone", async () => {
  const world = await createWorld();
  const { id } = await world.control.createService(service(0, { annotations: { name: "Web" } }));
  assert.equal(world.control.named("service", "Web")?.id, id);
  assert.equal(world.control.named("service", "web"), undefined);
  assert.equal(world.control.named("network", "Web"), undefined);
  world.close();
});

test("a round of the scheduler that fails before it writes is done again", async (t) => {
  const world = await createWorld();
  await world.addNode("n");
  await world.run(1000);
  const all = t.mock.method(NodeSet.prototype, "all");
  all.mock.mockImplementationOnce(() => assert.fail("a fault"));
  const { id } = await world.control.createService(service(1));
  await world.run(1000);
  assert.ok(all.mock.calls[0]?.error);
  assert.equal(world.running(id).length, 1);
  world.close();
});
