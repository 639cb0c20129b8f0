/** Jobs with `skein.volume.access`, with every fault at every point. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import type { JobList } from "../../src/swarm/manager/deciding/jobs/types.ts";
import { explicitTimeoutMs } from "../../src/swarm/volumes/access.ts";
import { isLong } from "../support/long-form.ts";
import { RESTORED_ROWS } from "./fakes/disk.ts";
import { reasonOf, stateOf } from "./invariants/observer.ts";
import { inject } from "./scenario/faults.ts";
import { imageName } from "./scenario/workload.ts";
import { disturb, faults, operations } from "./volume-moves/disturbances.ts";
import { DATABASE, database, DatabaseWorld, VOLUME } from "./volume-moves/database.ts";
import { runScript } from "./volume-rules/script.ts";

const start = (world: DatabaseWorld, ...given: Parameters<DatabaseWorld["jobSpec"]>) =>
  world.call("POST", "/services/create", world.jobSpec(...given));

/** Waits for the job's only task to end. */
async function ended(world: DatabaseWorld) {
  await world.until("the job has ended", () => world.tasksOf("job").some((task) => stateOf(task) > TaskState.RUNNING));
  await world.settle();
  const [task, ...more] = world.tasksOf("job");
  assert.ok(task && more.length === 0);
  return task;
}

/** Each start and exit of a container is a point too. */
function addContainerPoints(world: DatabaseWorld): void {
  world.cluster.containerEvents.on(({ action }) => {
    if (action === "start" || action === "die") world.cluster.time.after(0, () => world.cluster.points.emit(action));
  });
}

test("live: the job runs on the volume's node, also after a move, and stops nothing", async () => {
  await DatabaseWorld.run(1, { a: database }, async (world) => {
    await start(world, "live", "slow one-shot");
    await world.until("it runs", () => world.isRunning("job"));
    const [source, target] = [world.pinnedTo, world.otherNode()];
    await world.move(target);
    const task = await ended(world);
    assert.deepEqual([stateOf(task), task.nodeId, world.pinnedTo], [TaskState.COMPLETE, source, target]);
    await world.call("DELETE", "/services/job");
    await start(world, "live", "quick one-shot");
    assert.equal((await ended(world)).nodeId, target);
    assert.equal(world.tasksOf(DATABASE).length, 2);
  });
});

for (const access of ["live", "stopped", "replace"] as const) {
  test(`${access}: the job gets an image that only a manager has`, async () => {
    const b = { image: "built on a manager", constraint: "node.role==manager" } as const;
    await DatabaseWorld.run(1, { a: { ...database, constraint: "node.hostname==w1" }, b }, async (world) => {
      const spec = world.jobSpec(access, "quick one-shot");
      spec.TaskTemplate.ContainerSpec.Image = imageName("b", b);
      await world.call("POST", "/services/create", spec);
      const task = await ended(world);
      assert.deepEqual([stateOf(task), reasonOf(task)], [TaskState.COMPLETE, ""]);
    });
  });
}

test("stopped: a job that waits for another one names it, and the service runs meanwhile", async () => {
  await DatabaseWorld.run(1, { a: database }, async (world) => {
    await world.call("POST", "/services/create", { ...world.jobSpec("live", "server"), Name: "dump" });
    await world.until("it runs", () => world.isRunning("dump"));
    await start(world, "stopped", "quick one-shot");
    await world.cluster.time.advanceAsync(30_000);
    assert.deepEqual(world.tasksOf("job").map(reasonOf), [
      `waiting for job dump, which uses volume ${VOLUME} on ${world.pinnedTo}`,
    ]);
    assert.ok(world.isRunning());
    await world.call("DELETE", "/services/dump");
    assert.equal(stateOf(await ended(world)), TaskState.COMPLETE);
  });
});

test("a job that waits for a volume of two replicas names their node once", async () => {
  await runScript({ a: { mount: "volume", replicas: 2, multipleWriters: true } }, async (world) => {
    const home = world.homeOf("a");
    await world.play({ do: "pause", host: home });
    await world.play({ do: "run a job", service: "a", access: "live" });
    const [task] = world.swarm.view.all("task").filter(({ jobIteration }) => jobIteration);
    assert.ok(task && reasonOf(task).startsWith(`waiting for volume a_data on ${home}: `), task && reasonOf(task));
  });
});

const runState = async (world: DatabaseWorld, name: string) => {
  const { jobs }: JobList = await world.call("GET", "/skein/v1/jobs");
  const job = jobs.find((listed) => listed.name === name);
  const run = job?.active ?? job?.last;
  return `${run?.state}: ${run?.reason}`;
};

/** Starts a live backup that hangs, and a restore, which then has its files ready. */
async function restoreBehindBackup(world: DatabaseWorld, backupLabels = {}, restoreLabels = {}): Promise<void> {
  await world.call("POST", "/services/create", { ...world.jobSpec("live", "server", backupLabels), Name: "dump" });
  await world.until("the backup runs", () => world.isRunning("dump"));
  await start(world, "replace", "quick one-shot", restoreLabels);
  await world.cluster.time.advanceAsync(20_000);
  assert.match(await runState(world, "job"), /^waiting: waiting for job dump, .*'skein job stop dump'/);
}

test("a live job fails at its timeout, once, and the restore that waited for it is applied", async () => {
  await DatabaseWorld.run(1, { a: database }, async (world) => {
    await restoreBehindBackup(world, { "skein.volume.timeout": "40s" });
    await world.cluster.time.advanceAsync(60_000);
    assert.equal(await runState(world, "dump"), "failed: the job did not end within its skein.volume.timeout");
    assert.deepEqual([await runState(world, "job"), world.tasksOf("dump").length], ["succeeded: ", 1]);
  });
});

test("a live job without a timeout keeps running, and a restore waits for it only until its own timeout", async () => {
  await DatabaseWorld.run(1, { a: database }, async (world) => {
    await restoreBehindBackup(world, {}, { "skein.volume.timeout": "40s" });
    await world.cluster.time.advanceAsync(60_000);
    assert.match(await runState(world, "job"), /^failed: job dump still used the volume .* 40 s, so nothing was/);
    assert.deepEqual(world.tasksOf("dump").map(explicitTimeoutMs), [undefined]);
    assert.deepEqual([world.isRunning("dump"), world.tasksOf(DATABASE).length], [true, 1]);
  });
});

test("a waiting restore that is stopped is not applied later", async () => {
  await DatabaseWorld.run(1, { a: database }, async (world) => {
    await restoreBehindBackup(world);
    await world.call("POST", "/skein/v1/jobs/job/stop");
    await world.call("DELETE", "/services/dump");
    await world.settle();
    assert.match(await runState(world, "job"), /^stopped/);
    assert.equal(world.tasksOf(DATABASE).length, 1);
  });
});

test("a job never creates a volume", async () => {
  await DatabaseWorld.run(2, { a: database }, async (world) => {
    await start(world, "live", "quick one-shot", {}, "misspelt");
    await world.until("it waits", () =>
      world.tasksOf("job").some((task) => /none of the job's volumes is pinned/.test(reasonOf(task))),
    );
    await world.call("DELETE", "/services/job");
    const spec = world.jobSpec("live", "quick one-shot");
    spec.TaskTemplate.ContainerSpec.Mounts.push({
      Type: "volume",
      Source: "misspelt",
      Target: "/more",
      ReadOnly: true,
    });
    await world.call("POST", "/services/create", spec);
    assert.match(reasonOf(await ended(world)), /^volume misspelt is missing on this node/);
    assert.ok(world.cluster.hosts.every(({ machine }) => !machine.volumes.has("misspelt")));
  });
});

test("a spec that could not keep the label's promise is refused", async () => {
  await DatabaseWorld.run(3, { a: database }, async (world) => {
    const spec = world.jobSpec("stopped", "quick one-shot");
    const refuses = (change: object, message: RegExp) =>
      assert.rejects(world.call("POST", "/services/create", { ...spec, ...change }), message);
    await refuses({ Mode: { Replicated: { Replicas: 1 } } }, /needs --mode replicated-job/);
    await refuses({ Mode: { ReplicatedJob: { TotalCompletions: 2 } } }, /allows one replica/);
    await refuses({ TaskTemplate: { ...spec.TaskTemplate, RestartPolicy: {} } }, /needs --restart-condition none/);
    await refuses({ Labels: { "skein.volume.access": "replace" } }, /needs a writable mount/);
    await refuses({ Labels: { "skein.volume.access": "stop" } }, /must be none or live or stopped or replace/);
    await refuses({ Labels: { ...spec.Labels, "skein.volume.timeout": "0s" } }, /must not be 0/);
  });
});

test("stopped: a job that hangs is killed at its deadline, once, and the service resumes", async () => {
  await DatabaseWorld.run(4, { a: database }, async (world) => {
    await start(world, "stopped", "server", { "skein.volume.timeout": "30s" });
    await world.until("it runs", () => world.isRunning("job"));
    assert.ok(
      world.tasksOf(DATABASE).some((task) => reasonOf(task) === "waiting for job job, which has volume uploads"),
    );
    await assert.rejects(world.move(world.otherNode()), /job job has volume uploads/);
    assert.equal((await ended(world)).evictionReason, "the job did not end within the skein.volume.timeout of 30 s");
    await world.isServed();
    await world.cluster.time.advanceAsync(60_000);
    assert.deepEqual([world.tasksOf("job").length, world.tasksOf(DATABASE).length, world.records], [1, 2, []]);
  });
});

test("a user of the volume that would not be stopped fails the job before anything stops", async () => {
  const constraint = "node.hostname==w1";
  await DatabaseWorld.run(
    5,
    { a: { ...database, constraint }, b: { mount: "shared volume", stay: false, constraint } },
    async (world) => {
      await world.until("both run", () => world.isRunning("app_b"));
      await start(world, "stopped", "quick one-shot");
      assert.match(reasonOf(await ended(world)), /^service app_b also uses the volume/);
      assert.equal(world.tasksOf(DATABASE).length, 1);
    },
  );
});

test("replace: a failed restore changes nothing, and one that succeeds keeps the old content as an old copy", async () => {
  await DatabaseWorld.run(6, { a: database }, async (world) => {
    await start(world, "replace", "crashes while starting");
    assert.equal(stateOf(await ended(world)), TaskState.FAILED);
    assert.ok(world.tasksOf(DATABASE).length === 1 && world.acknowledged < RESTORED_ROWS);
    await world.call("DELETE", "/services/job");
    await start(world, "replace", "quick one-shot");
    assert.equal(stateOf(await ended(world)), TaskState.COMPLETE);
    await world.isServed();
    assert.ok(world.acknowledged >= RESTORED_ROWS && world.disk(world.pinnedTo).old.length === 1);
  });
});

test("after its node is lost, a slot that is released with a hold starts only on the restored volume", async () => {
  await DatabaseWorld.run(7, { a: { ...database, constraint: "node.hostname==w1" } }, async (world) => {
    world.cluster.host("w1").suffer("power loss", 1e9);
    world.abandon("w1");
    await world.perform({ do: "edit and deploy", service: "a", change: { constraint: "node.role==manager" } });
    await world.until("w1 is down", () =>
      world.tasksOf(DATABASE).some((task) => /waiting for node w1/.test(reasonOf(task))),
    );
    await world.call("POST", "/skein/v1/services/app_a/release?slot=1&hold=1");
    await start(world, "replace", "crashes while starting");
    assert.equal(stateOf(await ended(world)), TaskState.FAILED);
    assert.deepEqual([world.isRunning(), world.mountable], [false, []]);
    assert.ok(world.tasksOf(DATABASE).some((task) => /a restore job to fill volume uploads/.test(reasonOf(task))));
    await world.call("DELETE", "/services/job");
    await start(world, "replace", "quick one-shot");
    await ended(world);
    await world.isServed();
    assert.ok(world.acknowledged >= RESTORED_ROWS && world.pinnedTo.startsWith("m"));
  });
});

for (const isHeldByCommand of [false, true]) {
  test(`a database is restored before its first start, ${isHeldByCommand ? "with" : "without"} a hold`, async () => {
    const b = { stay: true, mount: "volume", replicas: 0, constraint: "node.hostname==w1" } as const;
    await DatabaseWorld.run(7, { a: database, b }, async (world) => {
      const { Spec } = await world.call("GET", "/services/app_b");
      const volume = Spec.TaskTemplate.ContainerSpec.Mounts[0].Source;
      if (isHeldByCommand) await world.call("POST", "/skein/v1/services/app_b/release?slot=1&hold=1");
      else {
        await start(world, "replace", "crashes while starting", {}, volume);
        assert.equal(stateOf(await ended(world)), TaskState.FAILED);
        await world.call("DELETE", "/services/job");
      }
      const { slots } = await world.call("GET", "/skein/v1/slots?service=app_b");
      assert.deepEqual([slots[0].volumes[0].pin, slots[0].volumes[0].node], ["held", undefined]);
      await world.perform({ do: "edit and deploy", service: "b", change: { replicas: 1 } });
      await world.until("it waits", () => world.tasksOf("app_b").some((task) => /a restore job/.test(reasonOf(task))));
      await start(world, "replace", "quick one-shot", {}, volume);
      await world.until("it runs", () => world.isRunning("app_b"));
      assert.ok(world.disk("w1").rowsOf(volume) >= RESTORED_ROWS);
      assert.deepEqual([world.tasksOf("app_b").length, world.disk("w1").old], [1, []]);
    });
  });
}

test("after scaling up and down, jobs use the remaining slot's volume, also if the spare one's node is lost", async () => {
  await DatabaseWorld.run(7, { a: database }, async (world) => {
    world.isScripted = false;
    await world.perform({ do: "edit and deploy", service: "a", change: { replicas: 2, replicaVolumes: "separate" } });
    await world.cluster.time.advanceAsync(30_000);
    const spare = world.mountable.find((host) => host !== world.pinnedTo) ?? assert.fail("there is no second volume");
    await start(world, "stopped", "quick one-shot");
    await world.until("it waits", () => world.tasksOf("job").some((task) => /each have a/.test(reasonOf(task))));
    await world.perform({ do: "edit and deploy", service: "a", change: { replicas: 1 } });
    const backup = await ended(world);
    await world.call("DELETE", "/services/job");
    world.cluster.host(spare).suffer("power loss", 1e9);
    await world.cluster.time.advanceAsync(60_000);
    await start(world, "replace", "quick one-shot");
    for (const task of [backup, await ended(world)]) {
      assert.deepEqual([stateOf(task), task.nodeId], [TaskState.COMPLETE, world.pinnedTo]);
    }
  });
});

test("a restore that completes while its node is cut off is not applied, and shows as failed", async () => {
  await DatabaseWorld.run(8, { a: database }, async (world) => {
    await start(world, "replace", "slow one-shot");
    await world.until("it runs", () => world.isRunning("job"));
    inject(world.cluster, { fault: "partition", host: world.pinnedTo, seconds: 40 });
    const task = await ended(world);
    await world.isServed();
    assert.deepEqual([stateOf(task), world.records, world.acknowledged < RESTORED_ROWS], [TaskState.FAILED, [], true]);
    assert.match(reasonOf(task), /^node \w+, which has volume uploads, is down/);
  });
});

const POINTS = 28;
const STRIDE = isLong ? 1 : POINTS;
const { cancel: _, "full target": __, "drain of the target": ___, ...ofService } = operations;
const disturbances: typeof faults = {
  ...Object.fromEntries(Object.entries(faults).filter(([name]) => !name.includes("target"))),
  ...ofService,
  "removal of the job": ({ world }) => world.tryCall("DELETE", "/services/job"),
};

for (const access of ["stopped", "replace"] as const) {
  test(`${access}: after any disturbance at any point the service resumes, on a whole volume`, async () => {
    for (const [index, [name, apply]] of Object.entries(disturbances).entries()) {
      for (let at = index % STRIDE; at < POINTS; at += STRIDE) {
        await DatabaseWorld.run(index * POINTS + at, { a: database }, async (world) => {
          world.cluster.record(`PLAN ${name} at ${at}`);
          addContainerPoints(world);
          const passed = disturb(world, world.pinnedTo, [[at, apply]]);
          await start(world, access, "quick one-shot").catch((error) => assert.equal(error.code, "unavailable"));
          await world.until(
            "the job has ended",
            () => passed.length > 0 && world.tasksOf("job").every((task) => stateOf(task) > TaskState.RUNNING),
          );
          await world.settle();
          await world.isServed();
          const tasks = world.tasksOf("job");
          if (access !== "replace" || tasks.length === 0) return;
          const hasCompleted = tasks.some((task) => stateOf(task) === TaskState.COMPLETE);
          assert.equal(world.disk(world.pinnedTo).rowsOf(VOLUME) >= RESTORED_ROWS, hasCompleted);
        });
      }
    }
  });
}
