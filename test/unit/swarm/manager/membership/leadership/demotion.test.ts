/** Removing a node whose demotion the leader has not completed yet. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import {
  type ControlProxyOptions,
  createControlProxy,
} from "../../../../../../src/swarm/manager/host/control-proxy.ts";
import { createWorld } from "../../../support/world.ts";

/** Starts `docker node rm --force ID` on the manager "self", where ID is an etcd member with this desired role. */
async function startRemoval(t: TestContext, id: string, desiredRole: NodeRole) {
  const world = await createWorld();
  t.after(() => world.close());
  const { clock, control, store } = world;
  const node = create(NodeSchema, { id, role: NodeRole.MANAGER, spec: { desiredRole }, managerStatus: { addr: id } });
  await store.update((tx) => tx.create("node", node));
  const leadership = { leaderServices: { control }, confirm: async () => true };
  const proxy = createControlProxy({ nodeId: "self", store, clock, leadership } as unknown as ControlProxyOptions);
  const removal = { world, outcome: "pending" };
  proxy
    .removeNode(id, true)
    .then(
      () => "removed",
      (error) => error.message,
    )
    .then((outcome) => Object.assign(removal, { outcome }));
  await world.run(0);
  return removal;
}

test("the removal of a demoted manager waits until its member is gone", async (t) => {
  const removal = await startRemoval(t, "other", NodeRole.WORKER);
  const { store, run } = removal.world;
  await run(10_000);
  assert.equal(removal.outcome, "pending");
  await store.update((tx) =>
    tx.update("node", create(NodeSchema, { id: "other", meta: tx.get("node", "other")?.meta })),
  );
  await run(0);
  assert.equal(removal.outcome, "removed");
  assert.equal(store.view.get("node", "other"), undefined);
});

test("the removal is refused after 15 s if the member stays", async (t) => {
  const removal = await startRemoval(t, "other", NodeRole.WORKER);
  await removal.world.run(15_000);
  assert.match(removal.outcome, /must be demoted to worker before removal/);
  assert.ok(removal.world.store.view.get("node", "other"));
});

test("the removal of a manager that was not demoted is refused immediately", async (t) => {
  assert.match((await startRemoval(t, "other", NodeRole.MANAGER)).outcome, /must be demoted/);
});

test("a demoted manager refuses its own removal immediately", async (t) => {
  assert.match((await startRemoval(t, "self", NodeRole.WORKER)).outcome, /must be demoted/);
});

test("a promoted node that never became a member is removed like a worker", async (t) => {
  const world = await createWorld();
  t.after(() => world.close());
  const { control, store } = world;
  const promoted = { role: NodeRole.MANAGER, spec: { desiredRole: NodeRole.MANAGER } };
  await store.update((tx) => {
    tx.create("node", create(NodeSchema, { ...promoted, id: "down", status: { state: NodeStatus_State.DOWN } }));
    tx.create("node", create(NodeSchema, { ...promoted, id: "ready", status: { state: NodeStatus_State.READY } }));
  });
  await control.removeNode("down", false);
  await assert.rejects(control.removeNode("ready", false), /is not down/);
  await control.removeNode("ready", true);
  assert.deepEqual([control.node("down"), control.node("ready")], [undefined, undefined]);
});
