/** The rules of `docs/internals/slot-data.md`, for services without any label. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { DeletedVolumeSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { create } from "@bufbuild/protobuf";
import { type Service, ServiceSchema, VolumeCopySchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import { MountSchema, MountStatusSchema, NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { volumePerSlot } from "../../../../../../src/cli/deploy/translate/replica-volumes.ts";
import { announceDirectoryPins } from "../../../../../../src/swarm/manager/deciding/volumes/pins/announcement.ts";
import {
  recordTaskStatus,
  recordVolumesWithOptions,
} from "../../../../../../src/swarm/manager/deciding/volumes/pins/changes.ts";
import { endDeletedVolume } from "../../../../../../src/swarm/manager/deciding/volumes/pins/deleted-volumes.ts";
import { pinnedBy } from "../../../../../../src/swarm/manager/deciding/records/pinned.ts";
import { pinnedSources } from "../../../../../../src/swarm/manager/deciding/volumes/pins/pins.ts";
import { allPins, editPins } from "../../../../../../src/swarm/manager/deciding/records/volume.ts";
import { containerOf } from "../../../../../../src/swarm/specs/image-pin.ts";
import { taskError } from "../../../../../../src/swarm/status/service-status.ts";
import { encode, versionOf } from "../../../../../../src/swarm/store/objects.ts";
import {
  bind,
  constrain,
  databaseSwarm,
  force,
  MULTIPLE,
  nfs,
  type Options,
  scale,
  SEPARATE,
  STAY,
  UNPINNED,
  volume,
} from "../../../support/stateful.ts";

type World = Awaited<ReturnType<typeof databaseSwarm>>;
const STACK = { "com.docker.stack.namespace": "shop" };
const label = (labels: object) => (spec: ServiceSpec) => void Object.assign(spec.annotations?.labels ?? {}, labels);
const runningOn = (world: World, ...services: Service[]) =>
  services.flatMap(({ id }) => world.running(id).map(({ nodeId }) => nodeId));
const errors = (world: World, { id }: Service) => world.wanted(id).map(taskError).join("\n");
const origins = (world: World, { id }: Service) => pinnedBy(world.control.service(id) as Service);

async function remove(world: World, ...services: Service[]) {
  for (const { id } of services) await world.control.removeService(id);
  await world.run(1_000);
}

/** Creates the services one by one, as the stock client does. */
async function deployStack(world: World, ...file: Options[]) {
  const services: Service[] = [];
  for (const options of file)
    services.push(await world.deploy({ ...options, labels: { ...STACK, ...options.labels } }));
  await world.run(5_000);
  return services;
}

test("only a plain volume that the service writes pins it", async (t) => {
  const world = await databaseSwarm(t);
  const withOptions = { ...volume("o"), volumeOptions: { driverConfig: { options: { device: "/mnt", o: "bind" } } } };
  const plugin = { ...volume("p"), volumeOptions: { driverConfig: { name: "rexray" } } };
  const others: Options[] = [
    ...[bind, nfs, withOptions, plugin, volume("r", true), volume(""), volume("{{.Task.ID}}")].map((mount) => ({
      mounts: [mount],
    })),
    { mode: "global" },
    { labels: UNPINNED },
  ];
  for (const [at, options] of others.entries())
    assert.deepEqual(origins(world, await world.deploy({ name: `s${at}`, image: "app", ...options })), [], `s${at}`);
  const db = await world.deploy({ mounts: [volume("own"), bind] });
  assert.deepEqual([origins(world, db), world.control.pins().map(({ source }) => source)], [["default"], ["own"]]);
  const { nodeId } = world.task(db);
  await world.lose(nodeId, 600_000);
  assert.match(
    errors(world, db).trim(),
    new RegExp(
      `^waiting for node ${nodeId}, which has volume own; if that node is lost, run 'skein hosts remove \\S+ --lost'`,
    ),
  );
  await world.regain(nodeId);
  await world.update(db, label(STAY));
  assert.deepEqual(
    world.control.pins().map(({ source }) => source),
    ["own", "/srv/db"],
  );
});

test("a local directory below /etc or /var/log pins only a database, and an upgrade announces those that may", async (t) => {
  const world = await databaseSwarm(t);
  const on = (name: string, source: string, image = "app") =>
    world.deploy({ name, image, mounts: [{ ...bind, source }] });
  const services = [
    await on("settings", "/etc/local/app"),
    await on("logs", "/var/log/local/app"),
    await on("db", "/etc/local/db", "postgres"),
    await on("files", "/etcetera/local/app"),
  ];
  assert.deepEqual(
    services.map((service) => origins(world, service)),
    [[], [], ["default"], ["default"]],
  );
  assert.match(
    announceDirectoryPins(services)[0]?.change ?? "",
    /: db \(.etc.local.db\), files \(.etcetera.local.app\)$/,
  );
});

test("a node cannot make a slot keep a named volume", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy({ mounts: [] });
  const report = (anonymousVolume: string) =>
    world.store.update((tx) => {
      const before = world.task(db);
      const mounts = create(MountStatusSchema, {
        database: { server: "PostgreSQL", mounts: [{ target: "/data", anonymousVolume }] },
      });
      const task = { ...before, status: before.status && { ...before.status, mounts } };
      tx.update("task", task);
      recordTaskStatus(tx, before, task, 0);
    });
  await report("orders");
  assert.deepEqual(origins(world, db), []);
  await report("a".repeat(64));
  assert.deepEqual(origins(world, db), ["default"]);
});

test("the commands override the label, and outlast the service", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy({ labels: STAY });
  await world.control.unpinService(db.id);
  assert.deepEqual(origins(world, db), []);
  await remove(world, db);
  const again = await world.deploy();
  assert.deepEqual(origins(world, again), []);
  await world.control.pinService(again.id);
  await remove(world, again);
  assert.deepEqual(origins(world, await world.deploy({ labels: UNPINNED })), ["command"]);
});

test("a volume that a node has with options is shared storage, which pins nothing and delays no task", async (t) => {
  const world = await databaseSwarm(t);
  const first = await world.deploy();
  const second = await world.deploy({ name: "copy" });
  await world.store.update((tx) => recordVolumesWithOptions(tx, first.id, ["data"], 0));
  assert.deepEqual([origins(world, first), world.control.pins()], [[], []]);
  await world.run(1_000);
  assert.equal(runningOn(world, second).length, 1);
});

const site: Options[] = [
  { name: "web", image: "web", replicas: 2, mounts: [volume("uploads")] },
  { name: "worker", image: "worker", mounts: [volume("uploads"), volume("static")], constraints: ["node.id!=n1"] },
  { name: "nginx", image: "nginx", replicas: 2, mounts: [volume("static", true)] },
];
for (const order of ["012", "021", "102", "120", "201", "210"]) {
  test(`a group shares one node and is released together, if it is created in the order ${order}`, async (t) => {
    const world = await databaseSwarm(t);
    const services = await deployStack(world, ...[...order].map((at) => site[Number(at)] as Options));
    const nodes = runningOn(world, ...services);
    assert.deepEqual([nodes.length, new Set(nodes).size], [5, 1]);
    await world.lose(nodes[0] as string, 60_000);
    assert.deepEqual(runningOn(world, ...services), nodes);
    const slotsOf = (...names: string[]) =>
      names.map((name) => ({ serviceId: world.control.named("service", name)?.id ?? "", slot: 1n }));
    const before = world.control.pins();
    await assert.rejects(
      world.control.releaseSlots(slotsOf("web")),
      /give up volume static of worker\.1.*'skein service release web\.1 worker\.1'$/,
    );
    assert.deepEqual(world.control.previewRelease(slotsOf("web", "nginx")), before);
    await world.control.releaseSlots(slotsOf("web", "nginx"));
    await world.run(5_000);
    const moved = runningOn(world, ...services);
    assert.deepEqual([moved.length, new Set(moved).size, moved[0] === nodes[0]], [5, 1, false]);
  });
}

test("members of a cluster get their own volumes, and none joins another's after a release", async (t) => {
  const world = await databaseSwarm(t);
  const member = (n: number) => ({ name: `etcd${n}`, env: [`N=${n}`], constraints: [`node.id==n${n}`] });
  const [first, second] = (await deployStack(world, member(1), member(2))) as [Service, Service];
  await world.run(600_000);
  const third = await world.deploy(member(3));
  assert.deepEqual(runningOn(world, first, second, third), ["n1", "n2", "n3"]);
  assert.match(errors(world, third), /its constraints exclude volume data of etcd1 on n1/);
  await remove(world, third);
  await world.update(second, constrain("node.id==n1"));
  await world.control.releaseSlots([{ serviceId: second.id, slot: 1n }]);
  await world.run(5_000);
  assert.match(errors(world, second), /^waiting for service etcd1/);
});

const endings: [string, (world: World, db: Service, renamed: Service) => Promise<unknown>, number][] = [
  ["is removed", (world, db) => remove(world, db), 1],
  ["is scaled to 0", (world, db) => world.update(db, scale(0n)), 1],
  [
    "drops the mount",
    (world, db) => world.update(db, (spec) => Object.assign(spec.task?.runtime.value ?? {}, { mounts: [] })),
    2,
  ],
  ["allows multiple writers", (world, db) => world.update(db, label(MULTIPLE)), 2],
];
for (const [how, end, count] of endings) {
  test(`a renamed database with another variable waits until the old one ${how}`, async (t) => {
    const world = await databaseSwarm(t);
    const [db] = (await deployStack(world, {})) as [Service];
    const { nodeId } = world.task(db);
    await world.run(125_000);
    const [renamed] = (await deployStack(world, { name: "postgres", env: ["TZ=CET"] })) as [Service];
    assert.match(
      world.control.writerWarnings(undefined, renamed).join(),
      /^service postgres is waiting for service db/,
    );
    world.exit(world.task(db).id, 1);
    world.elect();
    await world.run(600_000);
    assert.deepEqual([runningOn(world, db), runningOn(world, renamed)], [[nodeId], []]);
    assert.match(errors(world, renamed), /docker service rm db.*skein\.placement\.writers=multiple/);
    await end(world, db, renamed);
    await world.run(5_000);
    assert.deepEqual([runningOn(world, renamed), runningOn(world, db, renamed).length], [[nodeId], count]);
  });
}

test("the old stack file does not bring a second writer back", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy();
  world.stopMs = 10_000;
  await world.control.removeService(db.id);
  const renamed = await world.deploy({ name: "postgres" });
  assert.equal(errors(world, renamed), "waiting for the removed service db to stop");
  await world.run(15_000);
  const old = await world.deploy();
  await world.run(60_000);
  assert.deepEqual([runningOn(world, renamed).length, runningOn(world, old).length], [1, 0]);
});

test("programs that are no database share a volume, in any order and with any number of replicas", async (t) => {
  const world = await databaseSwarm(t);
  const role = (name: string, replicas = 1) => ({ name, image: "app", replicas });
  const [app] = (await deployStack(world, role("app"))) as [Service];
  await world.run(600_000);
  const [worker] = (await deployStack(world, role("worker"))) as [Service];
  for (const service of [app, worker]) await world.update(service, scale(3n));
  const nodes = Array(6).fill(world.task(app).nodeId);
  assert.deepEqual(runningOn(world, app, worker), nodes);
  await remove(world, app, worker);
  const again = [...(await deployStack(world, role("cron", 3))), ...(await deployStack(world, role("app", 3)))];
  assert.deepEqual(runningOn(world, ...again), nodes);
});

test("a further replica of another program joins the first", async (t) => {
  const world = await databaseSwarm(t);
  const app = await world.deploy({ image: "app" });
  await world.update(app, scale(3n));
  assert.deepEqual(runningOn(world, app), Array(3).fill(world.task(app).nodeId));
});

test("a sidecar waits only at the database's path, and a service that was pinned while it ran never does", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy({ constraints: ["node.id==n1"] });
  const dump = await world.deploy({ name: "dump", image: "dump", mounts: [{ ...volume(), target: "/source" }] });
  const sidecar = await world.deploy({ name: "sidecar", image: "dump" });
  const moved = await world.deploy({ name: "moved", mounts: [{ ...volume(), target: "/pgdata" }] });
  const copy = await world.deploy({ name: "copy", labels: UNPINNED, constraints: ["node.id==n1"] });
  await world.control.pinService(copy.id);
  for (const service of [db, copy]) await world.update(service, force);
  assert.deepEqual(runningOn(world, db, dump, copy), ["n1", "n1", "n1"]);
  for (const service of [sidecar, moved]) assert.match(errors(world, service), /^waiting for service db/);
});

test("the label declares a database in any image, and another subpath is another database", async (t) => {
  const world = await databaseSwarm(t);
  const inSubpath = (subpath: string) => ({ image: "app", mounts: [{ ...volume(), volumeOptions: { subpath } }] });
  const app = await world.deploy({ name: "app", ...inSubpath("a") });
  await world.update(app, label({ "skein.placement.writers": "single" }));
  await world.update(app, scale(2n));
  const renamed = await world.deploy({ name: "renamed", ...inSubpath("a"), image: "other" });
  const beside = await world.deploy({ name: "beside", ...inSubpath("b") });
  assert.deepEqual(
    [app, renamed, beside].map((service) => runningOn(world, service).length),
    [1, 0, 1],
  );
  assert.match(errors(world, app), /only one replica on the database in volume data/);
});

test("a replica that still shares a volume keeps its version under `separate`, until it is released", async (t) => {
  const world = await databaseSwarm(t);
  const app = await world.deploy({ image: "app", replicas: 2, labels: { "skein.replica.volumes": "shared" } });
  const home = world.task(app).nodeId;
  await world.update(app, (spec) => [label(SEPARATE), force].forEach((change) => void change(spec)));
  await world.run(30_000);
  assert.deepEqual(runningOn(world, app), [home, home]);
  for (const text of [errors(world, app), world.control.scalingWait(world.control.service(app.id) as Service) ?? ""])
    assert.match(text, /db\.2 shares volume data with db\.1.*'skein service release db\.2'/);
  await world.control.releaseSlots([{ serviceId: app.id, slot: 2n }]);
  await world.run(30_000);
  assert.deepEqual([new Set(runningOn(world, app)).size, world.task(app).nodeId], [2, home]);
});

test("a replica that still shares a volume under `separate` starts neither version on it after the first has been updated", async (t) => {
  const world = await databaseSwarm(t);
  const app = await world.deploy({ image: "app", replicas: 2, labels: { "skein.replica.volumes": "shared" } });
  const home = world.task(app).nodeId;
  await world.update(app, (spec) => [label(SEPARATE), force].forEach((change) => void change(spec)));
  await world.run(30_000);
  for (const { id, slot } of world.running(app.id)) if (slot === 2n) world.exit(id, 1);
  await world.run(30_000);
  assert.deepEqual(runningOn(world, app), [home]);
  assert.match(errors(world, app), /db\.2 shares volume data with db\.1.*'skein service release db\.2'/);
  await world.control.releaseSlots([{ serviceId: app.id, slot: 2n }]);
  await world.run(30_000);
  assert.equal(new Set(runningOn(world, app)).size, 2);
});

const scalings: [string, Options, object, number, number][] = [
  ["wait", {}, {}, 1, 1],
  ["wait under skein deploy", { labels: { ...STAY, "skein.replica.volumes": "shared" } }, {}, 1, 1],
  ["get their own nodes if they are separate", {}, SEPARATE, 3, 3],
  ["share the first one's volume if several writers are safe", {}, MULTIPLE, 4, 1],
  ["spread with one replica for each node", { maxReplicas: 1n }, {}, 3, 3],
  ["spread with the slot in the volume's name", { mounts: [volume("data-{{.Task.Slot}}")] }, {}, 4, 3],
  ["spread if they also share another volume", { mounts: [volume("own-{{.Task.Slot}}"), volume("backups")] }, {}, 4, 3],
  ["wait if only another volume has the slot", { mounts: [volume("logs-{{.Task.Slot}}"), volume()] }, {}, 1, 1],
  [
    "wait for a bind mount beside a derived volume",
    { labels: STAY, mounts: [bind, volume('{{if eq .Task.Slot "1"}}a{{else}}b{{.Task.Slot}}{{end}}')] },
    {},
    1,
    1,
  ],
  ["spread, one to a node, if there have been several", { replicas: 2 }, {}, 3, 3],
];
for (const [what, options, labels, tasks, nodes] of scalings) {
  test(`further replicas ${what}`, async (t) => {
    const world = await databaseSwarm(t);
    const db = await world.deploy(options);
    const { id } = world.task(db);
    await world.update(db, scale(4n));
    await world.update(db, label(labels));
    await world.run(5_000);
    const running = runningOn(world, db);
    assert.deepEqual([running.length, new Set(running).size, world.task(db).id], [tasks, nodes, id]);
    if (tasks === 1) assert.match(errors(world, db), /replica\.volumes=separate.*placement\.writers=multiple/);
  });
}

test("a database stays single through a new deploy, also under another name", async (t) => {
  const world = await databaseSwarm(t);
  let db = await world.deploy();
  const home = runningOn(world, db);
  for (const name of ["db", "postgres"]) {
    await remove(world, db);
    db = await world.deploy({ name, replicas: 2 });
    assert.deepEqual(runningOn(world, db), home);
  }
});

test("a replica that is not the first slot keeps its data through scaling and a new deploy", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy({ replicas: 2, labels: UNPINNED });
  const [lost = "", home] = world.nodesOf(db);
  await world.lose(lost, 1_000);
  await world.update(db, scale(1n));
  await world.regain(lost);
  await world.control.pinService(db.id);
  for (const replicas of [2n, 1n, 0n, 1n]) await world.update(db, scale(replicas));
  assert.deepEqual(runningOn(world, db), [home]);
  await remove(world, db);
  assert.deepEqual(runningOn(world, await world.deploy()), [home]);
});

test("the records of a volume end when it is deleted without a service, or with its node", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy();
  const { nodeId } = world.task(db);
  const deleted = create(DeletedVolumeSchema, { name: "data", checkId: world.task(db).id, generation: 1 });
  await world.store.update((tx) => endDeletedVolume(tx, nodeId, { ...deleted, wasInUse: true }, 0));
  assert.equal(world.control.pins().length, 1);
  await remove(world, db);
  await world.store.update((tx) => endDeletedVolume(tx, nodeId, deleted, 0));
  assert.deepEqual(world.store.view.all("pin"), []);
  const fresh = await world.deploy({ replicas: 2 });
  assert.deepEqual([runningOn(world, fresh).length, world.task(fresh).requiredVolumes], [2, []]);
  const [kept, gone = ""] = world.nodesOf(fresh);
  await remove(world, fresh);
  await world.control.removeNode(gone, true);
  assert.deepEqual(
    world.control.pins().map((pin) => pin.nodeId),
    [kept],
  );
});

test("a deploy writes as much with 5,000 pins as with 50", async (t) => {
  const written = async (length: number) => {
    const world = await databaseSwarm(t);
    const pins = Array.from({ length }, (_, n) =>
      create(VolumePinSchema, { source: `v${n}`, serviceName: "old", nodeId: "n1" }),
    );
    await world.store.update((tx) => editPins(tx, [...allPins(tx), ...pins], () => pins));
    let bytes = 0;
    world.store.onCommit((changes) => {
      for (const { kind, object } of changes) bytes += encode(kind, object).length;
    });
    await remove(world, await world.deploy());
    return bytes;
  };
  assert.ok((await written(5_000)) < 1.1 * (await written(50)));
});

test("a stack that was down when its node was lost and removed does not start empty", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy();
  const { nodeId } = world.task(db);
  const other = await world.deploy({ name: "other", mounts: [volume("other")] });
  await remove(world, db);
  await world.store.update((tx) => {
    const node = tx.get("node", nodeId);
    if (node?.status) tx.update("node", { ...node, status: { ...node.status, state: NodeStatus_State.DOWN } });
  });
  await world.control.removeNode(nodeId, false);
  await remove(world, other);
  const again = await world.deploy();
  assert.deepEqual(runningOn(world, again), []);
  assert.match(errors(world, again), /skein hosts remove \S+ --lost/);
});

for (const when of ["before", "after"])
  test(`a renamed database does not inherit the idle copy of a service that is removed ${when} the rename`, async (t) => {
    const world = await databaseSwarm(t);
    const idle = await world.deploy({ name: "idle" });
    const elsewhere = `node.id!=${world.task(idle).nodeId}`;
    await world.update(idle, scale(0n));
    const db = await world.deploy({ constraints: [elsewhere] });
    const { nodeId } = world.task(db);
    if (when === "before") await remove(world, idle);
    const renamed = await world.deploy({ name: "renamed" });
    if (when === "after") await remove(world, idle);
    await world.run(60_000);
    assert.deepEqual(runningOn(world, renamed), []);
    await remove(world, db);
    await world.run(60_000);
    assert.deepEqual(runningOn(world, renamed), [nodeId]);
  });

test("a client can ask beforehand whether further replicas would wait, also for a removed service", async (t) => {
  const world = await databaseSwarm(t);
  const wouldWait = ({ id, spec }: Service) => {
    const scaled = { ...spec, mode: { case: "replicated", value: { replicas: 2n } } } as ServiceSpec;
    return world.control.scalingWait({ ...(world.control.service(id) ?? create(ServiceSchema)), spec: scaled });
  };
  const adopted = volume(volumePerSlot("derived", [[1, "0abc".repeat(16)]]));
  assert.equal(wouldWait(await world.deploy({ name: "cache", image: "app", mounts: [adopted] })), undefined);
  const bySlot = await world.deploy({
    name: "member",
    mounts: [volume("own-{{.Task.Slot}}"), { ...adopted, target: "/more" }],
  });
  assert.equal(wouldWait(bySlot), undefined);

  const db = await world.deploy();
  assert.match(wouldWait(db) ?? "", /volumes=separate.*writers=multiple/);
  const renamed = { id: "", spec: { ...db.spec, annotations: { ...db.spec?.annotations, name: "postgres" } } };
  assert.match(wouldWait(renamed as Service) ?? "", /only one replica on the database in volume data/);
  await remove(world, db);
  assert.match(wouldWait(db) ?? "", /only one replica on the database in volume data/);
  const again = await world.deploy();
  await world.control.pinService(again.id, true);
  await remove(world, again);
  assert.equal(wouldWait(again), undefined);
});

test("a task's assignment lists which of its volumes have a pin, also after unpin", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy();
  assert.deepEqual(world.task(db).pinnedVolumes, ["data"]);
  await world.control.unpinService(db.id);
  await world.update(db, force);
  assert.deepEqual([world.task(db).startCheck, world.task(db).pinnedVolumes], [undefined, ["data"]]);
  const cache = await world.deploy({ name: "cache", labels: UNPINNED, mounts: [volume("cache")] });
  assert.deepEqual(world.task(cache).pinnedVolumes, []);
});

test("a first pin avoids a node from which a volume of that name has moved away", async (t) => {
  const world = await databaseSwarm(t);
  await world.store.update((tx) => {
    const node = structuredClone(tx.get("node", "n1"));
    assert.ok(node);
    node.volumeCopies.push(create(VolumeCopySchema, { name: "data", dataId: "d", generation: 2, tombstone: true }));
    tx.update("node", node);
  });
  assert.deepEqual(runningOn(world, await world.deploy()), ["n2"]);
});

test("replicas that each have their node get no warning when they lose the label that spread them", async (t) => {
  const world = await databaseSwarm(t);
  const before = await world.deploy({ replicas: 2, labels: SEPARATE });
  await world.update(before, (spec) => void delete spec.annotations?.labels["skein.replica.volumes"]);
  assert.deepEqual(world.control.writerWarnings(before, world.control.service(before.id) as Service), []);
});

for (const isConstrained of [true, false]) {
  test(`two databases ${isConstrained ? "with" : "without"} constraints gain one volume in one deploy, and neither is left stopped`, async (t) => {
    const world = await databaseSwarm(t, { fetchImage: async () => {} });
    const database = (name: string, node: string) =>
      world.deploy({
        name,
        image: name,
        mounts: [volume(name)],
        constraints: isConstrained ? [`node.id==${node}`] : [],
      });
    const services = [await database("orders", "n1"), await database("users", "n2")];
    const users = services[1] as Service;
    for (const { id } of services) {
      const current = world.control.service(id) as Service;
      const spec = structuredClone(current.spec as ServiceSpec);
      containerOf(spec.task)?.mounts.push(create(MountSchema, volume("backups")));
      await world.control.updateService(id, versionOf(current), spec, false);
    }
    await world.run(60_000);
    assert.deepEqual(runningOn(world, ...services), ["n1", "n2"]);
    assert.match(
      errors(world, users),
      isConstrained ? /its constraints exclude volume backups/ : /no node has them all/,
    );
    await world.update(users, label(SEPARATE));
    await world.run(60_000);
    assert.deepEqual(
      world.running(users.id).map((task) => pinnedSources(task)),
      [["users", "backups"]],
    );
  });
}

for (const [what, image] of [
  ["another node's volume", "app"],
  ["another writer", "postgres"],
] as const) {
  test(`a database whose update waits for ${what} restarts with its version, and is updated once the wait ends`, async (t) => {
    const world = await databaseSwarm(t, { fetchImage: async () => {} });
    const other = await world.deploy({
      name: "app",
      image,
      mounts: [volume("uploads")],
      constraints: image === "postgres" ? ["node.id==n1"] : ["node.id==n2"],
    });
    await world.setNode("n2", { availability: NodeSpec_Availability.PAUSE });
    await world.setNode("n3", { availability: NodeSpec_Availability.PAUSE });
    const db = await world.deploy();
    await world.setNode("n2", { availability: NodeSpec_Availability.ACTIVE });
    await world.run(600_000);
    await world.update(db, (spec) => containerOf(spec.task)?.mounts.push(create(MountSchema, volume("uploads"))));
    const sources = () => world.running(db.id).map((task) => pinnedSources(task));
    for (const code of [1, 0, 1]) {
      await world.run(10_000);
      assert.deepEqual(sources(), [["data"]]);
      world.exit(world.task(db).id, code);
    }
    await world.run(10_000);
    assert.deepEqual(sources(), [["data"]]);
    await world.update(db, label({ ...SEPARATE, ...MULTIPLE }));
    await world.run(10_000);
    assert.deepEqual([sources(), runningOn(world, other).length], [[["data", "uploads"]], 1]);
  });
}

test("pinning a pending slot records only the volumes that it has used", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy({ labels: UNPINNED, constraints: ["node.id==n1"] });
  await world.setNode("n1", { availability: NodeSpec_Availability.DRAIN });
  await world.update(db, (spec) => containerOf(spec.task)?.mounts.push(create(MountSchema, volume("uploads"))));
  await world.control.pinService(db.id);
  assert.deepEqual(
    world.control.pins().map(({ source, nodeId }) => [source, nodeId]),
    [["data", "n1"]],
  );
});

test("a pin that was turned off ends once its slot has started on another node", async (t) => {
  const world = await databaseSwarm(t);
  const db = await world.deploy();
  await world.update(db, label(UNPINNED));
  await world.update(db, force);
  assert.equal(world.control.pins().length, 1);
  await world.lose(world.task(db).nodeId, 60_000);
  assert.deepEqual([runningOn(world, db).length, world.control.pins()], [1, []]);
});
