/** The migration "volumes", which completes before the loops start. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import { type Cluster, TwinPairSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { taskError } from "../../../../../../src/swarm/status/service-status.ts";
import { databaseSwarm, force, type Options, scale, UNPINNED, volume } from "../../../support/stateful.ts";

/** A swarm whose services have no pin until the upgrade, as under 0.6 or Docker. */
async function earlierSwarm(t: TestContext) {
  const world = await databaseSwarm(t);
  return Object.assign(world, {
    earlier: (options: Options = {}) => world.deploy({ ...options, labels: UNPINNED }),
    async upgrade(fields: Partial<Cluster> = {}) {
      await world.upgradeFrom((tx) => {
        for (const { id } of tx.all("pin")) tx.remove("pin", id);
        for (const stored of tx.all("service")) {
          const service = structuredClone(stored);
          Object.assign(service.spec?.annotations ?? {}, { labels: {} });
          tx.update("service", service);
        }
        tx.update("cluster", { ...world.control.cluster(), ...fields });
      });
      await world.run(5_000);
    },
    pinned: () =>
      world.control
        .pins()
        .map((pin) => `${pin.serviceName}.${pin.slot} ${pin.source} ${pin.nodeId}`)
        .sort(),
    runningIds: () => world.control.services().flatMap(({ id }) => world.running(id).map((task) => task.id)),
  });
}

test("the migration pins slots where they serve, restarts nothing, and admits those that have run", async (t) => {
  const world = await earlierSwarm(t);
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
  const world = await earlierSwarm(t);
  const db = await world.deploy({ startFirst: true, labels: UNPINNED });
  const { nodeId } = world.task(db);
  world.startMs = 30_000;
  await world.update(db, force);
  assert.equal(new Set(world.nodesOf(db)).size, 2);
  await world.upgrade();
  await world.run(120_000);
  assert.deepEqual(world.pinned(), [`db.1 data ${nodeId}`]);
  assert.deepEqual(
    world.running(db.id).map((task) => task.nodeId),
    [nodeId],
  );
});

test("a twin that waits continues to wait", async (t) => {
  const world = await earlierSwarm(t);
  const db = await world.earlier();
  for (const id of ["n1", "n2", "n3"]) await world.setNode(id, { availability: NodeSpec_Availability.PAUSE });
  const twin = await world.earlier({ name: "twin" });
  await world.upgrade({ twinPairs: [create(TwinPairSchema, { firstId: db.id, secondId: twin.id })] });
  assert.match(taskError(world.task(twin)), /^waiting for service db/);
});

test("stored pins leave the cluster object whole, over several transactions", async (t) => {
  const world = await earlierSwarm(t);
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
  await world.upgrade({ volumePins: pins });
  assert.deepEqual([world.control.pins(), world.control.cluster().volumePins], [pins, []]);
});
