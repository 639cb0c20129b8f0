/** Which copy of a volume is current, after rejoins, clones and restores. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { copyFindings } from "../../src/diagnostics/health/copy-findings.ts";
import { isLong } from "../support/long-form.ts";
import { RESTORED_ROWS } from "./fakes/disk.ts";
import { isUp, reasonOf } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import type { Definition } from "./scenario/workload.ts";
import { DATABASE, DatabaseWorld, database, VOLUME } from "./volume-moves/database.ts";
import { disturb, faults, restores } from "./volume-moves/disturbances.ts";

const pass = (world: DatabaseWorld, seconds: number) => world.cluster.time.advanceAsync(seconds * 1000);
const pinsOf = (world: DatabaseWorld) => world.swarm.pins;
const warnings = (world: DatabaseWorld) =>
  copyFindings(world.cluster.view.all("node"), pinsOf(world)).map(({ code, name }) => `${code} ${name}`);
const waitsFor = (world: DatabaseWorld, reason: RegExp, name = DATABASE) =>
  world.until(`it shows ${reason}`, () => world.tasksOf(name).some((task) => reason.test(reasonOf(task))));
const repin = (world: DatabaseWorld, query: string, name = DATABASE) =>
  world.call("POST", `/skein/v1/services/${name}/repin?slot=1&node=${query}`);

async function moveTo(world: DatabaseWorld, node: string): Promise<void> {
  await world.move(node);
  await world.settle();
  await world.until("it runs there", () => world.pinnedTo === node && world.isRunning());
}

/** The database runs on w1, and may run anywhere. */
function onWorker(seed: number, play: (world: DatabaseWorld) => Promise<void>, b?: Definition): Promise<void> {
  return DatabaseWorld.run(
    seed,
    { a: { ...database, constraint: "node.hostname==w1" }, ...(b && { b }) },
    async (world) => {
      await world.perform({ do: "edit and deploy", service: "a", change: { constraint: undefined as never } });
      await pass(world, 12);
      await play(world);
    },
  );
}

async function cloneToW2(world: DatabaseWorld): Promise<void> {
  world.abandon("w2");
  await world.perform({ do: "clone", host: "w1" });
}

async function lose(world: DatabaseWorld, host: string, fault: "partition" | "power loss"): Promise<void> {
  inject(world.cluster, { fault, host, seconds: 90 });
  world.abandon(host);
  await waitsFor(world, /^waiting for node/);
}

async function restoreElsewhere(world: DatabaseWorld): Promise<void> {
  await world.perform({ do: "release", service: "a", hold: true });
  await world.perform({ do: "run a job", service: "a", access: "replace" });
  await world.until("it is restored", () => world.acknowledged > RESTORED_ROWS);
}

/** The old copy's rows are the acknowledged ones from when it is in place. */
function restoreOldCopy(world: DatabaseWorld, host: string, more = "") {
  const { old } = world.disk(host);
  const copy = old.at(-1) ?? assert.fail(`${host} has no old copy`);
  if (world.pinnedTo !== host) world.abandon(world.pinnedTo);
  const off = world.cluster.points.on(() => {
    if (old.includes(copy)) return;
    world.acknowledged = copy.rows;
    off();
  });
  return world.call("POST", `/skein/v1/old-copies/${copy.id}/restore?node=${host}${more}`);
}

/** Makes w1 a node of an earlier version, whose pin has no identity. */
async function withoutIdentity(world: DatabaseWorld): Promise<void> {
  const host = world.cluster.host("w1");
  await world.perform({ do: "scale", service: "a", replicas: 0 });
  await pass(world, 5);
  await world.perform({ do: "release", service: "a" });
  host.lacksFeatures.add("volume-identity");
  host.disk.snapshot(VOLUME)(host.disk);
  inject(world.cluster, { fault: "daemon restart", host: "w1", seconds: 1 });
  await pass(world, 10);
  await world.perform({ do: "deploy the first file" });
  await world.isServed();
  await world.perform({ do: "deploy" });
  await pass(world, 10);
  assert.equal(pinsOf(world)[0]?.dataId, "");
}

test("a pin gets its identity when its node is upgraded, and nothing restarts", () =>
  onWorker(1, async (world) => {
    await withoutIdentity(world);
    const running = () => world.tasksOf(DATABASE).find(isUp)?.id;
    const before = running();
    world.cluster.host("w1").lacksFeatures.clear();
    inject(world.cluster, { fault: "daemon restart", host: "w1", seconds: 1 });
    await pass(world, 15);
    assert.deepEqual([pinsOf(world)[0]?.dataId, running()], [world.disk("w1").recordOf(VOLUME)?.dataId, before]);
  }));

test("the slots that share a volume follow a host that rejoins, once its old node is known to be gone", () =>
  onWorker(
    2,
    async (world) => {
      const host = world.cluster.host("w1");
      await world.finish(host.rejoin());
      await waitsFor(world, /node w1-2 has a copy: .* run 'docker node rm w1'$/);
      await world.call("DELETE", "/nodes/w1?force=1");
      await world.isServed();
      await world.finish(host.rejoin(true));
      await world.until("both run", () => world.isRunning() && world.isRunning("app_b"));
      assert.deepEqual(
        pinsOf(world).map(({ nodeId, generation }) => `${nodeId} ${generation}`),
        ["w1-3 1", "w1-3 1"],
      );
      assert.equal(world.tasksOf(DATABASE).find(isUp)?.volumeWarning, "");
    },
    { ...database, constraint: "node.hostname==w1" },
  ));

test("a bind mount follows a rejoin with one command", () =>
  onWorker(
    3,
    async (world) => {
      await assert.rejects(repin(world, "w2", "app_b"), /is running with bind mount \/srv\/b on w1/);
      await world.finish(world.cluster.host("w1").rejoin(true));
      await waitsFor(world, /run 'skein service repin app_b\.1 w1-2'$/, "app_b");
      assert.deepEqual((await repin(world, "w1", "app_b")).repinned, [{ service: "app_b", slot: 1, source: "/srv/b" }]);
      await world.until("it runs", () => world.isRunning("app_b"));
      assert.deepEqual((await repin(world, "w1", "app_b")).repinned, []);
    },
    { stay: true, mount: "directory", constraint: "node.hostname==w1" },
  ));

test("a clone only causes a warning; after a rejoin the operator chooses, and only a move supersedes it", () =>
  onWorker(4, async (world) => {
    await cloneToW2(world);
    assert.deepEqual([warnings(world), world.pinnedTo, world.isRunning()], [["volume-cloned w2"], "w1", true]);
    await assert.rejects(repin(world, "w2"), /w1 is up and has the current copy/);
    await world.perform({ do: "rejoin", host: "w1", announced: true });
    await waitsFor(world, /was cloned.* w2 or w1 with 'skein service repin app_a\.1 NODE'$/);
    await assert.rejects(repin(world, "m1"), /m1 has no volume uploads/);
    await assert.rejects(repin(world, ""), /name is empty/);
    await assert.rejects(repin(world, "w9"), /w9 not found/);
    await repin(world, "w1");
    await world.isServed();
    await pass(world, 10);
    assert.deepEqual(warnings(world), ["volume-cloned w2"]);
    await moveTo(world, "m1");
    await world.until("the clone is an old copy", () => world.disk("w2").old.length === 1);
  }));

test("a clone that was deleted no longer keeps a pin from following", () =>
  onWorker(5, async (world) => {
    await cloneToW2(world);
    world.cluster.host("w2").machine.volumes.delete(VOLUME);
    await pass(world, 10);
    await world.perform({ do: "rejoin", host: "w1" });
    await world.isServed();
  }));

test("a volume of the same name is neither followed nor superseded, and repin takes it only with force", () =>
  onWorker(6, async (world) => {
    world.abandon("w2");
    world.cluster.host("w2").machine.volumes.set(VOLUME, Symbol("other data"));
    await world.perform({ do: "scale", service: "a", replicas: 0 });
    await pass(world, 5);
    world.cluster.host("w1").suffer("power loss", 1e9);
    await world.call("DELETE", "/nodes/w1?force=1");
    await assert.rejects(repin(world, "w2"), /is not known to have the data of app_a\.1: add --force/);
    await repin(world, "w2&force=1");
    await pass(world, 5);
    const [pin] = pinsOf(world);
    assert.deepEqual([pin?.nodeId, pin?.dataId], ["w2", world.disk("w2").recordOf(VOLUME)?.dataId]);
    assert.notEqual(pin?.dataId, world.disk("w1").recordOf(VOLUME)?.dataId);
  }));

test("a release supersedes nothing, nor does a move of the data that the slot has afterwards", () =>
  onWorker(7, async (world) => {
    await lose(world, "w1", "power loss");
    world.acknowledged = 0;
    await world.perform({ do: "release", service: "a" });
    await world.isServed();
    await moveTo(world, world.pinnedTo === "m1" ? "m2" : "m1");
    await pass(world, 30);
    assert.deepEqual([world.disk("w1").isMountable(VOLUME), warnings(world)], [true, []]);
  }));

for (const isUpgraded of [false, true]) {
  test(`a node that returns after a restore elsewhere keeps an old copy${isUpgraded ? ", also if it was upgraded meanwhile" : ""}`, () =>
    onWorker(8, async (world) => {
      if (isUpgraded) await withoutIdentity(world);
      await lose(world, "w1", isUpgraded ? "power loss" : "partition");
      world.cluster.host("w1").lacksFeatures.clear();
      await restoreElsewhere(world);
      await world.until("it has a tombstone", () => world.disk("w1").tombstones.has(VOLUME));
      assert.deepEqual(
        world.disk("w1").old.map(({ movedTo }) => movedTo),
        [world.pinnedTo],
      );
    }));
}

test("restored managers wait for the nodes' reports, and a newer generation outranks their pin", () =>
  onWorker(9, async (world) => {
    await lose(world, "w1", "power loss");
    await world.perform({ do: "back up" });
    await restoreElsewhere(world);
    const home = world.pinnedTo;
    await world.cluster.time.advanceAsync(world.cluster.faultyUntil - world.cluster.now - 500);
    world.cluster.network.delays.set(home, 1_200);
    await world.perform({ do: "restore" });
    await world.until("it has a tombstone", () => world.disk("w1").tombstones.has(VOLUME));
    await world.isServed();
    assert.equal(world.pinnedTo, home);
  }));

test("a tombstone makes restored managers wait for the node that has the data", () =>
  onWorker(10, async (world) => {
    await world.perform({ do: "back up" });
    await moveTo(world, "w2");
    inject(world.cluster, { fault: "power loss", host: "w2", seconds: 120 });
    await world.perform({ do: "restore" });
    await waitsFor(world, /^waiting for the current copy of volume uploads, which is not on w1/);
    await assert.rejects(world.move("m1"), /waiting for the current copy/);
    await world.isServed();
  }));

test("nothing starts on a disk that was rolled back to before a restore, until the operator makes that copy current", () =>
  onWorker(11, async (world) => {
    const rollBack = world.disk("w1").snapshot(VOLUME);
    await world.perform({ do: "run a job", service: "a", access: "replace" });
    await world.until("it is restored", () => world.acknowledged > RESTORED_ROWS);
    await world.perform({ do: "scale", service: "a", replicas: 0 });
    await pass(world, 5);
    rollBack(world.disk("w1"));
    await world.perform({ do: "deploy" });
    await waitsFor(world, /predates its last move or restore/);
    await waitsFor(world, /waiting for the current copy/);
    await restoreOldCopy(world, "w1");
    await world.isServed();
  }));

test("an old copy becomes current although the other node is lost, whose copy is kept too", () =>
  onWorker(12, async (world) => {
    await moveTo(world, "w2");
    const path = `/skein/v1/old-copies/${world.disk("w1").old[0]?.id}/restore`;
    await assert.rejects(world.call("POST", `${path}?node=m1`), /m1 has no old copy/);
    await assert.rejects(world.call("POST", `${path}?node=w1&task=app_a.2`), /no slot app_a\.2 is pinned/);
    await world.perform({ do: "pause", host: "w1" });
    await assert.rejects(world.call("POST", `${path}?node=w1`), /app_a\.1 cannot run on w1/);
    await world.perform({ do: "activate", host: "w1" });
    await lose(world, "w2", "power loss");
    const newest = world.acknowledged;
    await restoreOldCopy(world, "w1", "&task=app_a.1");
    await world.isServed();
    assert.deepEqual([world.pinnedTo, world.cluster.host("w2").isOnline], ["w1", false]);
    await world.until("the replaced copy is kept", () => world.disk("w2").old[0]?.rows === newest);
  }));

const RESTORE_POINTS = 16;
for (const [index, [name, disturbance]] of Object.entries({ ...faults, ...restores }).entries()) {
  if (!isLong && index % 4 !== 0) continue;
  test(`the restore of an old copy keeps both copies after a ${name}`, async () => {
    for (let at = isLong ? 0 : (index * 3) % 13; at < RESTORE_POINTS; at += isLong ? 1 : RESTORE_POINTS) {
      await onWorker(100 * index + at, async (world) => {
        await moveTo(world, "w2");
        world.isScripted = false;
        disturb(world, "w1", [[at, disturbance]]);
        await world.perform({ do: "restore an old copy", service: "a" });
        await world.settle();
        await world.until(
          "it runs on the only volume",
          () => world.isRunning() && world.mountable.join() === world.pinnedTo,
        );
        assert.equal(world.disk(world.pinnedTo === "w1" ? "w2" : "w1").old.length, 1);
      });
    }
  });
}

const stages = ["stored COPYING, pass 1", "after seal", "stored COMMITTED"];
for (const [host, stage] of ["w1", "w2"].flatMap((one) => stages.map((at) => [one, at] as const))) {
  test(`the move's ${host === "w1" ? "source" : "target"} rejoins at "${stage}": its transfer ends, and the database runs`, () =>
    onWorker(13, async (world) => {
      const off = world.cluster.points.on((point) => {
        if (!point.startsWith(stage)) return;
        off();
        void world.begin({ do: "rejoin", host });
        inject(world.cluster, { fault: "partition", host, seconds: 4 });
      });
      await world.move("w2");
      await world.settle();
      await world.isServed();
      assert.equal(world.cluster.host(world.pinnedTo).name, stage === "stored COMMITTED" ? "w2" : "w1");
    }));
}

test("a restore that was committed is completed after a rejoin, although its record is gone", () =>
  onWorker(14, async (world) => {
    const off = world.cluster.points.on((point) => {
      if (!point.startsWith("stored COMMITTED")) return;
      off();
      void world.begin({ do: "rejoin", host: "w1" });
      inject(world.cluster, { fault: "partition", host: "w1", seconds: 20 });
    });
    await world.perform({ do: "run a job", service: "a", access: "replace" });
    await world.until("it is committed", () => pinsOf(world)[0]?.generation === 2);
    await world.call("DELETE", "/services/job");
    await world.until("it is restored", () => world.acknowledged > RESTORED_ROWS);
    assert.deepEqual([world.pinnedTo, world.disk("w1").old.length], ["w1-2", 1]);
  }));

test("a replica that starts on a clone has its own data, which a move of the original does not supersede", () =>
  onWorker(15, async (world) => {
    await cloneToW2(world);
    world.isScripted = false;
    for (const host of ["m1", "m2"]) await world.perform({ do: "pause", host });
    await world.perform({ do: "edit and deploy", service: "a", change: { replicas: 2, replicaVolumes: "separate" } });
    await pass(world, 5);
    await world.perform({ do: "activate", host: "m1" });
    await world.perform({ do: "scale", service: "a", replicas: 1 });
    await moveTo(world, "m1");
    await pass(world, 20);
    assert.deepEqual([world.disk("w2").isMountable(VOLUME), warnings(world)], [true, []]);
  }));
