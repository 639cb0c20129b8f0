/** `skein service pin`, and what deploys, rollbacks and prunes do to a pinned database. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { forwardEvents } from "../../src/engine/swarm/events.ts";
import { isUp, isWanted } from "./invariants/observer.ts";
import { releaseIn } from "./invariants/specs.ts";
import { inject } from "./scenario/faults.ts";
import type { Definition } from "./scenario/workload.ts";
import { DATABASE, DatabaseWorld, database, VOLUME } from "./volume-moves/database.ts";

const onWorker = { ...database, constraint: "node.hostname==w1" } as const;
const toManagers = { constraint: "node.role==manager" } as const;

function command(world: DatabaseWorld, action: string, name = DATABASE) {
  if (action === "unpin") world.operator.history.push({ do: action, service: "a", at: world.cluster.now });
  return world.call("POST", `/skein/v1/services/${name}/${action}`);
}

const serviceOf = ({ cluster }: DatabaseWorld) => cluster.view.byName("service", DATABASE);
const messageOf = (world: DatabaseWorld) => serviceOf(world)?.updateStatus?.message ?? "";
const taskOf = (world: DatabaseWorld) => world.tasksOf(DATABASE).find(isUp);
const pass = ({ cluster }: DatabaseWorld, seconds = 30) => cluster.time.advanceAsync(seconds * 1000);

/** Returns the warnings. */
async function perform(world: DatabaseWorld, operation: Parameters<DatabaseWorld["perform"]>[0]): Promise<string> {
  const { length } = world.cluster.log;
  await world.perform(operation);
  await pass(world);
  return world.cluster.log
    .slice(length)
    .filter((line) => line.includes("warning: "))
    .join("\n");
}

const edit = (world: DatabaseWorld, change: Definition) =>
  perform(world, { do: "edit and deploy", service: "a", change });

test("a command's pin restarts nothing, and outlasts deploys, rollbacks and the service", () =>
  DatabaseWorld.run(1, { a: { ...database, stay: false }, b: { mode: "global" }, c: {} }, async (world) => {
    const [{ id, nodeId = "" } = {}, spec] = [taskOf(world), serviceOf(world)?.spec];
    const pins = [{ service: DATABASE, slot: 1, source: VOLUME, node: nodeId }];
    for (const _ of [1, 2])
      assert.deepEqual(await command(world, "pin"), { service: DATABASE, pinnedBy: ["command"], pins, warnings: [] });
    await pass(world);
    assert.deepEqual([taskOf(world)?.id, serviceOf(world)?.spec], [id, spec]);
    await assert.rejects(command(world, "pin", "app_b"), /cannot be pinned: it is global/);
    assert.match((await command(world, "pin", "app_c")).warnings[0], /has no task with a local volume/);

    await edit(world, { stay: true });
    assert.equal(await perform(world, { do: "rollback", service: "a" }), "");
    await perform(world, { do: "remove", service: "a" });
    await perform(world, { do: "drain", host: nodeId });
    assert.equal(await perform(world, { do: "deploy the first file" }), "");
    assert.equal(world.isRunning(), false);
    await perform(world, { do: "activate", host: nodeId });
    await world.isServed();

    await perform(world, { do: "remove", service: "a" });
    assert.deepEqual((await command(world, "unpin")).pinnedBy, []);
    await assert.rejects(command(world, "unpin", "app_x"), /not found/);
    await edit(world, { stay: false, replicas: 0 });
    assert.match((await command(world, "pin")).warnings[0], /app_a\.1 has no task that has run, so its earlier pin/);
  }));

test("a pin that ends with its label is reported, also in an automatic rollback", () =>
  DatabaseWorld.run(2, { a: { ...onWorker, stay: true, fromCompose: false } }, async (world) => {
    const events: string[] = [];
    assert.ok(world.cluster.leader);
    forwardEvents(world.cluster.leader.control, {
      emit: ({ action, attributes }) => {
        if (action.endsWith("pin")) events.push(attributes?.warning ? `${action} with a warning` : action);
      },
    });
    assert.match(await edit(world, { stay: false }), /no longer pinned.* skein service pin app_a/);
    await edit(world, { stay: true, program: "crashes while starting", onFailure: "rollback" });
    assert.deepEqual((await command(world, "pin")).pinnedBy, ["command"]);
    await command(world, "unpin");
    assert.deepEqual(events, ["unpin with a warning", "pin", "unpin with a warning", "pin", "unpin"]);
  }));

test("pinning a task that has left its data names the other copy", () =>
  DatabaseWorld.run(
    3,
    { a: database, b: { mount: "volume", stay: false, constraint: "node.hostname==w1" } },
    async (world) => {
      await perform(world, { do: "edit and deploy", service: "b", change: toManagers });
      const { warnings } = await command(world, "pin", "app_b");
      assert.match(warnings[0], /app_b\.1 is pinned to volume b_data on m\d, but .* on w1/);
    },
  ));

test("an update that excludes the data's node waits through crashes, elections, backups and drains, until a move", () =>
  DatabaseWorld.run(4, { a: { ...onWorker, secret: true } }, async (world) => {
    const first = taskOf(world);
    assert.match(await edit(world, { ...toManagers, secret: false }), /app_a\.1 is waiting.* on w1, .*service move/);
    inject(world.cluster, { fault: "leader change" });
    await pass(world);
    assert.equal(taskOf(world)?.id, first?.id);
    await assert.rejects(world.call("DELETE", "/secrets/app_key"), /in use by the following service: app_a/);
    inject(world.cluster, { fault: "container crash", host: "w1" });
    await pass(world);
    await perform(world, { do: "run a job", service: "a", access: "stopped" });
    await perform(world, { do: "drain", host: "w1" });
    await perform(world, { do: "activate", host: "w1" });
    await world.isServed();
    assert.deepEqual(taskOf(world)?.spec, first?.spec);
    assert.match(messageOf(world), /^update waiting for app_a\.1 to be moved or released/);

    await assert.rejects(world.move("w2"), /cannot run on w2/);
    await world.move("m2");
    await world.until("the update completes", () => messageOf(world) === "update completed");
    await world.isServed();
    assert.deepEqual(taskOf(world)?.spec, serviceOf(world)?.spec?.task);

    const moved = taskOf(world);
    assert.match(await perform(world, { do: "rollback", service: "a" }), /is waiting.* on m2/);
    assert.match(messageOf(world), /^manually requested rollback; waiting for app_a\.1/);
    await perform(world, { do: "rollback", service: "a" });
    assert.deepEqual([taskOf(world)?.id, messageOf(world)], [moved?.id, "rollback completed"]);
  }));

test("a failing release is not rolled back to a spec that was waiting", () =>
  DatabaseWorld.run(5, { a: onWorker }, async (world) => {
    await edit(world, toManagers);
    await edit(world, { ...onWorker, program: "crashes while starting", onFailure: "rollback" });
    assert.equal(messageOf(world), "rollback completed");
    await world.isServed();
  }));

test("other slots are updated, and a release stops only the task that waits", () =>
  DatabaseWorld.run(6, { a: database, b: { stay: true, mount: "volume per slot", replicas: 4 } }, async (world) => {
    const tasks = () => world.tasksOf("app_b").filter(isWanted);
    const slotOn = (node: string) => tasks().find(({ nodeId }) => nodeId === node)?.slot;
    const outdated = () => tasks().flatMap(({ spec, nodeId }) => (releaseIn(spec) === "RELEASE=0" ? nodeId : []));
    await perform(world, { do: "edit and deploy", service: "b", change: toManagers });
    assert.deepEqual(outdated().sort(), ["w1", "w2"]);
    await assert.rejects(command(world, `release?slot=${slotOn("m1")}`, "app_b"), /is running with/);
    const slots = [slotOn("w1"), slotOn("w2")];
    await perform(world, { do: "drain", host: "w2" });
    for (const slot of slots) await perform(world, { do: "release", service: "b", slot: Number(slot) });
    assert.deepEqual([outdated(), tasks().filter(isUp).length], [[], 4]);
  }));

test("a moved slot whose version cannot run on the target does not stay down until its turn", () => {
  const b = { stay: true, mount: "volume per slot", replicas: 3, constraint: "node.hostname!=m1", delay: 600 } as const;
  return DatabaseWorld.run(8, { a: database, b }, async (world) => {
    const slotOn = (node: string) => world.tasksOf("app_b").find((task) => isUp(task) && task.nodeId === node)?.slot;
    await perform(world, { do: "edit and deploy", service: "b", change: toManagers });
    const slot = slotOn("w1");
    await command(world, `move?slot=${slot}&node=m1`, "app_b");
    await pass(world, 60);
    assert.equal(slotOn("m1"), slot);
  });
});

test("pruning spares a database at 0 replicas on a node that is cut off, until its service is removed", () =>
  DatabaseWorld.run(7, { a: onWorker }, async (world) => {
    const { machine } = world.cluster.host("w1");
    const left = () => [machine.volumes.has(VOLUME), machine.images.records.size > 0];
    await perform(world, { do: "scale", service: "a", replicas: 0 });
    inject(world.cluster, { fault: "partition", host: "w1", seconds: 45 });
    await perform(world, { do: "prune", host: "w1" });
    assert.deepEqual(left(), [true, true]);
    await pass(world, 60);
    await perform(world, { do: "remove", service: "a" });
    await perform(world, { do: "prune", host: "w1" });
    assert.deepEqual(left(), [false, false]);
  }));
