import assert from "node:assert/strict";
import { test } from "node:test";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { resolveTaskName } from "../../../../src/swarm/status/task-names.ts";
import { swarmOf } from "../support/changes.ts";

test("SERVICE.SLOT, SERVICE.NODE and SERVICE.any name the task that serves; other names do not resolve", async (t) => {
  const world = await swarmOf(t, ["n1.example.org", "n2"]);
  const web = await world.deploy("web", 2, {}, { "skein.failover.delay": "1h" });
  const agent = await world.deploy("agent", 0, { mode: { case: "global", value: {} } });
  const resolve = (name: string) =>
    resolveTaskName(name, {
      serviceNamed: (service) => world.control.named("service", service),
      tasksOf: (id) => world.store.view.tasksOfService(id),
      node: world.control.node,
    })?.tasks.map(({ id }) => id);
  const inSlot = (slot: bigint) => world.running(web.id).find((task) => task.slot === slot);

  const crashed = inSlot(2n)?.id ?? "";
  await world.end(crashed);
  await world.run(10_000);
  assert.deepEqual(resolve("web.2"), [inSlot(2n)?.id, crashed]);
  assert.deepEqual(resolve("agent.n1.example.org"), [
    world.running(agent.id).find(({ nodeId }) => nodeId !== "n2")?.id,
  ]);
  assert.equal(resolve("web.any")?.[0], inSlot(1n)?.id);
  await world.setNode(inSlot(1n)?.nodeId ?? "", { state: NodeStatus_State.DOWN });
  assert.equal(resolve("web.any")?.[0], inSlot(2n)?.id);
  for (const name of ["web.3", "web.n2", `web.2.${crashed}`]) assert.deepEqual(resolve(name), [], name);
  for (const name of ["web", "web.", ".1", "other.1"]) assert.equal(resolve(name), undefined, name);
});

test("a host name that is another node's ID does not match", async (t) => {
  const world = await swarmOf(t, ["n1", "n2"]);
  await world.deploy("agent", 0, { mode: { case: "global", value: {} } });
  const resolved = resolveTaskName("agent.n2", {
    serviceNamed: (service) => world.control.named("service", service),
    tasksOf: (id) => world.store.view.tasksOfService(id),
    node: (id) => {
      const node = world.control.node(id);
      return node?.description && { ...node, description: { ...node.description, hostname: "n2" } };
    },
  });
  assert.deepEqual(
    resolved?.tasks.map(({ nodeId }) => nodeId),
    ["n2"],
  );
});
