/** The host name of a Compose project's pinned replica. The invariant in `invariants/host-names.ts` covers generated scenarios. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { hostnameOf } from "./invariants/host-names.ts";
import { isUp } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import { DATABASE, DatabaseWorld, database } from "./volume-moves/database.ts";

function findContainer(world: DatabaseWorld) {
  const task = world.tasksOf(DATABASE).find(isUp);
  return task && world.cluster.host(task.nodeId).machine.running.find(({ taskId }) => taskId === task.id);
}

const runningContainer = (world: DatabaseWorld) => findContainer(world) ?? assert.fail("no task runs");

/** Returns the host name of the task that replaces the running one. */
async function hostnameAfter(world: DatabaseWorld, action: () => unknown): Promise<string> {
  const before = findContainer(world);
  await action();
  await world.until("another task runs", () => ![undefined, before].includes(findContainer(world)));
  await world.cluster.time.advanceAsync(20_000);
  return hostnameOf(runningContainer(world));
}

const crash = (world: DatabaseWorld) => {
  const container = runningContainer(world);
  world.cluster.host(container.host).machine.exit(container, 1);
};

test("a pinned replica keeps its host name through a crash, an update, a rollback, a move and its service's removal", () =>
  DatabaseWorld.run(1, { a: { ...database, fromCompose: true } }, async (world) => {
    const name = hostnameOf(runningContainer(world));
    const redeploy = async () => {
      await world.perform({ do: "remove", service: "a" });
      await world.perform({ do: "deploy the first file" });
    };
    for (const action of [
      () => crash(world),
      () => world.perform({ do: "rebuild and deploy", service: "a" }),
      () => world.perform({ do: "rollback", service: "a" }),
      () => world.move(world.otherNode()),
      redeploy,
    ])
      assert.equal(await hostnameAfter(world, action), name, String(action));
  }));

test("a new leader records the name of a task that an earlier version started, and restarts nothing", () =>
  DatabaseWorld.run(2, { a: { ...database, fromCompose: true } }, async (world) => {
    const container = runningContainer(world);
    const recorded = () => world.swarm.pins[0]?.taskHostname;
    await world.finish(
      (world.cluster.leader ?? assert.fail("no leader")).store.update((tx) => {
        for (const record of tx.all("pin"))
          tx.update("pin", { ...record, pins: record.pins.map((pin) => ({ ...pin, taskHostname: "" })) });
      }),
    );
    assert.equal(recorded(), "");
    inject(world.cluster, { fault: "leader change" });
    await world.cluster.time.advanceAsync(30_000);
    assert.deepEqual([recorded(), runningContainer(world)], [hostnameOf(container), container]);
  }));

test("the tasks of a service that skein deploy did not create are named after their containers", () =>
  DatabaseWorld.run(3, { a: { ...database, stay: false } }, async (world) => {
    await world.call("POST", `/skein/v1/services/${DATABASE}/pin`);
    assert.equal(await hostnameAfter(world, () => crash(world)), runningContainer(world)?.id.slice(0, 12));
  }));
