/** Runs of jobs, the label `skein.schedule`, and how both are reported. `sim/schedules` has a year of ticks. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  type Service,
  VolumeMove_Kind,
  VolumeMove_Phase,
  VolumeMoveSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import {
  NetworkSpecSchema,
  NodeSpec_Availability,
  SecretSpecSchema,
  type ServiceSpec,
} from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, RestartPolicy_RestartCondition, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { jobTable } from "../../../../../../src/cli/jobs.ts";
import { serviceStates, swarmFindings } from "../../../../../../src/diagnostics/health/swarm-findings.ts";
import { jobMetrics } from "../../../../../../src/diagnostics/metrics/jobs.ts";
import { exposition } from "../../../../../../src/diagnostics/metrics/text.ts";
import { volumeRecordsOf } from "../../../../../../src/diagnostics/rows/service-data.ts";
import { listJobs } from "../../../../../../src/swarm/manager/deciding/jobs/status.ts";
import { failJob } from "../../../../../../src/swarm/manager/deciding/volumes/moves/access.ts";
import { writeMove } from "../../../../../../src/swarm/manager/deciding/records/move.ts";
import { byAge } from "../../../../../../src/swarm/manager/common/tasks.ts";
import { markRestored } from "../../../../../../src/swarm/manager/deciding/restored.ts";
import { taskError } from "../../../../../../src/swarm/status/service-status.ts";
import { swarmReturnFindings } from "../../../../../../src/takeover/swarm/check-return.ts";
import { containerOf, swarmOf } from "../../../support/changes.ts";

const HOUR = 3_600_000;
const { NONE, ON_FAILURE } = RestartPolicy_RestartCondition;
const on = (schedule: string) => ({ "skein.schedule": schedule });
const runtime = (more = {}) => ({ case: "container", value: { image: "busybox", ...more } });
const jobSpec = (total = 1n, task = {}) => ({
  mode: { case: "replicatedJob", value: { maxConcurrent: total && 1n, totalCompletions: total } },
  task: { runtime: runtime(), restart: { condition: NONE }, ...task },
});
const toV2 = (spec: ServiceSpec) => Object.assign(containerOf(spec), { image: "v2" });
const labelled = (labels: object) => (spec: ServiceSpec) => Object.assign(spec.annotations ?? {}, { labels });
const scaled = (totalCompletions: bigint) => (spec: ServiceSpec) =>
  Object.assign(spec.mode.value ?? {}, { totalCompletions });

/** Its clock begins at 22:13:20 UTC on 14 November 2023. */
async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1", "n2"]);
  const { control, store, clock } = world;
  const settled = (work: Promise<unknown>) => work.then(() => world.run(30_000));
  return Object.assign(world, {
    job: (labels = {}, spec: object = jobSpec()) => world.deploy("job", 1, spec, labels),
    view: () => listJobs(control)[0] ?? assert.fail("no job"),
    tasks: ({ id }: Service) => store.view.tasksOfService(id).sort(byAge),
    problems: () =>
      swarmFindings(control, serviceStates(control, volumeRecordsOf(control), clock.now())).map(({ code }) => code),
    start: ({ id }: Service) => settled(control.runJob(id)),
    stop: ({ id }: Service) => settled(control.stopJob(id)),
    change: (...given: Parameters<typeof world.update>) => settled(world.update(...given)),
    async finish({ id }: Service, code = 0) {
      world.exit(world.running(id)[0]?.id ?? "", code);
      await world.run(30_000);
    },
  });
}

for (const labels of [{}, on("manual")]) {
  const kind = `labels ${JSON.stringify(labels)}`;
  async function started(t: TestContext, spec = jobSpec()) {
    const world = await swarm(t);
    const job = await world.job(labels, spec);
    if ("skein.schedule" in labels) await world.start(job);
    return { world, job };
  }

  test(`${kind}: health is the latest run's result, and each run has its own attempts`, async (t) => {
    const { world, job } = await started(t, jobSpec(1n, { restart: { condition: ON_FAILURE, maxAttempts: 2n } }));
    for (let round = 0; round < 3; round++) {
      await world.finish(job);
      assert.deepEqual(world.problems(), []);
      await world.start(job);
      for (const state of ["retrying", "retrying", undefined]) {
        await world.finish(job, 7);
        assert.deepEqual([world.view().active?.state, world.problems()], [state, ["job-failed"]]);
      }
      assert.equal(world.view().last?.exitCode, 7);
      assert.match(exposition(jobMetrics([world.view()])), /skein_job_failed\{service="job"\} 1\n/);
      await world.start(job);
    }
  });

  test(`${kind}: a task with data that its node may no longer run shows why it stopped`, async (t) => {
    const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
    const placement = { constraints: ["node.labels.zone!=west"] };
    const { world, job } = await started(t, jobSpec(1n, { runtime: runtime({ mounts }), placement }));
    await world.setNode(world.running(job.id)[0]?.nodeId ?? "", { labels: { zone: "west" } });
    await world.run(5_000);
    assert.equal(world.tasks(job).map(taskError)[0], "assigned node no longer meets constraints");
  });

  test(`${kind}: a stopped run stays stopped, with its reason`, async (t) => {
    const { world, job } = await started(t, jobSpec(2n, { restart: { condition: ON_FAILURE } }));
    await assert.rejects(world.start(job), /has an active run/);
    await world.stop(job);
    world.elect();
    await world.run(60_000);
    assert.deepEqual([world.tasks(job).map(taskError), world.problems()], [["stopped on request"], ["job-stopped"]]);
    await assert.rejects(world.stop(job), /has no active run/);
  });

  test(`${kind}: an unschedulable run is a problem`, async (t) => {
    const { world, job } = await started(t, jobSpec(1n, { placement: { constraints: ["node.id==none"] } }));
    assert.deepEqual(world.problems(), ["job-unschedulable"]);
    await world.stop(job);
    assert.deepEqual([world.view().last?.state, world.tasks(job)[0]?.status?.state], ["stopped", TaskState.SHUTDOWN]);
  });

  test(`${kind}: a restore's run lasts until its commit, which can fail`, async (t) => {
    const { world, job } = await started(t);
    const jobTaskId = world.tasks(job)[0]?.id ?? "";
    const move = create(VolumeMoveSchema, {
      kind: VolumeMove_Kind.REPLACE,
      phase: VolumeMove_Phase.STOPPING,
      jobTaskId,
    });
    await world.store.update((tx) => writeMove(tx, move));
    await world.finish(job);
    assert.ok(world.view().active);
    await world.store.update((tx) => {
      writeMove(tx, { ...move, phase: VolumeMove_Phase.ABORTED });
      failJob(tx, move, "the disk is full", world.clock.now());
    });
    await world.run(1_000);
    assert.equal(world.view().last?.reason, "the disk is full");
  });
}

test("without the label, a run that a deploy interrupts stays in the history", async (t) => {
  const world = await swarm(t);
  const job = await world.job({}, jobSpec(0n));
  await world.change(job, scaled(1n));
  await world.change(job, scaled(0n));
  await world.change(job, toV2);
  assert.deepEqual(world.tasks(job).map(taskError), ["interrupted by an update of the job"]);
  assert.deepEqual(world.problems(), ["job-stopped"]);
});

test("a one-shot service that exited with 0 is finished, and one that failed is not", async (t) => {
  const world = await swarm(t);
  const deploy = (name: string, condition: number) =>
    world.deploy(name, 1, { task: { runtime: runtime(), restart: { condition } } });
  await world.finish(await deploy("a", NONE));
  await world.finish(await deploy("b", ON_FAILURE));
  assert.deepEqual(world.problems(), []);
  await world.finish(await deploy("c", NONE), 1);
  assert.deepEqual(world.problems(), ["service-tasks"]);
});

test("a run keeps its image, count, constraint, secret and network through a deploy", async (t) => {
  const world = await swarm(t);
  const { control } = world;
  const secret = await control.createSecret(
    create(SecretSpecSchema, { annotations: { name: "key" }, data: Uint8Array.of(1) }),
  );
  const network = await control.createNetwork(create(NetworkSpecSchema, { annotations: { name: "net" } }));
  const secrets = [
    { secretId: secret.id, secretName: "key", target: { case: "file", value: { name: "key", uid: "0", gid: "0" } } },
  ];
  const task = {
    runtime: runtime({ secrets }),
    networks: [{ target: "net" }],
    placement: { constraints: ["node.id==n1"] },
  };
  const job = await world.job(on("manual"), jobSpec(2n, task));
  await world.start(job);
  await world.change(job, (spec) => {
    scaled(1n)(spec);
    toV2(spec).secrets = [];
    spec.task?.networks.pop();
    spec.task?.placement?.constraints.fill("node.id==n2");
  });
  world.elect();
  await world.run(1_000);
  await assert.rejects(control.removeSecret(secret.id), /in use/);
  await assert.rejects(control.removeNetwork(network.id), /in use by service/);
  await world.finish(job);
  await world.finish(job);
  await control.removeSecret(secret.id);
  await world.start(job);
  const shown = world
    .tasks(job)
    .map((one) => `${containerOf({ task: one.spec } as ServiceSpec).image} ${one.nodeId} ${one.networks.length}`);
  assert.deepEqual(shown, ["busybox n1 1", "busybox n1 1", "v2 n2 0"]);
  await control.removeService(job.id);
  await world.run(30_000);
  assert.deepEqual(world.tasks(job), []);
});

test("adding and removing the label neither starts nor stops a run; the update after that does", async (t) => {
  const world = await swarm(t);
  const job = await world.job();
  await world.change(job, labelled(on("manual")));
  await world.finish(job);
  await world.change(job, scaled(2n));
  const verdicts = () =>
    swarmReturnFindings(world.store.view, "n1").flatMap(({ object, verdict }) =>
      object === "service job" ? verdict : [],
    );
  assert.deepEqual(verdicts(), ["refuse"]);
  await world.change(job, labelled({}));
  assert.deepEqual([world.tasks(job).length, verdicts()], [1, ["confirm"]]);
  await world.change(job, toV2);
  assert.equal(world.running(job.id).length, 1);
});

test("zero replicas suspend a schedule, and job run starts one task without changing the spec", async (t) => {
  const world = await swarm(t);
  world.fate = () => "complete";
  const job = await world.job(on("@hourly"));
  await world.change(job, scaled(0n));
  await world.run(2 * HOUR);
  assert.match(jobTable({ jobs: [world.view()] }, 0), /@hourly +- +never run +- +suspended/);
  const spec = world.control.service(job.id)?.spec;
  await world.start(job);
  assert.deepEqual(world.control.service(job.id)?.spec, spec);
  await world.change(job, scaled(1n));
  assert.deepEqual([world.tasks(job).length, world.problems()], [1, []]);
  assert.match(jobTable({ jobs: [world.view()] }, 0), /succeeded +0 s +2023-11-15T01:00:00Z/);
  assert.equal(world.view().overdueAt, Date.parse("2023-11-15T02:00Z"));
});

test("after an outage one tick is made up, also if a run has ended meanwhile; a busy job skips its tick", async (t) => {
  const world = await swarm(t);
  const job = await world.job(on("@hourly"));
  await world.run(2 * HOUR);
  assert.deepEqual(
    [world.view().skipped?.reason, world.problems()],
    ["the previous run was still active", ["job-skipped"]],
  );
  world.clock.stall(3 * HOUR);
  world.elect();
  await world.run(5_000);
  await world.finish(job);
  assert.deepEqual([world.view().active?.scheduledAt, world.view().skippedTicks], [Date.parse("2023-11-15T03:00Z"), 3]);
  await world.finish(job);
  await world.run(HOUR);
  assert.deepEqual(world.problems(), []);
});

test("a clock that was a year ahead does not stop the schedule", async (t) => {
  const world = await swarm(t);
  world.fate = () => "complete";
  await world.job(on("@hourly"));
  for (const hours of [0, 8760, -8760]) {
    world.clock.set(hours * HOUR);
    await world.run(HOUR);
  }
  assert.equal(world.view().last?.scheduledAt, Date.parse("2023-11-15T01:00Z"));
});

test("a run that was waiting in a backup of the managers does not start after the restore", async (t) => {
  const world = await swarm(t);
  const job = await world.job(
    on("manual"),
    jobSpec(0n, { restart: { condition: ON_FAILURE }, placement: { constraints: ["node.id==n3"] } }),
  );
  await world.start(job);
  await world.store.update((tx) => markRestored(tx, 0, world.clock.now()));
  world.elect();
  await world.run(1_000);
  assert.deepEqual([world.wanted(job.id), world.view().last?.reason], [[], "interrupted by a restore of the managers"]);
});

test("a run is not repeated on another node under the condition none, nor on a node that joins later", async (t) => {
  const world = await swarm(t);
  const job = await world.job(on("manual"));
  await world.start(job);
  await world.setAvailability(world.tasks(job)[0]?.nodeId ?? "", NodeSpec_Availability.DRAIN);
  await world.run(30_000);
  assert.deepEqual(
    [world.tasks(job).map(taskError), world.view().last?.state],
    [["interrupted: its node was drained"], "failed"],
  );
  const everywhere = await world.deploy("prune", 1, { mode: { case: "globalJob", value: {} } }, on("manual"));
  await world.start(everywhere);
  await world.finish(everywhere);
  await world.addNode("n3");
  await world.run(1_000);
  assert.deepEqual(
    world.tasks(everywhere).map(({ status }) => status?.state),
    [TaskState.COMPLETE],
  );
});

test("skein.after awaits a run of the current spec, and names job run", async (t) => {
  const world = await swarm(t);
  const job = await world.job(on("manual"), jobSpec(0n));
  for (const name of ["first", "second"]) {
    const api = await world.deploy(name, 1, {}, { "skein.after": "job" });
    assert.match(
      world.tasks(api).map(taskError).join(),
      /has not run with its current spec: start it with skein job run job/,
    );
    await world.start(job);
    assert.equal(world.running(api.id).length, 0);
    await world.finish(job);
    assert.equal(world.running(api.id).length, 1);
    await world.change(job, toV2);
  }
  const third = await world.deploy("third", 1, {}, { "skein.after": "job" });
  assert.equal(world.running(third.id).length, 1, "an unchanged spec needs no new run");
});

test("invalid schedules and combinations are refused", async (t) => {
  const world = await swarm(t);
  for (const text of [
    "",
    "nightly",
    "0 0 30 2 *",
    "61 * * * *",
    "* * * * * *",
    "@reboot",
    "2030-01-01T00:00:00",
    "CRON_TZ=Mars/Base 0 3 * * *",
  ]) {
    await assert.rejects(world.job(on(text)), /invalid value of label skein.schedule.*such as '0 3/, text);
  }
  await assert.rejects(world.job(on("manual"), {}), /needs a job/);
  await assert.rejects(world.job({ ...on("manual"), "swarm.cronjob.enable": "true" }), /swarm-cronjob/);
  const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
  const restore = (schedule: string, total: bigint) =>
    world.job({ ...on(schedule), "skein.volume.access": "replace" }, jobSpec(total, { runtime: runtime({ mounts }) }));
  await assert.rejects(restore("@daily", 0n), /needs skein.schedule=manual and --replicas 0/);
  await assert.rejects(world.change(await restore("manual", 0n), scaled(1n)), /skein job run job/);
  await assert.rejects(world.start(await world.deploy("web", 1)), /is not a job/);
});

for (const [text, next] of [
  ["0 3 */1 * 1", Date.UTC(2023, 10, 15, 3)],
  ["TZ=BST 0 3 * * *", Date.UTC(2023, 10, 15, 21)],
] as const) {
  test(`'${text}' is refused as a new schedule; a stored one survives a deploy and a rollback`, async (t) => {
    const world = await swarm(t);
    await assert.rejects(world.job(on(text)), /is ambiguous/);
    const job = await world.job(on("manual"));
    await assert.rejects(world.change(job, labelled(on(text))), /is ambiguous/);
    const stored = structuredClone(world.control.service(job.id)) ?? assert.fail();
    labelled(on(text))(stored.spec ?? assert.fail());
    await world.store.update((tx) => tx.update("service", stored));
    await world.change(job, toV2);
    assert.deepEqual(world.problems(), ["job-schedule-ambiguous"]);
    await world.change(job, labelled(on("@yearly")));
    assert.deepEqual(world.problems(), []);
    await world.change(job, () => {}, true);
    assert.equal(world.view().nextRunAt, next);
    assert.deepEqual(world.tasks(job), []);
  });
}
