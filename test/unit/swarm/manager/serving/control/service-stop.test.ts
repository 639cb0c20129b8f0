/** Stopping, starting and restarting a service, and the life of a one-off. `sim/service-stop` adds faults. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { type Service, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  EngineDescriptionSchema,
  Mount_Type,
  NodeStatus_State,
  PortConfig_PublishMode,
  RestartPolicy_RestartCondition,
  TaskState,
} from "#proto/docker/swarmkit/types_pb.js";
import { oneOffRequest, oneOffSpec } from "../../../../../../src/api/swarm/one-off-spec.ts";
import { serviceFinding } from "../../../../../../src/diagnostics/health/service-findings.ts";
import { serviceStates } from "../../../../../../src/diagnostics/health/swarm-findings.ts";
import { isDegraded } from "../../../../../../src/diagnostics/rows/degraded.ts";
import { volumeRecordsOf } from "../../../../../../src/diagnostics/rows/service-data.ts";
import { taskPolicy } from "../../../../../../src/engine/swarm/attachments.ts";
import { containerOf } from "../../../../../../src/swarm/specs/image-pin.ts";
import { serviceActivity } from "../../../../../../src/swarm/status/service-activity.ts";
import { storageOf } from "../../../../../../src/swarm/volumes/storage.ts";
import { container, swarm } from "../../../support/moves.ts";

const STAY = { "skein.placement.stay": "true" };
const data = { mounts: [{ type: Mount_Type.VOLUME, source: "{{.Service.Name}}-{{.Task.Slot}}", target: "/data" }] };
const never = { restart: { condition: RestartPolicy_RestartCondition.NONE } };
const job = { mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } } };

async function observed(t: TestContext) {
  const world = await swarm(t);
  const { control, clock, store } = world;
  await store.update((tx) => {
    const node = tx.get("node", "n1");
    const engine = create(EngineDescriptionSchema, { plugins: [{ type: "Feature", name: "one-off" }] });
    if (node?.description) tx.update("node", { ...node, description: { ...node.description, engine } });
  });
  const stored = ({ id }: Service) => control.service(id) ?? assert.fail("the service is gone");
  return Object.assign(world, {
    stored,
    activity: (service: Service) =>
      serviceActivity(stored(service), store.view.tasksOfService(service.id), control.nodes(), control.pins()),
    problems: () =>
      serviceStates(control, volumeRecordsOf(control), clock.now()).filter(
        (state) => serviceFinding(state) || isDegraded(state),
      ),
    async oneOff(service: Service, request: object = {}) {
      const created = await control.createService(oneOffSpec(stored(service), oneOffRequest(request, ""), "one-off"));
      await world.run(1_000);
      return created;
    },
  });
}

const kinds = {
  "a replicated service": {},
  "a global service": { mode: { case: "global", value: {} } },
  "a service that is never restarted": container({}, never),
  "a running job": job,
  "a running job that is never restarted": { ...job, ...container({}, never) },
};
for (const [kind, change] of Object.entries(kinds)) {
  test(`${kind} stays stopped through an election, is no problem, and returns unchanged`, async (t) => {
    const world = await observed(t);
    await world.grow();
    const service = await world.deploy("app", 2, change);
    await world.run(10_000);
    const count = world.running(service.id).length;
    const versions = () => {
      const { spec, specVersion, previousSpec, updateStatus, jobStatus } = world.stored(service);
      return { spec, specVersion, previousSpec, updateStatus, jobStatus };
    };
    const before = versions();

    await world.control.stopService(service.id);
    await world.run(1_000);
    world.elect();
    await world.addNode("n4");
    await world.run(600_000);
    assert.deepEqual(world.activity(service).tasks, []);
    assert.match(world.wanted(service.id)[0]?.status?.err ?? "", /is stopped; skein compose start/);
    assert.deepEqual(world.problems(), []);

    await world.control.startService(service.id);
    await world.run(1_000);
    assert.equal(world.running(service.id).length, count + Number(kind.includes("global")));
    assert.equal(world.activity(service).phase, "running");

    const old = world.running(service.id);
    await world.control.restartService(service.id);
    assert.notEqual(world.activity(service).phase, "running");
    await world.run(1_000);
    assert.equal(world.running(service.id).filter((task) => !old.some(({ id }) => id === task.id)).length, old.length);
    assert.deepEqual([versions(), world.problems()], [before, []]);
  });
}

test("an update of a stopped service starts nothing, and a rollback then returns to the version that ran", async (t) => {
  const world = await observed(t);
  const service = await world.deploy("app", 2);
  const setImage = (image: string) =>
    world.update(service, (spec) => Object.assign(containerOf(spec.task) ?? {}, { image }));
  await world.run(10_000);
  await setImage("second");
  await world.run(60_000);
  await world.control.stopService(service.id);
  await world.run(1_000);
  await setImage("third");
  await world.run(60_000);
  assert.deepEqual(world.activity(service).tasks, []);
  await world.control.startService(service.id);
  await world.run(1_000);
  assert.deepEqual(
    world.running(service.id).map(({ spec }) => containerOf(spec)?.image),
    ["third", "third"],
  );
  assert.equal(containerOf(world.stored(service).previousSpec?.task)?.image, "second");
});

test("start runs a finished script or job again, and leaves running tasks alone", async (t) => {
  const world = await observed(t);
  const server = await world.deploy("server", 1);
  world.fate = () => "complete";
  const services = [server, await world.deploy("script", 1, container({}, never)), await world.deploy("job", 1, job)];
  await world.run(10_000);
  assert.deepEqual(
    services.map((service) => world.activity(service).phase),
    ["running", "completed", "completed"],
  );
  for (const { id } of services) await world.control.startService(id);
  await world.run(10_000);
  assert.deepEqual(
    services.map(({ id }) => world.store.view.tasksOfService(id).length),
    [1, 2, 2],
  );
});

test("a stopped service keeps its node, and its twin keeps waiting", async (t) => {
  const world = await observed(t);
  const shared = container({ mounts: [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }] });
  const labels = { ...STAY, "skein.placement.writers": "single" };
  const db = await world.deploy("db", 1, shared, labels);
  await world.grow();
  const twin = await world.deploy("twin", 1, shared, labels);
  await world.control.stopService(db.id);
  await world.run(120_000);
  assert.equal(world.running(twin.id).length, 0);
  await world.control.startService(db.id);
  await world.run(1_000);
  assert.deepEqual(
    world.running(db.id).map(({ nodeId }) => nodeId),
    ["n1"],
  );
});

test("a task on a node that is down is not reported as ended", async (t) => {
  const world = await observed(t);
  const db = await world.deploy("db", 1, container(data), STAY);
  world.frozen.add("n1");
  await world.setNode("n1", { state: NodeStatus_State.DOWN });
  await world.control.stopService(db.id);
  await world.run(60_000);
  assert.deepEqual(
    world.activity(db).tasks.map(({ id, ...rest }) => rest),
    [{ node: "n1", nodeDown: true, stateful: true }],
  );
});

test("a task on a lost node no longer has the service's data once that is released, unless it shares other data", async (t) => {
  const nfs = { driverConfig: { name: "local", options: { type: "nfs", device: ":/share" } } };
  const shared = { type: Mount_Type.VOLUME, source: "share", target: "/share", volumeOptions: nfs };
  for (const others of [[], [shared]]) {
    const world = await observed(t);
    const db = await world.deploy("db", 1, container({ mounts: [...data.mounts, ...others] }), STAY);
    world.frozen.add("n1");
    await world.setNode("n1", { state: NodeStatus_State.DOWN });
    await world.control.releaseSlots([{ serviceId: db.id, slot: 1n }], true);
    await world.control.stopService(db.id);
    await world.run(60_000);
    assert.deepEqual(
      world.activity(db).tasks.map(({ id, ...rest }) => rest),
      [{ node: "n1", nodeDown: true, stateful: others.length > 0 }],
    );
  }
});

test("a one-off has its service's data and identity, but neither waits as a twin nor gets traffic", async (t) => {
  const world = await observed(t);
  const labels = { ...STAY, "com.docker.stack.namespace": "shop", "traefik.enable": "true" };
  const spec = container({ ...data, env: ["A=1", "B=2"], labels, hostname: "db", healthcheck: { test: ["CMD", "x"] } });
  const db = await world.deploy(
    "shop_db",
    1,
    { ...spec, endpoint: { ports: [{ targetPort: 80, publishMode: PortConfig_PublishMode.HOST }] } },
    labels,
  );
  await world.run(5_000);
  const [task] = world.running((await world.oneOff(db)).id);
  assert.ok(task);
  assert.deepEqual(
    storageOf(task).map(({ source }) => source),
    ["shop_db-1"],
  );
  assert.deepEqual(taskPolicy(task), { service: "shop_db", stack: "shop", labels: {}, stackServices: [] });
  assert.deepEqual([task.endpoint?.ports ?? [], task.networks, containerOf(task.spec)?.labels], [[], [], {}]);
  assert.deepEqual(
    Object.keys(task.serviceAnnotations?.labels ?? {}).filter((label) => !label.startsWith("skein.")),
    [],
  );
  assert.deepEqual(
    world.control.pins().map(({ serviceName }) => serviceName),
    ["shop_db"],
  );

  await world.control.restartService(db.id);
  await world.run(1_000);
  assert.equal(world.running(db.id).length, 1);
  await world.control.removeService(db.id);
  assert.deepEqual(world.control.services(), []);
});

test("a one-off's request replaces the command as Compose does, and its values are no templates", async (t) => {
  const world = await observed(t);
  const app = await world.deploy("app", 1, container({ command: ["entry"], args: ["serve"], env: ["A=1", "B=2"] }));
  const derived = (request: object) => containerOf(oneOffSpec(app, oneOffRequest(request, ""), "x").task);
  const words = (request: object) => [derived(request)?.command, derived(request)?.args];
  assert.deepEqual(words({}), [["entry"], ["serve"]]);
  assert.deepEqual(words({ Cmd: ["migrate"] }), [["entry"], ["migrate"]]);
  assert.deepEqual(words({ Entrypoint: ["sh"] }), [["sh"], []]);
  assert.deepEqual(words({ Entrypoint: [], Cmd: ["ls"] }), [[""], ["ls"]]);
  assert.deepEqual(derived({ Env: ["A={{x}}"] })?.env, ['A={{"{{"}}x}}', "B=2"]);
});

test("a restore job's own command does not run as a one-off, which would write to the live volume", () => {
  const annotations = { name: "shop_restore", labels: { "skein.volume.access": "replace" } };
  const job = create(ServiceSchema, { spec: { annotations, ...container({ args: ["restore"] }) } });
  assert.throws(() => oneOffSpec(job, oneOffRequest({}, ""), "x"), /use skein job run shop_restore$/);
  assert.deepEqual(containerOf(oneOffSpec(job, oneOffRequest({ Cmd: ["ls"] }, ""), "x").task)?.args, ["ls"]);
});

for (const [AutoRemove, keptMs] of [
  [true, 60_000],
  [false, 3_600_000],
] as const) {
  test(`a failed one-off is no problem, is not restarted, and is removed after ${keptMs / 60_000} min`, async (t) => {
    const world = await observed(t);
    const oneOff = await world.oneOff(await world.deploy("app", 1), { AutoRemove });
    await world.run(2 * keptMs);
    await world.end(world.running(oneOff.id)[0]?.id ?? "");
    world.elect();
    await world.run(keptMs - 5_000);
    assert.deepEqual(
      world.store.view.tasksOfService(oneOff.id).map(({ status }) => status?.state),
      [TaskState.FAILED],
    );
    assert.deepEqual(world.problems(), []);
    await world.run(10_000);
    assert.equal(world.control.service(oneOff.id), undefined);
  });
}
