/** A stop-first update keeps a working task until a node has room for the new one, and has checked it. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { clone, create } from "@bufbuild/protobuf";
import type { Service } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, type ServiceSpec, ServiceSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import {
  EngineDescriptionSchema,
  Mount_Type,
  MountSchema,
  PlacementSchema,
  PortConfig_PublishMode,
  ResourceRequirementsSchema,
  TaskState,
  UpdateConfig_FailureAction,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { blockedUpdateWarnings } from "../../../../../../src/api/swarm/blocked-update.ts";
import { unavailable } from "../../../../../../src/base/errors.ts";
import { versionOf } from "../../../../../../src/swarm/store/objects.ts";
import { containerOf, swarmOf } from "../../../support/changes.ts";
import { container, startFirst } from "../../../support/moves.ts";

const { UPDATING, PAUSED, COMPLETED, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;
const MISSING = "bind source path does not exist: /srv";
const global = { mode: { case: "global", value: {} } };
const hostPort = (publishedPort: number) => ({
  endpoint: { ports: [{ targetPort: 80, publishedPort, publishMode: PortConfig_PublishMode.HOST }] },
});
const memory = (gib: bigint) => create(ResourceRequirementsSchema, { reservations: { memoryBytes: gib << 30n } });
const reserving = (gib: bigint) => container({}, { resources: memory(gib) });

type Edit = (spec: ServiceSpec) => void;
const reserve =
  (gib: bigint): Edit =>
  ({ task }) =>
    Object.assign(task ?? {}, { resources: memory(gib) });
const publish =
  (publishedPort: number): Edit =>
  ({ endpoint }) =>
    Object.assign(endpoint?.ports[0] ?? {}, { publishedPort });
const addBind: Edit = (spec) =>
  containerOf(spec).mounts.push(
    create(MountSchema, { type: Mount_Type.BIND, source: "/srv", target: "/srv", readonly: true }),
  );

/** Each node has 8 GiB of memory. */
async function swarm(t: TestContext, size: number, features = ["move-checks"]) {
  const hosts = { withSource: new Set<string>(), asked: [] as string[], areReachable: true };
  const check = async (nodeId: string) => {
    hosts.asked.push(nodeId);
    if (!hosts.areReachable) throw unavailable("no tunnel");
    return hosts.withSource.has(nodeId) ? [] : [MISSING];
  };
  const nodeIds = Array.from({ length: size }, (_, index) => `n${index + 1}`);
  const world = await swarmOf(t, nodeIds, async () => {}, check);
  const engine = create(EngineDescriptionSchema, { plugins: features.map((name) => ({ type: "Feature", name })) });
  await world.store.update((tx) => {
    for (const node of tx.all("node"))
      tx.update("node", { ...node, description: node.description && { ...node.description, engine } });
  });
  return Object.assign(world, {
    hosts,
    runningIds: ({ id }: Service) =>
      world
        .running(id)
        .map((task) => task.id)
        .sort(),
    state: ({ id }: Service) => world.control.service(id)?.updateStatus?.state,
    /** Returns the warnings of the response. */
    async release(service: Service, edit: Edit, ms = 30_000) {
      const current = world.control.service(service.id);
      assert.ok(current?.spec);
      const spec = clone(ServiceSpecSchema, current.spec);
      edit(spec);
      const warnings = blockedUpdateWarnings(current, versionOf(current), spec, false, world.control);
      await world.update(service, edit);
      await world.run(ms);
      return warnings.join("\n");
    },
  });
}

for (const [name, change, state] of [
  ["pauses", {}, PAUSED],
  ["pauses a global service's", global, PAUSED],
  [
    "rolls back",
    { update: { parallelism: 0n, failureAction: UpdateConfig_FailureAction.ROLLBACK } },
    ROLLBACK_COMPLETED,
  ],
] as const) {
  test(`a bind source that no node has ${name} update, and stops nothing`, async (t) => {
    const world = await swarm(t, 3);
    const web = await world.deploy("web", 2, change);
    const before = world.runningIds(web);
    await world.release(web, addBind);
    assert.deepEqual([world.state(web), world.runningIds(web)], [state, before]);
    const rejected = world.store.view.tasksOfService(web.id).find(({ status }) => status?.state === TaskState.REJECTED);
    assert.equal(rejected?.status?.err, MISSING);
  });
}

for (const nodeId of ["n1", "n3"]) {
  test(`a task with a host port goes to ${nodeId} if only that node has its bind source`, async (t) => {
    const world = await swarm(t, 3);
    const web = await world.deploy("web", 1, hostPort(80));
    world.hosts.withSource.add(nodeId);
    await world.release(web, addBind);
    assert.deepEqual([world.state(web), world.running(web.id)[0]?.nodeId], [COMPLETED, nodeId]);
  });
}

test("a database does not leave its volume for a node that has the bind source", async (t) => {
  const world = await swarm(t, 2);
  const db = await world.deploy(
    "db",
    1,
    container({ mounts: [{ type: Mount_Type.VOLUME, source: "db", target: "/db" }] }),
  );
  const before = world.runningIds(db);
  world.hosts.withSource.add("n2");
  await world.release(db, addBind);
  assert.deepEqual([world.state(db), world.runningIds(db), world.hosts.asked], [PAUSED, before, ["n1"]]);
});

test("an update that continues on failure proceeds once the bind source exists", async (t) => {
  const world = await swarm(t, 2);
  const web = await world.deploy("web", 1, {
    update: { parallelism: 1n, failureAction: UpdateConfig_FailureAction.CONTINUE },
  });
  await world.release(web, addBind);
  assert.match(world.running(web.id)[0]?.waitReason ?? "", /the last attempt failed: bind source/);
  world.hosts.withSource.add("n2");
  await world.run(15_000);
  assert.equal(world.state(web), COMPLETED);
});

test("nodes that cannot check pass", async (t) => {
  const older = await swarm(t, 1, []);
  const silent = await swarm(t, 1);
  silent.hosts.areReachable = false;
  for (const world of [older, silent]) {
    const web = await world.deploy("web", 1);
    await world.release(web, addBind);
    assert.equal(world.state(web), COMPLETED);
  }
  assert.deepEqual(older.hosts.asked, []);
});

for (const [mode, change] of Object.entries({ replicated: {}, global })) {
  test(`a ${mode} task keeps running until there is room, counting what it frees`, async (t) => {
    const world = await swarm(t, 1, []);
    const other = await world.deploy("other", 1, reserving(3n));
    const web = await world.deploy("web", 1, { ...reserving(4n), ...change });
    assert.equal(await world.release(web, reserve(5n)), "");
    assert.equal(world.state(web), COMPLETED);

    const before = world.runningIds(web);
    assert.match(
      await world.release(web, reserve(6n)),
      /web cannot proceed: no suitable node \(insufficient resources/,
    );
    assert.match(await world.release(web, reserve(6n)), /cannot proceed/, "the same deploy warns again");
    world.elect();
    await world.run(5_000);
    assert.deepEqual([world.state(web), world.runningIds(web)], [UPDATING, before]);
    assert.match(world.running(web.id)[0]?.waitReason ?? "", /^update waiting .* memory short by 1 GiB/);
    await world.control.removeService(other.id);
    await world.run(10_000);
    assert.equal(world.state(web), COMPLETED);
  });
}

for (const parallelism of [0n, 1n, 2n]) {
  test(`with room for some replicas and a parallelism of ${parallelism}, the others keep running`, async (t) => {
    const world = await swarm(t, 2, []);
    const web = await world.deploy("web", 4, { ...reserving(3n), update: { parallelism } });
    await world.release(web, reserve(5n), 60_000);
    const sizes = world.running(web.id).map(({ spec }) => (spec?.resources?.reservations?.memoryBytes ?? 0n) >> 30n);
    assert.deepEqual(sizes.sort(), [3n, 3n, 5n, 5n]);
  });
}

test("two services can swap their host ports", async (t) => {
  const world = await swarm(t, 1, []);
  const first = await world.deploy("first", 1, hostPort(80));
  const second = await world.deploy("second", 1, hostPort(81));
  await world.release(first, publish(81));
  assert.equal(world.running(first.id).length, 1);
  assert.equal(await world.release(second, publish(80)), "");
  assert.deepEqual([world.state(first), world.state(second)], [COMPLETED, COMPLETED]);
});

test("a constraint that no node meets parks a service", async (t) => {
  const world = await swarm(t, 1, []);
  const web = await world.deploy("web", 1);
  const placement = create(PlacementSchema, { constraints: ["node.labels.parked==true"] });
  assert.equal(await world.release(web, ({ task }) => Object.assign(task ?? {}, { placement })), "");
  assert.deepEqual(world.runningIds(web), []);
});

test("an update waits for a paused node, and does not hold up its drain", async (t) => {
  const world = await swarm(t, 1, []);
  const web = await world.deploy("web", 1);
  await world.setAvailability("n1", NodeSpec_Availability.PAUSE);
  await world.release(web, addBind);
  assert.equal(world.running(web.id).length, 1);
  await world.setAvailability("n1", NodeSpec_Availability.DRAIN);
  await world.run(5_000);
  assert.deepEqual(world.runningIds(web), []);
});

test("the response says that a start-first update waits for its own host port", async (t) => {
  const world = await swarm(t, 1, []);
  const web = await world.deploy("web", 1, { ...hostPort(80), ...startFirst });
  assert.match(await world.release(web, addBind), /host-mode port already in use on 1 node.* stop-first frees them/);
});
