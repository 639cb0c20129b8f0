/** The mechanism of the store's migrations, with migrations that only label services. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema, NodeSchema, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { sleep } from "../../../../../../src/base/time/clock.ts";
import { checkPromotable } from "../../../../../../src/swarm/manager/serving/control/roles.ts";
import { managerPlugin } from "../../../../../../src/swarm/manager/common/tasks.ts";
import { migrations } from "../../../../../../src/swarm/manager/deciding/migrations/list.ts";
import { startMigrator } from "../../../../../../src/swarm/manager/deciding/migrations/migrator.ts";
import type { Migration } from "../../../../../../src/swarm/manager/deciding/migrations/types.ts";
import { migrationNames, storedSchemaVersion } from "../../../../../../src/swarm/specs/schema-version.ts";
import { TooLarge } from "../../../../../../src/swarm/store/backend.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

const COMMIT_MS = 10;

/** Appends `mark` to the `startHold` of each service. */
const marking = (mark: string): Migration => ({
  name: mark as never,
  description: mark,
  *remaining(view) {
    for (const service of view.all("service")) {
      if (!service.startHold.includes(mark))
        yield { kind: "service", put: { ...service, startHold: service.startHold + mark } };
    }
  },
});

const describedWith = (schema: number | undefined) => ({
  engine: { plugins: [managerPlugin, ...(schema ? [{ type: "Schema", name: String(schema) }] : [])] },
});

/** A store of version 0, whose managers know these versions. Its worker knows none. */
async function swarm(t: TestContext, services: number, managers: (number | undefined)[]) {
  const clock = new VirtualClock(1_700_000_000_000);
  let isSlow = false;
  const backend = new MemoryBackend(() => (isSlow ? sleep(clock, COMMIT_MS) : Promise.resolve()));
  const store = await ObjectStore.open(backend, clock, nullLogger);
  t.after(() => store.close());
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "c" }));
    tx.create("node", create(NodeSchema, { id: "worker", description: describedWith(undefined) }));
    for (const [at, schema] of managers.entries())
      tx.create("node", create(NodeSchema, { id: `m${at}`, managerStatus: {}, description: describedWith(schema) }));
    for (let at = 0; at < services; at++) tx.create("service", create(ServiceSchema, { id: `s${at}` }));
  });
  isSlow = true;
  return {
    clock,
    backend,
    store,
    lead(list = [marking("a")]) {
      const migrator = startMigrator(store, clock, nullLogger, list);
      t.after(() => migrator.close());
      return migrator;
    },
    upgrade(id: string, schema: number) {
      const { description } = create(NodeSchema, { description: describedWith(schema) });
      void store.update((tx) => tx.update("node", { ...(tx.get("node", id) ?? assert.fail(id)), description }));
    },
    state: () => [storedSchemaVersion(store.view), ...new Set(store.view.all("service").map((s) => s.startHold))],
  };
}

test("the list has the announced migrations, in their order", () => {
  assert.deepEqual(
    migrations.map(({ name }) => name),
    migrationNames,
  );
});

test("each migration waits until all managers know it, and for no worker", async (t) => {
  const { clock, lead, state, store, upgrade } = await swarm(t, 2, [3, undefined, 1]);
  lead([marking("a"), marking("b"), marking("c")]);
  await clock.advanceAsync(60_000);
  assert.deepEqual(state(), [0, ""]);
  upgrade("m1", 3);
  await clock.advanceAsync(1_000);
  assert.deepEqual(state(), [1, "a"]);
  void store.update((tx) => tx.remove("node", "m2"));
  await clock.advanceAsync(1_000);
  assert.deepEqual(state(), [3, "abc"]);
});

test("the next leader completes an interrupted migration, and the version rises with the last write", async (t) => {
  const { clock, lead, state, store } = await swarm(t, 1_200, [1]);
  const commits: string[] = [];
  store.onCommit((changes) => commits.push(`${changes.length} writes, version ${storedSchemaVersion(store.view)}`));
  const first = lead();
  await clock.advanceAsync(1);
  first.close();
  await clock.advanceAsync(1_000);
  assert.deepEqual(state(), [0, "a", ""]);
  lead();
  await clock.advanceAsync(1_000);
  assert.deepEqual(state(), [1, "a"]);
  assert.deepEqual(commits, ["500 writes, version 0", "500 writes, version 0", "201 writes, version 1"]);
});

test("a migration covers what is written beside it, and overwrites none of it", async (t) => {
  const { clock, lead, store } = await swarm(t, 1_200, [1]);
  lead();
  await clock.advanceAsync(1);
  void store.update((tx) => {
    tx.create("service", create(ServiceSchema, { id: "late" }));
    tx.update("service", { ...(tx.get("service", "s700") ?? assert.fail()), stopped: true });
    tx.remove("service", "s800");
  });
  await clock.advanceAsync(1_000);
  const { view } = store;
  assert.equal(storedSchemaVersion(view), 1);
  assert.ok(view.all("service").every(({ startHold }) => startHold === "a"));
  assert.ok(view.get("service", "late") && view.get("service", "s700")?.stopped && !view.get("service", "s800"));
});

test("a transaction that is too large for the store is split", async (t) => {
  const { backend, clock, lead, state } = await swarm(t, 100, [1]);
  const commit = backend.commit.bind(backend);
  backend.commit = (writes) => (writes.length > 10 ? Promise.reject(new TooLarge()) : commit(writes));
  lead();
  await clock.advanceAsync(1_000);
  assert.deepEqual(state(), [1, "a"]);
});

test("an older node can be promoted only until the migration", async (t) => {
  const { clock, lead, store, upgrade } = await swarm(t, 1, [1, undefined]);
  const promote = () => checkPromotable(store.view.get("node", "worker") ?? assert.fail(), store.view);
  lead();
  promote();
  upgrade("m1", 1);
  await clock.advanceAsync(1_000);
  assert.throws(promote, /worker cannot be promoted until it is upgraded: the swarm's store has schema version 1/);
  upgrade("worker", 1);
  await clock.advanceAsync(1_000);
  promote();
});
