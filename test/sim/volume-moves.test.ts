/** `skein service move`, with every disturbance at every point. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SkeinError } from "../../src/base/errors.ts";
import type { VolumeMovePlan, VolumeMoveView } from "../../src/swarm/volumes/move-views.ts";
import { isLong, seedRange } from "../support/long-form.ts";
import { random } from "../support/random.ts";
import { inject } from "./scenario/faults.ts";
import type { Scenario } from "./scenario/types.ts";
import { imageKinds } from "./scenario/workload.ts";
import { disturb, faults, operations, restores } from "./volume-moves/disturbances.ts";
import { DATABASE, database, DatabaseWorld, VOLUME } from "./volume-moves/database.ts";

const stacks: Scenario["stack"][] = [
  { a: database },
  { a: database, b: database },
  { a: { ...database, healthCheck: true, network: true, port: "host" } },
  { a: { ...database, grace: 3 } },
];
const disturbances = { ...faults, ...operations, ...restores };
/** At least the number of points of a move. */
const POINTS = 60;

const viewOf = (world: DatabaseWorld, { id }: VolumeMoveView): Promise<VolumeMoveView> =>
  world.call("GET", `/skein/v1/volume-moves/${id}`);

async function moved(world: DatabaseWorld, target: string, more = ""): Promise<VolumeMoveView> {
  const started = await world.move(target, more);
  await world.settle();
  // The observer sees a write before the manager that serves the API does.
  await world.cluster.time.advanceAsync(100);
  return await viewOf(world, started);
}

function play(seed: number, plan: readonly (readonly [number, string])[]): Promise<string[]> {
  return DatabaseWorld.run(seed, stacks[seed % stacks.length] ?? {}, async (world) => {
    const [source, target] = [world.pinnedTo, world.otherNode()];
    world.cluster.record(`PLAN ${JSON.stringify(plan)}, from ${source} to ${target}`);
    const passed = disturb(
      world,
      target,
      plan.map(([at, name]) => [at, disturbances[name] ?? assert.fail(name)]),
    );
    await world.move(target).catch((error) => assert.ok(error instanceof SkeinError, error));
    await world.settle();
    // A disturbance may have begun at the last point.
    await world.settle();
    if (!world.cluster.view.byName("service", DATABASE)) await world.perform({ do: "deploy" });
    await world.isServed();
    const hasMoved = world.pinnedTo === target;
    assert.equal(world.disk(source).old.length, hasMoved ? 1 : 0, "the old copy is kept");
    assert.equal(world.disk(target).staged.size, 0);
    if (plan.length === 0) assert.ok(hasMoved);
    return passed;
  });
}

test("a database moves and moves back, and is down only for the final pass and its restart", async () => {
  await DatabaseWorld.run(1, { a: { ...database, restart: "none" }, b: database }, async (world) => {
    const source = world.pinnedTo;
    await world.until("both run", () => world.isRunning("app_b"));
    for (const target of [world.otherNode(), source]) {
      const plan: VolumeMovePlan = await world.call("GET", `/skein/v1/services/app_a/move/plan?slot=1&node=${target}`);
      assert.deepEqual([plan.restarts, plan.refusals], [["app_a.1", "app_b.1"], []]);
      const { state, downtimeMs = Number.NaN, expectedDowntimeMs = Number.NaN } = await moved(world, target);
      assert.deepEqual(
        [state, world.pinnedTo, world.isRunning(), world.isRunning("app_b")],
        ["moved", target, true, true],
      );
      assert.ok(downtimeMs - expectedDowntimeMs < 1_500, `down for ${downtimeMs} ms`);
      await world.isServed();
    }
    assert.deepEqual(
      world.tasksOf(DATABASE).map((task) => task.status?.err + task.volumeWarning),
      ["", "", ""],
    );
  });
});

for (const image of imageKinds) {
  test(`a database whose image is ${image} moves to every node`, async () => {
    await DatabaseWorld.run(3, { a: { ...database, image } }, async (world) => {
      for (const { name: target } of world.cluster.hosts) {
        if (target === world.pinnedTo) continue;
        const { state, error } = await moved(world, target);
        assert.deepEqual([state, error], ["moved", undefined]);
        await world.isServed();
      }
    });
  });
}

test("the disturbances below reach every point", async () => {
  for (const seed of stacks.keys()) assert.deepEqual((await play(seed, [])).slice(POINTS), []);
});

/** The short form tries each disturbance at two points. */
const STRIDE = isLong ? 1 : POINTS / 2;
for (const [index, name] of Object.keys(disturbances).entries()) {
  test(`${name}, at every point`, async () => {
    for (let at = (index * 2) % STRIDE; at < POINTS; at += STRIDE) await play(index * POINTS + at, [[at, name]]);
  });
}

test("several disturbances at random points", async () => {
  const names = Object.keys({ ...faults, ...operations });
  for (const seed of seedRange(6, 1_000)) {
    const next = random(seed);
    const pool = next(4) === 0 ? [...names, ...Object.keys(restores)] : names;
    await play(
      seed,
      Array.from({ length: 2 + next(3) }, () => [next(POINTS + 6), pool[next(pool.length)] as string]),
    );
  }
});

test("a backup that is restored after the commit starts nothing on the old copy, also before the source has heard of it", async () => {
  const commit = (await play(4, [])).findIndex((point) => point.startsWith("stored COMMITTED"));
  for (const name of Object.keys(restores))
    for (const at of [commit - 1, commit, commit + 3]) await play(4, [[at, name]]);
});

test("a move whose downtime would be too long is aborted before anything stops", async () => {
  await DatabaseWorld.run(2, { a: database }, async (world) => {
    const { state, error, pass } = await moved(world, world.otherNode(), "&maxDowntime=1s");
    assert.deepEqual([state, pass, world.tasksOf(DATABASE).length], ["aborted", 3, 1]);
    assert.match(error ?? "", /^the expected downtime of 1\.\d s exceeds the maximum of 1 s$/);
    await world.isServed();
  });
});

test("a final pass that outlasts the maximum downtime is given up, and the task restarts on the source", async () => {
  await DatabaseWorld.run(3, { a: database }, async (world) => {
    const source = world.pinnedTo;
    world.cluster.points.on((point) => {
      if (point.startsWith("stored STOPPING")) world.disk(source).passMs = 600_000;
    });
    const { error, downtimeMs = Number.NaN } = await moved(world, world.otherNode(), "&maxDowntime=20s");
    assert.equal(error, "the final pass did not end within the maximum downtime of 20 s");
    assert.ok(downtimeMs < 23_000 && world.pinnedTo === source);
    await world.isServed();
  });
});

test("a target that is permanently lost blocks neither the service nor a move to another node", async () => {
  await DatabaseWorld.run(5, { a: { ...database, constraint: "node.role==manager" } }, async (world) => {
    await world.perform({ do: "edit and deploy", service: "a", change: { constraint: undefined as never } });
    const off = world.cluster.points.on(
      (point) => point.startsWith("stored FINAL") && world.cluster.host("w1").suffer("power loss", 1e9),
    );
    const first = await world.move("w1");
    await world.until("it has resumed", () => world.records[0]?.resumedAt !== undefined);
    off();
    await world.cluster.time.advanceAsync(20_000);
    assert.equal((await viewOf(world, first)).state, "aborted");
    await world.move("w2");
    await world.until("it has moved", () => world.pinnedTo === "w2" && world.isRunning());
    await world.call("DELETE", "/nodes/w1?force=1");
    world.abandon("w1");
    await world.settle();
    await world.isServed();
  });
});

test("a move is cancelled only before its commit, and excludes a second move and a release", async () => {
  await DatabaseWorld.run(6, { a: database }, async (world) => {
    const [source, target] = [world.pinnedTo, world.otherNode()];
    const first = await world.move(target);
    await assert.rejects(world.move(target), /app_a\.1 is being moved.*\n +skein service move --cancel app_a\.1/);
    await assert.rejects(world.call("POST", "/skein/v1/services/app_a/release?slot=1"), /are being moved/);
    await world.call("POST", `/skein/v1/volume-moves/${first.id}/cancel`);
    await world.settle();
    assert.deepEqual(
      [(await viewOf(world, first)).error, world.pinnedTo, world.tasksOf(DATABASE).length],
      ["cancelled", source, 1],
    );
    const second = await moved(world, target);
    await assert.rejects(world.call("POST", `/skein/v1/volume-moves/${second.id}/cancel`), /is committed/);
  });
});

test("a stopped service moves, also off a drained node, and only the last ten moves are retained", async () => {
  await DatabaseWorld.run(7, { a: database }, async (world) => {
    await world.perform({ do: "drain", host: world.pinnedTo });
    await world.until("it has stopped", () => !world.isRunning());
    assert.equal((await moved(world, "")).state, "moved");
    await world.isServed();
    await world.perform({ do: "scale", service: "a", replicas: 0 });
    await world.until("it is gone", () => world.tasksOf(DATABASE).length === 0);
    for (let round = 0; round < 11; round++) assert.equal((await moved(world, "")).state, "moved");
    assert.equal(world.records.length, 10);
    await world.perform({ do: "deploy" });
    await world.isServed();
  });
});

test("each refusal leaves the task running", async () => {
  const stack = {
    a: { ...database, fromCompose: true, constraint: "node.hostname==w1" },
    b: { mount: "volume", stay: false },
    c: { stay: true, mount: "directory" },
  } as const;
  await DatabaseWorld.run(8, stack, async (world) => {
    const refuses = (path: string, message: RegExp) =>
      assert.rejects(world.call("POST", `/skein/v1/services/${path}`), message);
    const toW2 = "app_a/move?slot=1&node=w2";
    await world.until("all run", () => world.isRunning("app_b") && world.isRunning("app_c"));
    await refuses("app_b/move?slot=1&node=w2", /not pinned.*\n +skein service pin app_b$/);
    await refuses(
      "app_c/move?slot=1",
      /bind mount \/srv\/c: only volumes can be moved\..* in the Compose file, .*\n +docker service scale app_c=0\n/,
    );
    await refuses("app_a/move?slot=2&node=w2", /has no slot 2/);
    await refuses("app_a/move?slot=x&node=w2", /invalid slot 'x'/);
    await refuses("app_a/move?slot=1&node=w9", /node w9 not found/);
    await refuses("app_a/move?slot=1&node=w1", /already on w1/);
    await refuses("app_a/move?slot=1", /no other node can take app_a\.1/);
    for (const limit of ["0", "soon", "-1s", "99999999h"])
      await refuses(`${toW2}&maxDowntime=${limit}`, /invalid maximum downtime/);
    await refuses(`${toW2}&verify=yes`, /must be quick or full/);
    await refuses(
      toW2,
      /constraints not satisfied\. Also remove the cause from the Compose file.*\n +docker service update --constraint-rm node.hostname==w1 --detach app_a$/,
    );
    world.disk("w2").freeBytes = 500 << 20;
    await refuses(toW2, /w2 has 500 MiB free, and needs 541 MiB/);
    world.abandon("w2");
    world.cluster.host("w2").machine.volumes.set(VOLUME, Symbol("other data"));
    await refuses(toW2, /w2 already has a volume uploads, .*: choose another node/);
    await world.perform({ do: "pause", host: "w2" });
    await refuses(toW2, /docker node update --availability active w2/);
    await world.perform({
      do: "edit and deploy",
      service: "b",
      change: { mount: "read-only volume", constraint: "node.hostname==w1" },
    });
    await world.until(
      "b uses it",
      () => world.tasksOf("app_b").length === 2 && world.isRunning("app_b") && world.isRunning(),
    );
    await refuses(toW2, /app_b also uses volume uploads/);
    world.cluster.host("m2").canMoveVolumes = false;
    inject(world.cluster, { fault: "daemon restart", host: "m2", seconds: 1 });
    inject(world.cluster, { fault: "power loss", host: "w2", seconds: 100 });
    await world.cluster.time.advanceAsync(40_000);
    await refuses(toW2, /node w2 is down\nmanager m2 cannot move volumes/);
    assert.deepEqual([world.records, world.tasksOf(DATABASE).length, world.isRunning()], [[], 1, true]);
  });
});
