/** A running task stops only when its replacement's node has the image. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import type { Service, Task } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, RegistryImageSchema, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import {
  EngineDescriptionSchema,
  Mount_Type,
  NodeStatus_State,
  PortConfig_PublishMode,
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateConfig_FailureAction,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { notFound, unavailable } from "../../../../../../../src/base/errors.ts";
import { sleep } from "../../../../../../../src/base/time/clock.ts";
import { diskPressurePlugin } from "../../../../../../../src/swarm/status/conditions.ts";
import { containerOf, swarmOf } from "../../../../support/changes.ts";
import { container, startFirst } from "../../../../support/moves.ts";

const { UPDATING, PAUSED, COMPLETED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;
const { CONTINUE, ROLLBACK } = UpdateConfig_FailureAction;
const DOWNLOAD_MS = 12_000;
const PROOF_MS = 5_000;
const [V2, V3] = [`app@sha256:${"2".repeat(64)}`, `app@sha256:${"3".repeat(64)}`];
const feature = { type: "Feature", name: "image-prefetch" };
const volume = container({ mounts: [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }] });
const hostPort = {
  endpoint: { ports: [{ targetPort: 80, publishedPort: 80, publishMode: PortConfig_PublishMode.HOST }] },
};
const global = { mode: { case: "global", value: {} } };

const to = (image: string) => (spec: ServiceSpec) => Object.assign(containerOf(spec), { image });
const specOf = ({ spec }: Task) =>
  spec?.runtime.case === "container" ? spec.runtime.value : assert.fail("no container");

async function swarm(t: TestContext, size: number) {
  const registry = {
    present: new Set<string>(),
    requests: [] as { nodeId: string; task: Task }[],
    downloading: new Set<string>(),
    errorOn: (_nodeId: string): Error | undefined => undefined,
    downloadMs: (_nodeId: string) => DOWNLOAD_MS,
  };
  const world = await swarmOf(t, [], async (nodeId, task, signal): Promise<void> => {
    const key = `${nodeId} ${specOf(task).image}`;
    registry.requests.push({ nodeId, task });
    await sleep(world.clock, 10);
    const error = registry.errorOn(nodeId);
    if (error) throw error;
    if (registry.present.has(key)) return;
    registry.downloading.add(key);
    await sleep(world.clock, registry.downloadMs(nodeId), signal).finally(() => registry.downloading.delete(key));
    registry.present.add(key);
  });
  const describe = (id: string, plugins: (typeof feature)[], more = {}) =>
    world.store.update((tx) => {
      const node = tx.get("node", id);
      const engine = create(EngineDescriptionSchema, { plugins });
      if (node?.description) tx.update("node", { ...node, ...more, description: { ...node.description, engine } });
    });
  const join = async (id: string) => {
    await world.addNode(id);
    await describe(id, [feature]);
  };
  for (let number = 1; number <= size; number++) await join(`n${number}`);
  const runs = ({ id }: Service) => world.running(id).toSorted((a, b) => Number(a.slot - b.slot));
  const { deploy } = world;
  return Object.assign(world, {
    deploy: (name: string, replicas: number, change = {}, labels = {}) =>
      deploy(name, replicas, { ...container({}), ...change }, labels),
    registry,
    describe,
    join,
    runs,
    only: (service: Service) => runs(service)[0] ?? assert.fail("no task runs"),
    images: (service: Service) => runs(service).map((task) => specOf(task).image),
    updateState: ({ id }: Service) => world.control.service(id)?.updateStatus?.state,
    rejections: ({ id }: Service) =>
      world.store.view
        .tasksOfService(id)
        .flatMap(({ status }) => (status?.state === TaskState.REJECTED ? status.err : [])),
    async release(service: Service, image: string, ms = 1_000) {
      await world.update(service, to(image));
      await world.run(ms);
    },
  });
}
type Swarm = Awaited<ReturnType<typeof swarm>>;

const missing = () => notFound("No such image");

const needs: Record<string, [object, Record<string, string>?]> = {
  nothing: [{}],
  "host port": [hostPort],
  "host port in global mode": [{ ...hostPort, ...global }],
  reservation: [container({}, { resources: { reservations: { memoryBytes: 6n << 30n } } })],
  "place under max-replicas-per-node": [container({}, { placement: { maxReplicas: 1n } })],
  volume: [{ ...volume, ...hostPort }],
  "pinned volume": [volume, { "skein.placement.stay": "true" }],
};

for (const [need, [change, labels]] of Object.entries(needs)) {
  test(`three replicas serve during one shared wait; of its predecessor, each needs: ${need}`, async (t) => {
    const world = await swarm(t, 3);
    const web = await world.deploy("web", 3, change, labels);
    const before = world.runs(web);
    await world.release(web, V2, DOWNLOAD_MS - 500);
    assert.deepEqual(world.images(web), ["app", "app", "app"]);
    assert.equal(world.wanted(web.id).length, 3, "no task needs a second address");
    assert.match(
      world
        .runs(web)
        .map((task) => task.waitReason)
        .join(""),
      /^waiting for node n\d to fetch the image$/,
    );
    await world.run(PROOF_MS + 2_500);
    assert.deepEqual(world.images(web), [V2, V2, V2]);
    const places = (tasks: Task[]) => tasks.map(({ slot, nodeId }) => `${slot} ${nodeId}`).sort();
    assert.deepEqual(places(world.runs(web)), places(before));
  });
}

test("a few nodes prefetch at a time, and none with disk pressure or against the constraints", async (t) => {
  const world = await swarm(t, 8);
  const web = await world.deploy("web", 0, {
    ...global,
    ...container({}, { placement: { constraints: ["node.id!=n3"] } }),
  });
  await world.describe("n2", [feature, diskPressurePlugin]);
  const asked = () => world.registry.requests.map(({ nodeId }) => nodeId);
  assert.deepEqual(world.control.incomingTasks("n1"), []);
  await world.release(web, V2);
  assert.deepEqual(asked(), ["n1", "n4", "n5", "n6"]);
  assert.deepEqual(
    world.control.incomingTasks("n1").map((task) => specOf(task).image),
    [V2],
  );
  assert.deepEqual(world.control.incomingTasks("n3"), []);
  await world.run(2 * DOWNLOAD_MS + PROOF_MS + 10_000);
  assert.equal(world.updateState(web), COMPLETED);
  assert.ok(asked().includes("n2") && !asked().includes("n3"));
});

test("a prefetch names the digest, and there is none without one", async (t) => {
  const world = await swarm(t, 2);
  const web = await world.deploy("web", 2);
  await world.release(web, "app:2");
  assert.equal(world.registry.requests.splice(0).length, 1);
  const registryImage = create(RegistryImageSchema, { digest: V2.slice(4) });
  await world.update(web, (spec) => Object.assign(containerOf(spec), { registryImage }));
  await world.run(1_000);
  assert.deepEqual(
    world.registry.requests.map(({ task }) => specOf(task).registryImage?.exact),
    [false, true],
  );
});

test("a start-first update waits for no image, and prefetches", async (t) => {
  const world = await swarm(t, 2);
  const web = await world.deploy("web", 0, { ...global, ...startFirst });
  await world.release(web, V2, PROOF_MS + 1_000);
  assert.deepEqual(world.images(web), [V2, V2]);
  assert.deepEqual(
    world.registry.requests.map(({ nodeId }) => nodeId),
    ["n2"],
  );
});

test("an image that is pruned after the prefetch is fetched again", async (t) => {
  const world = await swarm(t, 2);
  const web = await world.deploy("web", 2, { update: { parallelism: 1n, delay: { seconds: 10n } } });
  await world.release(web, V2, DOWNLOAD_MS + 1_000);
  world.registry.present.clear();
  await world.run(15_000);
  assert.deepEqual(world.images(web), [V2, "app"]);
});

test("an update that keeps the image asks no node", async (t) => {
  const world = await swarm(t, 3);
  const web = await world.deploy("web", 3, container({ image: V2 }));
  await world.update(web, (spec) => containerOf(spec).env.push("A=1"));
  await world.run(PROOF_MS + 7_000);
  assert.equal(world.updateState(web), COMPLETED);
  assert.deepEqual(world.registry.requests, []);
});

test("with a parallelism of 0, all replicas wait for the slowest node", async (t) => {
  const world = await swarm(t, 2);
  const web = await world.deploy("web", 2, { update: { parallelism: 0n } });
  world.registry.downloadMs = (nodeId) => (nodeId === "n1" ? 100 : 5_000);
  await world.release(web, V2, 4_000);
  assert.deepEqual(world.images(web), ["app", "app"]);
  await world.run(2_000);
  assert.deepEqual(world.images(web), [V2, V2]);
});

test("services that are released together spread out, and each keeps the node that is fetching", async (t) => {
  const world = await swarm(t, 1);
  const services: Service[] = [];
  for (const name of "abcdef") services.push(await world.deploy(name, 1));
  for (const id of ["n2", "n3"]) await world.join(id);
  for (const one of services) await world.release(one, V2, 10);
  await world.run(100);
  await world.join("n4");
  await world.run(DOWNLOAD_MS + 1_000);
  assert.deepEqual(services.flatMap(world.images), Array(6).fill(V2));
  assert.deepEqual(services.map((one) => world.only(one).nodeId).sort(), ["n1", "n1", "n2", "n2", "n3", "n3"]);
});

for (const [failureAction, state] of [
  [undefined, PAUSED],
  [ROLLBACK, ROLLBACK_COMPLETED],
  [CONTINUE, UPDATING],
] as const) {
  test(`a missing image leaves a database running and its update ${UpdateStatus_UpdateState[state]}`, async (t) => {
    const world = await swarm(t, 3);
    const db = await world.deploy("db", 1, { ...volume, update: { parallelism: 1n, failureAction } });
    const { id, nodeId } = world.only(db);
    world.registry.errorOn = missing;
    await world.release(db, V2, 60_000);
    assert.deepEqual([world.updateState(db), world.only(db).id, world.rejections(db)], [state, id, ["No such image"]]);
    assert.equal(world.registry.requests.length, state === UPDATING ? 12 : 1);
    assert.equal(world.only(db).waitReason.endsWith("the last attempt failed: No such image"), state === UPDATING);

    world.registry.errorOn = () => undefined;
    if (state !== UPDATING) await world.update(db, to(V2));
    await world.run(30_000);
    assert.deepEqual([world.updateState(db), world.images(db), world.only(db).nodeId], [COMPLETED, [V2], nodeId]);
  });
}

test("after a missing image and the old file, the task is kept, and so is its restart policy", async (t) => {
  const world = await swarm(t, 1);
  const web = await world.deploy(
    "web",
    1,
    container({}, { restart: { condition: RestartPolicy_RestartCondition.ON_FAILURE } }),
  );
  const { id } = world.only(web);
  world.registry.errorOn = missing;
  await world.release(web, V2);
  await world.release(web, "app");
  world.exit(id, 0);
  await world.run(20_000);
  assert.deepEqual(world.wanted(web.id), []);
});

for (const parallelism of [0n, 1n]) {
  test(`an update continues past a node that cannot fetch, with a parallelism of ${parallelism}`, async (t) => {
    const world = await swarm(t, 3);
    const web = await world.deploy("web", 3, { update: { parallelism, maxFailureRatio: 0.4 }, ...global });
    world.registry.errorOn = (nodeId) => (nodeId === "n1" ? missing() : undefined);
    await world.release(web, V2, 60_000);
    assert.deepEqual([world.updateState(web), world.images(web).sort()], [UPDATING, ["app", V2, V2]]);
  });
}

test("a drain waits for the image, and turns to another node if one keeps failing", async (t) => {
  const world = await swarm(t, 1);
  const web = await world.deploy("web", 1);
  for (const id of ["n2", "n3"]) await world.join(id);
  world.registry.errorOn = (nodeId) => (nodeId === "n2" ? missing() : undefined);
  await world.setAvailability("n1", NodeSpec_Availability.DRAIN);
  await world.run(30_000);
  assert.equal(world.only(web).nodeId, "n1");
  assert.notDeepEqual(world.control.incomingTasks("n3"), []);
  await world.run(DOWNLOAD_MS);
  assert.equal(world.only(web).nodeId, "n3");
});

const endsOfWaits: Record<string, (world: Swarm, web: Service) => unknown> = {
  "a removal": (world, web) => world.control.removeService(web.id),
  "a scale-down": (world, web) => world.update(web, ({ mode }) => Object.assign(mode.value ?? {}, { replicas: 0n })),
  "a failed task": (world, web) => world.exit(world.only(web).id, 1),
  "a newer update": (world, web) => world.update(web, to(V3)),
  "the label": (world, web) =>
    world.update(web, ({ annotations }) =>
      Object.assign(annotations ?? {}, { labels: { "skein.image.prefetch": "false" } }),
    ),
  "a Docker node": (world) => world.describe("n1", []),
  "a drain's deadline": async (world) => {
    await world.join("n2");
    await world.setAvailability("n1", NodeSpec_Availability.DRAIN, { "skein.drain.deadline": "1s" });
  },
};

for (const [name, act] of Object.entries(endsOfWaits)) {
  test(`no wait for a download: ${name}`, async (t) => {
    const world = await swarm(t, 1);
    const web = await world.deploy("web", 1);
    world.registry.present.add(`n1 ${V3}`);
    await world.release(web, V2);
    assert.deepEqual(world.images(web), ["app"]);
    await act(world, web);
    await world.run(1_500);
    assert.ok(!world.images(web).includes("app"));
    await world.run(2_000);
    assert.deepEqual([...world.registry.downloading], []);
  });
}

test("the failure action covers the replacement of a task that exits during the wait", async (t) => {
  const world = await swarm(t, 1);
  const web = await world.deploy("web", 1, { update: { parallelism: 1n, failureAction: ROLLBACK } });
  world.fate = (task) => (specOf(task).image === V2 ? "reject" : "run");
  await world.release(web, V2);
  world.exit(world.only(web).id, 1);
  await world.run(20_000);
  assert.deepEqual([world.updateState(web), world.images(web)], [ROLLBACK_COMPLETED, ["app"]]);
});

for (const state of [NodeStatus_State.UNKNOWN, NodeStatus_State.DOWN]) {
  test(`a database keeps its node through an election that leaves it ${NodeStatus_State[state]} for a moment`, async (t) => {
    const world = await swarm(t, 2);
    const db = await world.deploy("db", 1, volume);
    world.registry.present.add(`n2 ${V2}`);
    await world.release(db, V2);
    await world.setNode("n1", { state });
    world.elect();
    await world.run(5_000);
    assert.deepEqual([world.images(db), world.registry.downloading.size], [["app"], 0]);
    await world.setNode("n1", { state: NodeStatus_State.READY });
    await world.run(DOWNLOAD_MS + 2_000);
    assert.deepEqual([world.images(db), world.only(db).nodeId], [[V2], "n1"]);
  });
}

test("a node that accepts no request neither fails an update nor blocks it", async (t) => {
  const world = await swarm(t, 1);
  const web = await world.deploy("web", 1);
  world.registry.errorOn = () => unavailable("no tunnel");
  await world.release(web, V2, 20_000);
  assert.deepEqual(world.images(web), ["app"]);
  await world.run(20_000);
  assert.equal(world.updateState(web), COMPLETED);
});

test("a large deploy leaves a node tunnels for other requests", async (t) => {
  const world = await swarm(t, 1);
  const services: Service[] = [];
  for (let number = 0; number < 40; number++) services.push(await world.deploy(`s${number}`, 1));
  for (const one of services) await world.release(one, V2, 10);
  await world.run(100);
  assert.equal(world.registry.requests.length, 32);
  await world.run(DOWNLOAD_MS + 2_000);
  assert.deepEqual(services.flatMap(world.images), Array(40).fill(V2));
});

test("a pending replica takes no working one's place in the forecast", async (t) => {
  const world = await swarm(t, 2);
  const web = await world.deploy("web", 2, { ...hostPort, update: { parallelism: 0n } });
  await world.setAvailability(world.only(web).nodeId, NodeSpec_Availability.DRAIN);
  await world.run(5_000);
  await world.release(web, V2);
  assert.deepEqual(world.images(web), ["app"]);
});
