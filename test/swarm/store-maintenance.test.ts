/** A store that fills up, on a real etcd with a small quota. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ConfigSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { ConfigSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { systemClock } from "../../src/base/time/clock.ts";
import { unavailable } from "../../src/base/errors.ts";
import { nullLogger } from "../../src/base/log.ts";
import { type ControlProxyOptions, createControlProxy } from "../../src/swarm/manager/host/control-proxy.ts";
import { StoreMaintenance, stepsFor } from "../../src/swarm/manager/membership/store/store-maintenance.ts";
import { EtcdBackend } from "../../src/swarm/store/etcd/backend.ts";
import { connectEtcd } from "../../src/swarm/store/etcd/client.ts";
import { EtcdSupervisor } from "../../src/swarm/store/etcd/supervisor.ts";
import { versionOf } from "../../src/swarm/store/objects.ts";
import { ObjectStore } from "../../src/swarm/store/store.ts";
import { eventually, hold } from "../support/wait.ts";
import { CLUSTER, createWorld, service } from "../unit/swarm/support/world.ts";
import { managerState } from "../unit/swarm/support/manager-state.ts";

const MiB = 2 ** 20;

test("a filling store is compacted, and defragmented when half of its pages are free", () => {
  const steps = (size: number, used: number, alarm = false) =>
    stepsFor({ dbSize: BigInt(size), dbSizeInUse: BigInt(used) }, 100, alarm).join();
  assert.equal(steps(40, 1), "");
  assert.equal(steps(60, 40), "");
  assert.equal(steps(60, 20), "defragment");
  assert.equal(steps(80, 75), "compact,defragment");
  assert.equal(steps(10, 10, true), "compact,defragment");
});

test("a watch that was interrupted learns of a removal at the compacted revision", async (t) => {
  const { stateDir, credentials } = await managerState(t);
  const common = { clock: systemClock, log: nullLogger };
  const etcd = await EtcdSupervisor.start({
    stateDir,
    name: "node1",
    binary: "etcd",
    forceNewCluster: false,
    ...common,
  });
  await using parts = new AsyncDisposableStack();
  parts.defer(() => etcd.stop());
  const client = connectEtcd(etcd.address, credentials);
  parts.defer(() => client.close());
  const open = async (name: string, watch: typeof client.watch.watch) => {
    const backend = new EtcdBackend(() => ({ ...client, watch: { watch } }), name, systemClock, nullLogger);
    parts.defer(() => backend.close());
    return parts.adopt(await ObjectStore.open(backend, systemClock, nullLogger), (store) => store.close());
  };
  const leader = await open("node1", client.watch.watch);
  await leader.update((tx) =>
    tx.create("config", create(ConfigSchema, { id: "c", spec: { annotations: { name: "c" } } })),
  );
  let isConnected = false;
  const follower = await open("node2", (options) =>
    isConnected ? client.watch.watch(options) : assert.fail("no etcd"),
  );
  await leader.update((tx) => tx.remove("config", "c"));
  await client.kv.compact({ revision: leader.revision, physical: true });
  assert.ok(follower.view.get("config", "c"));
  isConnected = true;
  await eventually("the follower sees the removal", () => !follower.view.get("config", "c"));
});

test("a full store warns, refuses new objects and recovers after removals, even with etcd's alarm raised", async (t) => {
  const { stateDir, credentials } = await managerState(t);
  const quotaBytes = 40 * MiB;
  const etcd = await EtcdSupervisor.start({
    stateDir,
    name: "node1",
    binary: "etcd",
    forceNewCluster: false,
    quotaBytes,
    clock: systemClock,
    log: nullLogger,
  });
  await using parts = new AsyncDisposableStack();
  parts.defer(() => etcd.stop());
  const client = connectEtcd(etcd.address, credentials);
  parts.defer(() => client.close());
  const backend = new EtcdBackend(() => client, "node1", systemClock, nullLogger);
  parts.defer(() => backend.close());
  const store = await ObjectStore.open(backend, systemClock, nullLogger);
  parts.defer(() => store.close());
  const maintenance = new StoreMaintenance({
    client: () => client,
    turn: () => 0,
    quotaBytes,
    clock: systemClock,
    log: nullLogger,
  });
  parts.defer(() => maintenance.close());
  const data = new Uint8Array(MiB);
  const put = (id: string) =>
    store.update((tx) => {
      const spec = create(ConfigSpecSchema, { annotations: { name: id }, data });
      const known = tx.get("config", id);
      if (known) tx.update("config", { ...known, spec });
      else tx.create("config", create(ConfigSchema, { id, spec }));
    });

  const refusal = () => maintenance.refusal?.message ?? "";
  const check = async () => {
    // etcd counts its pages when it writes them, ten times a second.
    await hold("the interval between checks", 300);
    await maintenance.check();
  };

  // Rewriting the same key creates only history, which can be compacted.
  for (let i = 0; i < 13; i++) await put("same");
  await check();
  assert.equal(maintenance.warning, undefined);
  for (let i = 0; i < 16; i++) await put(`c${i}`);
  await check();
  assert.match(
    maintenance.warning ?? "",
    /^WARNING: the swarm store is 8\d% full .* remove configs, secrets and services/,
  );
  assert.equal(refusal(), "");
  for (let i = 16; i < 20; i++) await put(`c${i}`);
  await check();
  assert.match(refusal(), /the swarm store is full .* remove configs, secrets or services/);

  // History grew faster than the maintenance interval, so etcd refuses all writes.
  await assert.rejects(async () => {
    for (let i = 0; i < 30; i++) await put("same");
  }, /database space exceeded/);
  await check();
  for (let i = 0; i < 20; i++) await store.update((tx) => tx.remove("config", `c${i}`));
  await check();
  assert.equal(maintenance.warning, undefined);
  await put("new");
  assert.equal(store.view.get("config", "new")?.id, "new");
});

test("what users create is refused while the store is full; what is there can be changed and removed", async () => {
  const world = await createWorld();
  await world.addNode("n1");
  const { id } = await world.control.createService(service(1));
  const full = unavailable("the swarm store is full");
  const maintenance = { refusal: full, warning: "WARNING: full" };
  const leadership = { leaderServices: { control: world.control }, confirm: async () => true };
  const parts = {
    store: world.store,
    clusterId: CLUSTER,
    clock: world.clock,
    refusal: () => undefined,
    leadership,
    maintenance,
  };
  const control = createControlProxy({ ...parts, faults: () => [] } as unknown as ControlProxyOptions);
  assert.deepEqual(control.warnings(), ["WARNING: full"]);
  await assert.rejects(control.createService(service(1)), full);
  const known = control.service(id);
  assert.ok(known?.spec);
  await control.updateService(id, versionOf(known), service(0, { annotations: known.spec.annotations }), false);
  await control.removeService(id);
  assert.equal(control.service(id), undefined);
  world.close();
});
