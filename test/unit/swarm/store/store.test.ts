import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { type OnEntries, TooLarge } from "../../../../src/swarm/store/backend.ts";
import { EtcdBackend } from "../../../../src/swarm/store/etcd/backend.ts";
import { type StoreChange, ObjectStore } from "../../../../src/swarm/store/store.ts";
import { MemoryBackend } from "../../../../src/swarm/store/memory-backend.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const net = (id: string, name = id) => create(NetworkSchema, { id, spec: { annotations: { name } } });
const task = (id: string, serviceId: string, nodeId = "") => create(TaskSchema, { id, serviceId, nodeId });

async function open(backend = new MemoryBackend()) {
  return { backend, store: await ObjectStore.open(backend, new VirtualClock(1000), nullLogger) };
}

test("updates made together share one commit and see each other", async () => {
  const { backend, store } = await open(new MemoryBackend(() => new Promise((done) => setImmediate(done))));
  const first = store.update((tx) => tx.create("network", net("a")));
  const rest = Promise.all([
    store.update((tx) => tx.create("network", net("b"))),
    store.update((tx) => tx.get("network", "a")?.id),
    assert.rejects(
      store.update((tx) => {
        tx.create("network", net("gone"));
        tx.create("network", net("c", "B"));
      }),
      /name conflicts with an existing object/,
    ),
  ]);
  assert.equal(store.view.get("network", "a"), undefined, "not visible before it is durable");
  await first;
  const [, seen] = await rest;
  assert.equal(seen, "a");
  assert.equal(backend.commits, 1);
  assert.equal(store.view.get("network", "gone"), undefined);
  assert.equal(store.view.byName("network", "B")?.id, "b");
});

test("what is too large together is committed in parts; what is too large alone is left out or refused", async () => {
  class Small extends MemoryBackend {
    override async commit(writes: Parameters<MemoryBackend["commit"]>[0]) {
      const size = writes.reduce((sum, { id }) => sum + Number(id.split("-")[1]), 0);
      if (size > 10) throw new TooLarge();
      return super.commit(writes);
    }
  }
  const { store } = await open(new Small());
  const sizes = [3, 4, 99, 5, 2, 9, 1, 10];
  await store.batch(sizes, (tx, size) => void tx.create("network", net(`n-${size}`)));
  const kept = () =>
    store.view
      .all("network")
      .map(({ id }) => Number(id.split("-")[1]))
      .sort((a, b) => a - b);
  assert.deepEqual(kept(), [1, 2, 3, 4, 5, 9, 10]);
  const updates = [6, 7, 50, 8].map((size) => store.update((tx) => tx.create("network", net(`n-${size}`))));
  const results = await Promise.allSettled(updates);
  assert.deepEqual(
    results.map(({ status }) => status),
    ["fulfilled", "fulfilled", "rejected", "fulfilled"],
  );
  assert.deepEqual(kept(), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
});

test("an update from an old version is refused, also within one commit", async () => {
  const { store } = await open();
  const old = await store.update((tx) => tx.create("network", net("a"))).then(() => store.view.get("network", "a"));
  assert.ok(old);
  const results = await Promise.allSettled([
    store.update((tx) => tx.update("network", old)),
    store.update((tx) => tx.update("network", old)),
  ]);
  assert.deepEqual(
    results.map((result) => result.status),
    ["fulfilled", "rejected"],
  );
  await assert.rejects(
    store.update((tx) => tx.update("network", old)),
    /update out of sequence/,
  );
});

test("indexes follow their objects, in and out of transactions", async () => {
  const { store } = await open();
  await store.update((tx) => {
    tx.create("task", task("t1", "s1"));
    tx.create("task", task("t2", "s1", "n1"));
    assert.equal(tx.tasksOfService("s1").length, 2);
  });
  await store.update((tx) => {
    const t1 = tx.get("task", "t1");
    assert.ok(t1);
    tx.update("task", { ...t1, nodeId: "n1" });
    assert.equal(tx.tasksOfNode("n1").length, 2);
    tx.remove("task", "t2");
    assert.deepEqual(
      tx.tasksOfNode("n1").map((t) => t.id),
      ["t1"],
    );
  });
  assert.deepEqual(
    store.view.tasksOfNode("n1").map((t) => t.id),
    ["t1"],
  );
  assert.equal(store.view.tasksOfService("s1").length, 1);
});

test("two stores on one backend see each other's changes and never both win", async () => {
  const backend = new MemoryBackend();
  const { store: a } = await open(backend);
  const { store: b } = await open(backend);
  const seen: StoreChange[] = [];
  b.onCommit((changes) => seen.push(...changes));
  await a.update((tx) => tx.create("task", task("t", "s")));
  await new Promise((done) => setImmediate(done));
  assert.equal(seen[0]?.action, "create");
  const count = (store: ObjectStore) =>
    store.update((tx) => {
      const t = tx.get("task", "t");
      assert.ok(t);
      tx.update("task", { ...t, slot: t.slot + 1n });
    });
  await Promise.all(Array.from({ length: 20 }, (_, i) => count(i % 2 ? a : b)));
  await new Promise((done) => setImmediate(done));
  assert.equal(a.view.get("task", "t")?.slot, 20n);
  assert.equal(b.view.get("task", "t")?.slot, 20n);
});

test("a watch whose history was compacted gets a full snapshot, and missing objects are removed", async () => {
  const backend = new MemoryBackend();
  let deliver: OnEntries | undefined;
  const watch: typeof backend.watch = (revision, onEntries) => {
    deliver = onEntries;
    return backend.watch(revision, onEntries);
  };
  const store = await ObjectStore.open(
    { load: () => backend.load(), commit: (w) => backend.commit(w), watch },
    new VirtualClock(),
    nullLogger,
  );
  await store.update((tx) => {
    tx.create("network", net("a"));
    tx.create("network", net("b"));
  });
  const { entries, revision } = await backend.load();
  const seen: string[] = [];
  store.onCommit((changes) => seen.push(...changes.map(({ action, object }) => `${action} ${object.id}`)));
  deliver?.(
    entries.filter(({ id }) => id === "b"),
    revision + 5n,
    true,
  );
  assert.deepEqual(seen, ["remove a"]);
  assert.equal(store.revision, revision + 5n);
});

test("etcd: a change of its leader does not fail the first reading", async () => {
  const failures = [
    new GrpcError(status.UNAVAILABLE, "etcdserver: leader changed"),
    new GrpcError(status.UNKNOWN, "raft proposal dropped"),
    new GrpcError(status.UNKNOWN, "Received HTTP status code 200"),
  ];
  const range = async () => {
    if (failures.length > 0) throw failures.pop();
    return { header: { revision: 7n }, kvs: [], more: false };
  };
  const backend = new EtcdBackend(() => ({ kv: { range } }) as never, "node1", systemClock, nullLogger);
  assert.deepEqual(await backend.load(), { revision: 7n, entries: [] });
});
