/** The store on a real etcd. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { systemClock } from "../../src/base/time/clock.ts";
import { nullLogger } from "../../src/base/log.ts";
import { signCsr } from "../../src/swarm/ca/certificates.ts";
import { EtcdBackend } from "../../src/swarm/store/etcd/backend.ts";
import { connectEtcd } from "../../src/swarm/store/etcd/client.ts";
import { EtcdSupervisor } from "../../src/swarm/store/etcd/supervisor.ts";
import { versionOf } from "../../src/swarm/store/objects.ts";
import { ObjectStore } from "../../src/swarm/store/store.ts";
import { managerState } from "../unit/swarm/support/manager-state.ts";

const net = (id: string, name = id) => create(NetworkSchema, { id, spec: { annotations: { name } } });
const task = (id: string, serviceId: string, nodeId = "") => create(TaskSchema, { id, serviceId, nodeId });

test("etcd: survives its own death and ours", async (t) => {
  const { stateDir, credentials } = await managerState(t);
  const options = {
    stateDir,
    name: "node1",
    binary: "etcd",
    forceNewCluster: false,
    clock: systemClock,
    log: nullLogger,
  };
  const etcd = await EtcdSupervisor.start(options);
  try {
    const client = connectEtcd(etcd.address, credentials);
    const backend = new EtcdBackend(() => client, "node1", systemClock, nullLogger);
    const store = await ObjectStore.open(backend, systemClock, nullLogger);
    await store.update((tx) => tx.create("network", net("a")));
    const pid = etcd.pid;
    assert.ok(pid);
    process.kill(pid, "SIGKILL");
    const many = Array.from({ length: 700 }, (_, i) => i);
    await store.batch(many, (tx, i) => tx.create("task", task(`t${i}`, "s")));
    assert.notEqual(etcd.pid, pid);
    await store.update((tx) => tx.remove("network", "a"));
    assert.equal(store.view.all("task").length, 700);
    // Another store, as after a crash of ours: etcd is adopted and everything is there.
    const adopted = await EtcdSupervisor.start(options);
    assert.equal(adopted.pid, etcd.pid);
    const other = connectEtcd(adopted.address, credentials);
    const backend2 = new EtcdBackend(() => other, "node1", systemClock, nullLogger);
    const again = await ObjectStore.open(backend2, systemClock, nullLogger);
    assert.equal(again.view.all("task").length, 700);
    assert.equal(again.view.get("network", "a"), undefined);
    const t = store.view.get("task", "t1");
    assert.ok(t);
    assert.equal(versionOf(t), versionOf(again.view.get("task", "t1") ?? t));
    await again.update((tx) => tx.create("network", net("b")));
    await store.update((tx) => tx.get("network", "b") ?? tx.create("network", net("b")));
    assert.equal(store.view.byName("network", "b")?.id, "b");
    for (const part of [backend, backend2, store, again, client, other]) part.close();
    await adopted.stop();
  } finally {
    await etcd.stop();
  }
});

test("etcd: a worker's certificate does not open the store", async (t) => {
  const { stateDir, root, csrPem, credentials } = await managerState(t);
  const etcd = await EtcdSupervisor.start({
    stateDir,
    name: "node1",
    binary: "etcd",
    forceNewCluster: false,
    clock: systemClock,
    log: nullLogger,
  });
  try {
    const worker = await signCsr({ root, csrPem, cn: "node2", ou: "swarm-worker", o: "c" });
    const identity = { cn: "node2", ou: "swarm-worker", o: "c" };
    const client = connectEtcd(etcd.address, {
      rootPem: root.certPem,
      certPem: worker,
      keyPem: credentials.keyPem,
      identity,
      dataKeys: [],
    });
    await assert.rejects(client.kv.range({ key: new Uint8Array([1]) }, { timeoutMs: 2000 }));
    client.close();
  } finally {
    await etcd.stop();
  }
});
