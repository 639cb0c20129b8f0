/** What is checked before a move or a job stops a task. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { RESTORED_ROWS } from "./fakes/disk.ts";
import { isDown, reasonOf, stateOf } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import { SECOND_NS, special } from "./scenario/workload.ts";
import { DATABASE, database, DatabaseWorld, VOLUME } from "./volume-moves/database.ts";

const onWorker = { ...database, constraint: "node.hostname==w1" } as const;

/** This restarts nothing. */
async function removeConstraints(world: DatabaseWorld, service: string): Promise<void> {
  const { Spec, Version } = await world.call("GET", `/services/${service}`);
  Spec.TaskTemplate.Placement = {};
  await world.call("POST", `/services/${service}/update?version=${Version.Index}`, Spec);
}

/** Runs a job, removes it, and returns why it failed. */
async function failureOf(world: DatabaseWorld, spec: object): Promise<string> {
  await world.call("POST", "/services/create", spec);
  await world.until("the job has ended", () => world.tasksOf("job").some((task) => stateOf(task) > TaskState.RUNNING));
  await world.settle();
  const reasons = world.tasksOf("job").map(reasonOf);
  await world.call("DELETE", "/services/job");
  return reasons.join();
}

test("a target that cannot start the task is refused or passed over, also if it changes during the copy", async () => {
  await DatabaseWorld.run(1, { a: { ...onWorker, readsHostPath: true } }, async (world) => {
    await removeConstraints(world, DATABASE);
    await assert.rejects(world.move("w2"), /app_a\.1 cannot start on w2: bind source path does not exist/);
    const { missingPaths } = world.cluster.host("w2").machine;
    missingPaths.clear();
    world.cluster.points.on((point) => point.startsWith("after copy") && void missingPaths.add(special.path));
    assert.equal((await world.move("")).to, "w2");
    await world.settle();
    assert.match(world.records[0]?.error ?? "", /^app_a\.1 cannot start on w2/);
    assert.deepEqual([world.tasksOf(DATABASE).length, world.mountable], [1, ["w1"]]);
  });
});

test("a backup job that cannot start stops nothing", async () => {
  await DatabaseWorld.run(2, { a: { ...database, constraint: "node.role==manager" } }, async (world) => {
    const spec = world.jobSpec("stopped", "quick one-shot");
    spec.TaskTemplate.ContainerSpec.Mounts.push({ Type: "bind", Source: special.path, Target: "/to", ReadOnly: false });
    assert.match(await failureOf(world, spec), /^job job cannot start on m\d: bind source path does not exist/);
    assert.equal(world.tasksOf(DATABASE).length, 1);
  });
});

test("a task's own host port does not keep an old copy on its node from being restored", async () => {
  await DatabaseWorld.run(8, { a: { ...onWorker, port: "host" } }, async (world) => {
    await failureOf(world, world.jobSpec("replace", "quick one-shot"));
    await world.isServed();
    await world.call("POST", `/skein/v1/old-copies/${world.disk("w1").old[0]?.id}/restore?node=w1`);
    await world.until("it is decided", () => world.records.some(({ stoppedAt, error }) => stoppedAt || error));
    assert.equal(world.records.at(-1)?.error, "");
  });
});

test("a move from a removed node names the command for a host that has rejoined", async () => {
  await DatabaseWorld.run(9, { a: onWorker }, async (world) => {
    inject(world.cluster, { fault: "power loss", host: "w1", seconds: 1e6 });
    await world.call("DELETE", "/nodes/w1?force=1");
    await assert.rejects(world.move("w2"), /was removed\n +skein service repin app_a\.1 NODE/);
  });
});

test("a nested volume needs consent for a move, a stopped backup and a restore", async () => {
  await DatabaseWorld.run(3, { a: { ...database, nested: true } }, async (world) => {
    await assert.rejects(
      world.move(""),
      /app_a\.1 has written to \/data\/db.*not part of volume uploads.*--discard-nested/,
    );
    for (const access of ["stopped", "replace"] as const)
      assert.match(await failureOf(world, world.jobSpec(access, "quick one-shot")), /skein.volume.nested=discard$/);
    assert.equal(await failureOf(world, world.jobSpec("live", "quick one-shot")), "");
    assert.equal(world.tasksOf(DATABASE).length, 1);
    assert.equal(
      await failureOf(world, world.jobSpec("stopped", "quick one-shot", { "skein.volume.nested": "discard" })),
      "",
    );
    await world.isServed();
    const { to } = await world.move("", "&discardNested=1");
    await world.settle();
    assert.equal(world.pinnedTo, to);
  });
});

test("a restore that wrote nothing replaces the data only if it says so", async () => {
  await DatabaseWorld.run(4, { a: database }, async (world) => {
    const job = { access: "replace", program: "quick one-shot", volume: VOLUME, writesNothing: true } as const;
    assert.match(await failureOf(world, world.operator.jobSpec(job)), /^the job wrote no file to volume uploads/);
    assert.equal(world.tasksOf(DATABASE).length, 1);
    await world.perform({ do: "scale", service: "a", replicas: 0 });
    assert.equal(
      await failureOf(world, world.operator.jobSpec({ ...job, labels: { "skein.volume.empty": "allow" } })),
      "",
    );
    assert.equal(world.disk(world.pinnedTo).rowsOf(VOLUME), 0);
  });
});

for (const when of ["before the request", "just before the request", "while the job waits", "while the job runs"]) {
  test(`a restore whose node is lost ${when} fails, and is not retried when the node returns`, async () => {
    await DatabaseWorld.run(5, { a: onWorker }, async (world) => {
      const spec = world.jobSpec("replace", "slow one-shot");
      Object.assign(spec.TaskTemplate.RestartPolicy, {
        Condition: "on-failure",
        MaxAttempts: 3,
        Delay: 90 * SECOND_NS,
      });
      const lose = () => inject(world.cluster, { fault: "power loss", host: "w1", seconds: 60 });
      if (when.includes("before")) lose();
      if (when === "before the request")
        await world.until("it is down", () => isDown(world.cluster.view.get("node", "w1")));
      if (when === "while the job waits") await world.perform({ do: "pause", host: "w1" });
      await world.call("POST", "/services/create", spec);
      await world.cluster.time.advanceAsync(5_000);
      if (when.includes("while")) lose();
      await world.cluster.time.advanceAsync(70_000);
      await world.perform({ do: "activate", host: "w1" });
      await world.cluster.time.advanceAsync(120_000);
      const reasons = world.tasksOf("job").map((task) => task.evictionReason || reasonOf(task));
      assert.match(reasons.join("\n"), /^node w1, .* 'skein service release --hold app_a\.1' and then the job$/);
      await world.isServed();
      assert.ok(world.acknowledged < RESTORED_ROWS);
    });
  });
}

test("a drain lists the volumes without a pin, which are moved by pinning them first", async () => {
  const { constraint } = onWorker;
  const stack = { a: { ...database, stay: false, constraint }, b: { mount: "read-only volume", constraint } } as const;
  await DatabaseWorld.run(6, stack, async (world) => {
    await world.until("both run", () => world.isRunning("app_b"));
    for (const service of ["app_a", "app_b"]) await removeConstraints(world, service);
    await world.cluster.time.advanceAsync(20_000);
    const { left } = await world.call("GET", "/skein/v1/nodes/w1/drain/volumes");
    const reason = "it is not pinned; to move it, first run 'skein service pin app_a'";
    assert.deepEqual(left, [{ task: "app_a.1", data: ["volume uploads"], reason }]);
    await assert.rejects(world.move("w2"), /not pinned/);
    await world.perform({ do: "pin", service: "a" });
    await world.move("w2");
    await world.settle();
    await world.until("both run", () => world.cluster.host("w2").machine.running.length === 2);
    await world.isServed();
  });
});
