/** The migration "volumes", and what the leader does until it may run. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, type Service, TwinPairSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { hasPinRecords, writePins } from "../../../../../../src/swarm/manager/deciding/data/pins/records.ts";
import { taskError } from "../../../../../../src/swarm/status/service-status.ts";
import { databaseSwarm, force, type Options, scale, UNPINNED, volume } from "../../../support/stateful.ts";

/** A swarm with one manager of 0.6, under which services without a label have no pin. */
async function mixedSwarm(t: TestContext) {
  const world = await databaseSwarm(t, { isMigrated: false });
  const spec = { availability: NodeSpec_Availability.DRAIN };
  const old = create(NodeSchema, { id: "old", spec, description: { hostname: "old" }, managerStatus: { raftId: 2n } });
  await world.store.update((tx) => void tx.create("node", old));
  const dropLabels = ({ id }: Service) =>
    world.store.update((tx) => {
      const service = structuredClone(tx.get("service", id) as Service);
      Object.assign(service.spec?.annotations ?? {}, { labels: {} });
      tx.update("service", service);
    });
  return Object.assign(world, {
    dropLabels,
    async earlier(options: Options = {}) {
      const service = await world.deploy({ ...options, labels: UNPINNED });
      await dropLabels(service);
      return service;
    },
    async upgrade() {
      assert.ok(!hasPinRecords(world.store.view));
      await world.store.update((tx) => tx.remove("node", "old"));
      await world.run(5_000);
      assert.ok(hasPinRecords(world.store.view));
    },
    pinned: () =>
      world.control
        .pins()
        .map((pin) => `${pin.serviceName}.${pin.slot} ${pin.source} ${pin.nodeId}`)
        .sort(),
    runningIds: () => world.control.services().flatMap(({ id }) => world.running(id).map((task) => task.id)),
  });
}

test("until the migration, a task is replaced on its own node, and a slot that never ran names the manager", async (t) => {
  const world = await mixedSwarm(t);
  const db = await world.earlier();
  const { nodeId } = world.task(db);
  await world.lose(nodeId, 120_000);
  assert.match(
    taskError(world.task(db)),
    new RegExp(
      `^waiting for node ${nodeId}, which has volume data; if that node is lost, 'skein service release \\w+.1'`,
    ),
  );
  await world.regain(nodeId);
  await world.update(db, force);
  assert.deepEqual(
    world.running(db.id).map((task) => task.nodeId),
    [nodeId],
  );
  const fresh = await world.deploy({ name: "fresh", mounts: [volume("fresh")] });
  assert.match(taskError(world.task(fresh)), /upgrade Skein on old, or remove that manager/);
  await assert.rejects(world.control.unpinService(db.id), /upgrade Skein on old/);
  assert.deepEqual([world.pinned(), world.store.view.all("pin")], [[], []]);
  await world.upgrade();
  assert.equal(world.running(fresh.id).length, 1);
});

test("the migration pins slots where they serve, restarts nothing, and admits those that have run", async (t) => {
  const world = await mixedSwarm(t);
  const on = (id: string) => ({ constraints: [`node.id==${id}`] });
  const services = [
    await world.earlier({ name: "a", ...on("n1") }),
    await world.earlier({ name: "b", ...on("n1") }),
    await world.earlier({ name: "reader", mounts: [volume("data", true)], ...on("n1") }),
    await world.earlier({ name: "far", mounts: [volume("data", true)], ...on("n2") }),
    await world.earlier({ name: "db", mounts: [volume("db")], ...on("n2") }),
  ];
  const drained = await world.earlier({ name: "drained", mounts: [volume("own")], ...on("n3") });
  await world.setNode("n3", { availability: NodeSpec_Availability.DRAIN });
  await world.run(5_000);
  const before = world.runningIds();
  await world.upgrade();
  assert.deepEqual(world.runningIds(), before);
  assert.deepEqual(world.pinned(), [
    "a.1 data n1",
    "b.1 data n1",
    "db.1 db n2",
    "drained.1 own n3",
    "reader.1 data n1",
  ]);
  await world.setNode("n3", { availability: NodeSpec_Availability.ACTIVE });
  for (const service of services) await world.update(service, force);
  assert.equal(world.runningIds().length, services.length + 1);
  await world.update(drained, scale(2n));
  assert.equal(world.running(drained.id).length, 1);
});

test("the migration never pins a slot to its successor's node, and replaces that successor", async (t) => {
  const world = await mixedSwarm(t);
  const db = await world.deploy({ startFirst: true, labels: UNPINNED });
  const { nodeId } = world.task(db);
  world.startMs = 30_000;
  await world.update(db, force);
  assert.equal(new Set(world.nodesOf(db)).size, 2);
  await world.dropLabels(db);
  await world.upgrade();
  await world.run(120_000);
  assert.deepEqual(world.pinned(), [`db.1 data ${nodeId}`]);
  assert.deepEqual(
    world.running(db.id).map((task) => task.nodeId),
    [nodeId],
  );
});

test("a twin that waits continues to wait", async (t) => {
  const world = await mixedSwarm(t);
  const twin = await world.deploy({ name: "twin" });
  const db = await world.earlier();
  await world.store.update((tx) => {
    const twinPairs = [create(TwinPairSchema, { firstId: db.id, secondId: twin.id })];
    tx.update("cluster", { ...world.control.cluster(), twinPairs });
  });
  await world.upgrade();
  assert.match(taskError(world.task(twin)), /^waiting for service db/);
});

test("stored pins leave the cluster object whole, over several transactions and an election", async (t) => {
  const world = await mixedSwarm(t);
  const pins = Array.from({ length: 1_200 }, (_, n) =>
    create(VolumePinSchema, {
      source: `v${n}`,
      serviceName: "removed",
      slot: 1n,
      nodeId: "n1",
      dataId: `d${n}`,
      generation: 2,
    }),
  );
  await world.store.update((tx) => writePins(tx, pins));
  const stop = world.store.onCommit((changes) => {
    if (changes[0]?.kind !== "pin") return;
    assert.equal(world.control.pins().length, pins.length);
    stop();
    world.elect();
  });
  await world.upgrade();
  assert.deepEqual([world.control.pins(), world.control.cluster().volumePins], [pins, []]);
});
