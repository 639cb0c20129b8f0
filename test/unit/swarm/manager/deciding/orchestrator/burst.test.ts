/** The orchestrator lets a client finish a series of requests before it plans their services. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { Transaction } from "../../../../../../src/swarm/store/transaction.ts";
import { createWorld, service } from "../../../support/world.ts";

async function swarm(t: TestContext) {
  const world = await createWorld();
  t.after(() => world.close());
  await world.addNode("n");
  let count = 0;
  const create = async (pauseMs: number) => {
    const { id } = await world.control.createService(service(1, { annotations: { name: `s${count++}` } }));
    await world.run(pauseMs);
    return id;
  };
  return { world, create, tasks: () => world.store.view.all("task").length };
}

test("a single request is planned at once, and so are requests with pauses between them", async (t) => {
  const { world, create, tasks } = await swarm(t);
  for (const expected of [1, 2, 3]) {
    await create(5);
    assert.equal(tasks(), expected);
    await world.run(300);
  }
});

test("the tasks of a stack are written in a few commits, however many services it has", async (t) => {
  const commitsFor = async (services: number) => {
    const { world, create, tasks } = await swarm(t);
    let commits = 0;
    world.store.onCommit((changes) => {
      if (changes.some(({ kind, action }) => kind === "task" && action === "create")) commits++;
    });
    for (let n = 0; n < services; n++) await create(20);
    assert.equal(tasks(), 1);
    await world.run(100);
    assert.equal(tasks(), services);
    return commits;
  };
  assert.deepEqual([await commitsFor(12), await commitsFor(120)], [2, 2]);
});

test("a burst survives a slow request, and an endless one holds no service for more than five seconds", async (t) => {
  const { world, create } = await swarm(t);
  for (const pauseMs of [20, 600]) await create(pauseMs);
  const held = await create(500);
  for (let n = 0; n < 8; n++) await create(500);
  assert.equal(world.wanted(held).length, 0);
  for (let n = 0; n < 2; n++) await create(500);
  assert.equal(world.wanted(held).length, 1);
});

test("another service's task is replaced during a burst", async (t) => {
  const { world, create } = await swarm(t);
  const id = await create(1_000);
  const failed = world.running(id)[0]?.id ?? "";
  await create(20);
  await create(20);
  world.exit(failed, 1);
  for (let n = 0; n < 20; n++) await create(20);
  assert.deepEqual(
    world.wanted(id).map((task) => task.id === failed),
    [false],
  );
});

test("requests are written in their order, and before the queued writes of the loops", async (t) => {
  const { world } = await swarm(t);
  const order: string[] = [];
  const names = (tx: Transaction) => tx.all("service").map(({ spec }) => spec?.annotations?.name ?? "");
  await Promise.all([
    world.store.update((tx) => order.push(...names(tx))),
    ...["a", "b"].map((name) => world.control.createService(service(1, { annotations: { name } }))),
  ]);
  assert.deepEqual(order, ["a", "b"]);
});
