/** `skein wait` and the findings judge the same releases, on the real control loops. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import {
  ResourceRequirementsSchema,
  RestartPolicy_RestartCondition,
  UpdateConfig_FailureAction,
} from "#proto/docker/swarmkit/types_pb.js";
import { listVerdicts } from "../../../../src/api/swarm/verdicts.ts";
import { unavailable } from "../../../../src/base/errors.ts";
import { watchRelease } from "../../../../src/cli/release-watch.ts";
import { serviceFinding } from "../../../../src/diagnostics/health/service-findings.ts";
import { serviceStates } from "../../../../src/diagnostics/health/swarm-findings.ts";
import { taskImage } from "../../../../src/diagnostics/rows/image-name.ts";
import { volumeRecordsOf } from "../../../../src/diagnostics/rows/service-data.ts";
import { serviceVerdict } from "../../../../src/diagnostics/rows/verdict.ts";
import { containerOf, swarmOf } from "../../swarm/support/changes.ts";
import { container } from "../../swarm/support/moves.ts";
import { type Fate, service } from "../../swarm/support/world.ts";

const { ON_FAILURE, NONE } = RestartPolicy_RestartCondition;
const fates: Record<string, Fate> = { broken: "fail", script: "complete", "script:2": "complete" };
const job = { mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } } };
const running = (image: string, condition?: RestartPolicy_RestartCondition) =>
  container({ image }, condition === undefined ? {} : { restart: { condition } });

async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1", "n2"], async () => {});
  const { control, clock } = world;
  world.fate = (task: Task) => fates[taskImage(task)] ?? "run";
  const manager = { isReachable: true };
  return Object.assign(world, {
    manager,
    /** Does not let any time pass. */
    create: (name: string, replicas: number, change: object, labels = {}) =>
      control.createService(
        service(replicas, {
          annotations: { name, labels: { "com.docker.stack.namespace": "shop", ...labels } },
          ...change,
        }),
      ),
    release: (target: Service, image: string) =>
      world.update(target, (spec) => Object.assign(containerOf(spec), { image })),
    finding: () => serviceStates(control, volumeRecordsOf(control), clock.now()).map(serviceFinding).find(Boolean),
    async wait(timeoutMs?: number) {
      const startedAt = clock.now();
      const read = async () => {
        if (!manager.isReachable) throw unavailable("no leader");
        return listVerdicts(control, "shop", clock.now()).services;
      };
      let isOver = false;
      const watching = watchRelease({ read, show: () => {}, timeoutMs, clock });
      void Promise.allSettled([watching]).then(() => {
        isOver = true;
      });
      while (!isOver) await world.run(1_000);
      const { result, services } = await watching;
      return { result, seconds: (clock.now() - startedAt) / 1000, ...services.find(({ state }) => state !== "ready") };
    },
  });
}

test("a release passes once it runs everywhere and has passed its trial", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 3, {
    ...running("app:1"),
    update: { parallelism: 1n, monitor: { seconds: 20n } },
  });
  const first = await world.wait();
  assert.ok(first.result === "ready" && first.seconds >= 20, JSON.stringify(first));
  await world.release(web, "app:2");
  assert.equal((await world.wait()).result, "ready");
  assert.deepEqual(world.running(web.id).map(taskImage), ["app:2", "app:2", "app:2"]);
  assert.equal(world.finding(), undefined);
});

const firstDeploys: Record<string, [replicas: number, change: object, cause: string | undefined, labels?: object]> = {
  "a finished one-shot": [2, running("script", ON_FAILURE), undefined],
  "zero replicas": [0, running("broken"), undefined],
  "an idle schedule": [1, { ...running("broken"), ...job }, undefined, { "skein.schedule": "0 3 1 1 *" }],
  "a finished job": [1, { ...running("script"), ...job }, undefined],
  "a global service": [1, { ...running("app"), mode: { case: "global", value: {} } }, undefined],
  "a global service that crashes": [1, { ...running("broken"), mode: { case: "global", value: {} } }, "crashing"],
  "a crash loop": [1, running("broken"), "crashing"],
  "a script that reruns": [1, running("script"), "rerunning"],
  "a failed one-shot": [1, running("broken", NONE), "stopped"],
  "a failed job": [1, { ...running("broken", NONE), ...job }, "job-failed"],
  "a job that is retried for ever": [1, { ...running("broken", ON_FAILURE), ...job }, "crashing"],
};

for (const [name, [replicas, change, cause, labels]] of Object.entries(firstDeploys)) {
  test(`${name} ${cause ? "fails" : "passes"}`, async (t) => {
    const world = await swarm(t);
    await world.create("web", replicas, change, labels);
    const outcome = await world.wait();
    assert.deepEqual([outcome.result, outcome.cause], [cause ? "failed" : "ready", cause]);
    assert.ok(outcome.seconds < 60);
    assert.equal(outcome.failedTask !== undefined, cause !== undefined);
    assert.equal(world.finding() !== undefined, cause !== undefined);
    if (cause === "rerunning") assert.equal(world.finding()?.code, "service-rerun");
  });
}

test("a job without replicas is ready", async (t) => {
  const world = await swarm(t);
  const mode = { case: "replicatedJob", value: { maxConcurrent: 0n, totalCompletions: 0n } };
  await world.create("migrate", 1, { ...running("script"), mode });
  assert.partialDeepStrictEqual(await world.wait(5_000), { result: "ready" });
});

test("a job whose task is held on its node says what it waits for", async (t) => {
  const world = await swarm(t);
  world.frozen.add("n1").add("n2");
  const { id } = await world.create("migrate", 1, { ...running("script"), ...job });
  await world.run(1_000);
  const err = "waiting for its files";
  await world.store.batch(world.store.view.tasksOfService(id), (tx, task) => {
    tx.update("task", { ...task, status: task.status && { ...task.status, err, held: true } });
  });
  assert.partialDeepStrictEqual(await world.wait(5_000), { cause: "completing", reason: err });
});

test("a one-shot passes again although its exit pauses the update, and is awaited if it is slow", async (t) => {
  const world = await swarm(t);
  const migration = await world.create("migrate", 1, running("script", NONE));
  await world.wait();
  await world.release(migration, "script:2");
  assert.equal((await world.wait()).result, "ready");
  await world.release(migration, "slow");
  world.clock.after(90_000, () => world.exit(world.running(migration.id)[0]?.id ?? "", 1));
  assert.equal((await world.wait()).cause, "stopped");
});

test("an automatic rollback fails, with its reason, until the next deploy", async (t) => {
  const world = await swarm(t);
  const update = { parallelism: 1n, failureAction: UpdateConfig_FailureAction.ROLLBACK };
  const web = await world.create("web", 2, { ...running("app:1"), update });
  await world.wait();
  await world.release(web, "broken");
  const { result, cause, serving, reason } = await world.wait();
  assert.deepEqual([result, cause, serving], ["failed", "rolled-back", [{ image: "app:1", latest: false, tasks: 2 }]]);
  assert.match(reason ?? "", /^broken: .*non-zero exit/);
  assert.partialDeepStrictEqual(world.finding(), {
    code: "update-rolled-back",
    level: "warn",
    what: "update failed and was rolled back; serving: 2 tasks of an earlier version (app:1)",
    why: reason,
  });
  await world.release(web, "app:1");
  assert.deepEqual([(await world.wait()).result, world.finding()], ["ready", undefined]);
});

test("a paused update names the outage and its reason, and its failures stop counting after a rollback", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 1, running("app:1"));
  await world.wait();
  await world.release(web, "broken");
  assert.partialDeepStrictEqual(await world.wait(), { result: "failed", cause: "update-paused" });
  await world.run(60_000);
  assert.match(world.finding()?.what ?? "", /^does not run, update paused, failed \d+ times/);
  assert.match(world.finding()?.why ?? "", /non-zero exit/);
  await world.update(web, () => {}, true);
  assert.deepEqual([(await world.wait()).result, world.finding()], ["ready", undefined]);
  // The failed tasks leave the history.
  world.exit(world.running(web.id)[0]?.id ?? "", 1);
  await world.run(30_000);
  assert.equal(world.finding(), undefined);
});

test("an update without room is a finding, and times out after ten minutes", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 1, running("app:1"));
  await world.wait();
  const resources = create(ResourceRequirementsSchema, { reservations: { memoryBytes: 1n << 50n } });
  await world.update(web, ({ task }) => Object.assign(task ?? {}, { resources }));
  const { result, cause, seconds } = await world.wait();
  assert.deepEqual([result, cause, Math.round(seconds / 60)], ["timeout", "blocked", 10]);
  assert.equal(world.finding()?.code, "update-blocked");
  assert.match(world.finding()?.why ?? "", /insufficient resources/);
});

test("a service whose prerequisite has just become ready is starting, not blocked", async (t) => {
  const world = await swarm(t);
  const { id } = await world.create("web", 1, running("app:1"), { "skein.after": "db" });
  await world.run(5_000);
  const tasks = world.control.tasks();
  assert.match(tasks[0]?.status?.err ?? "", /skein\.after/);
  const held = world.control.services().find((candidate) => candidate.id === id) ?? assert.fail();
  const lookups = { node: () => undefined, nodes: () => [], now: world.clock.now() };
  const { cause, reason } = serviceVerdict({ ...held, startHold: "" }, tasks, undefined, lookups);
  assert.deepEqual([cause, reason], ["starting", ""]);
});

test("progress renews the timeout, and the wait outlasts a manager's outage", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 4, {
    ...running("app:1"),
    update: { parallelism: 1n, delay: { seconds: 20n } },
  });
  await world.wait();
  await world.release(web, "app:2");
  world.clock.after(3_000, () => Object.assign(world.manager, { isReachable: false }));
  world.clock.after(9_000, () => Object.assign(world.manager, { isReachable: true }));
  assert.equal((await world.wait(30_000)).result, "ready");
});

test("an application may crash until its database is up", async (t) => {
  const world = await swarm(t);
  await world.create("db", 1, { ...running("db"), update: { monitor: { seconds: 50n } } });
  await world.create("web", 1, running("broken"));
  world.clock.after(60_000, () => Object.assign(world, { fate: () => "run" }));
  assert.equal((await world.wait()).result, "ready");
});

test("an unknown name is an error, and so is a removal during the wait", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 1, running("app"));
  assert.equal(listVerdicts(world.control, "web", 0).services.length, 1);
  assert.throws(() => listVerdicts(world.control, web.id.slice(0, 2), 0), /no stack or service/);
  world.clock.after(1_000, () => void world.control.removeService(web.id));
  await assert.rejects(world.wait(), /no stack or service is named shop/);
});

for (const repair of ["a rollback", "a fix"]) {
  test(`${repair} passes after a worker's release has exited with status 0`, async (t) => {
    const world = await swarm(t);
    const worker = await world.create("worker", 1, running("app:1", ON_FAILURE));
    await world.wait();
    await world.release(worker, "script");
    assert.equal((await world.wait()).result, "failed");
    await (repair === "a fix" ? world.release(worker, "app:2") : world.update(worker, () => {}, true));
    assert.equal((await world.wait(60_000)).result, "ready");
  });
}

test("a release does not pass while one of its tasks is being stopped as unhealthy", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 2, running("app:1"));
  await world.wait();
  await world.release(web, "app:2");
  await world.run(7_000);
  const last = world.running(web.id).find(({ slot }) => slot === 2n) ?? assert.fail("the last slot does not run");
  assert.equal(taskImage(last), "app:2");
  await world.store.update((tx) =>
    tx.update("task", { ...last, status: last.status && { ...last.status, ending: true } }),
  );
  world.clock.after(20_000, () => world.exit(last.id, 137));
  assert.ok((await world.wait()).seconds >= 20);
});

test("a release that its trial holds back names the way forward", async (t) => {
  const world = await swarm(t);
  const web = await world.create("web", 2, running("app:1"));
  await world.wait();
  await world.release(web, "broken");
  const command = /docker service update --label-add skein\.update\.trial=false web$/;
  assert.match((await world.wait()).heldBack ?? "", command);
  assert.match(world.finding()?.why ?? "", command);
});

test("a summary claims no readiness without a task, and no dead end for a service that was only stopped", async (t) => {
  const world = await swarm(t);
  await world.create("empty", 0, running("app"));
  await world.create("nightly", 1, { ...running("script"), ...job }, { "skein.schedule": "0 3 1 1 *" });
  await world.create("restore", 1, { ...running("script"), ...job }, { "skein.schedule": "manual" });
  const web = await world.create("web", 1, running("app"));
  await world.run(20_000);
  await world.control.stopService(web.id);
  await world.run(20_000);
  assert.deepEqual(
    listVerdicts(world.control, "shop", world.clock.now()).services.map(({ summary }) => summary),
    ["has no replicas", "runs on its schedule", "runs on request", "stopped"],
  );
  await world.control.startService(web.id);
  assert.equal(listVerdicts(world.control, "web", world.clock.now()).services[0]?.summary, "is starting");
});
