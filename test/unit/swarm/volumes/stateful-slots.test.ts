/** What an operator sees of stateful slots: their list, their findings, and the previews of changes that affect them. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { clone, create } from "@bufbuild/protobuf";
import { NodeSchema, type Service, ServiceSchema, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  NodeSpec_Availability,
  NodeSpecSchema,
  type ServiceSpec,
  ServiceSpecSchema,
} from "#proto/docker/swarmkit/specs_pb.js";
import { Mount_Type, NodeStatus_State, PlacementSchema } from "#proto/docker/swarmkit/types_pb.js";
import { copyRole, lastCopyWarning, volumeUses } from "../../../../console/copies.ts";
import { slotsText } from "../../../../src/cli/show/slots.ts";
import { serviceFinding } from "../../../../src/diagnostics/health/service-findings.ts";
import { serviceStates } from "../../../../src/diagnostics/health/swarm-findings.ts";
import { volumeRecordsOf } from "../../../../src/diagnostics/rows/service-data.ts";
import { versionOf } from "../../../../src/swarm/store/objects.ts";
import { statefulSlots } from "../../../../src/swarm/volumes/stateful-slots.ts";
import { container, startFirst, swarm } from "../support/moves.ts";

const { ACTIVE, DRAIN } = NodeSpec_Availability;
const STAY = { "skein.placement.stay": "true" };
const UNPINNED = { "skein.placement.stay": "false" };
const volume = (source: string, rest = {}) => ({
  type: Mount_Type.VOLUME,
  source,
  target: `/${source.slice(0, 4)}`,
  ...rest,
});
const bind = (source: string) => ({ type: Mount_Type.BIND, source, target: source });
const mounting = (...mounts: object[]) => container({ mounts });
const linesOf = (text: string) =>
  text
    .trim()
    .split("\n")
    .slice(1)
    .map((line) => line.replace(/ {2,}/g, " | "));

const constrain = (constraint: string) => (spec: ServiceSpec) => {
  assert.ok(spec.task);
  spec.task.placement = create(PlacementSchema, { constraints: [constraint] });
};

async function observed(t: TestContext) {
  const world = await swarm(t);
  const { control, clock } = world;
  const slots = () => statefulSlots(control, control.services(), []);
  const states = () => serviceStates(control, volumeRecordsOf(control), clock.now());
  return Object.assign(world, {
    slots,
    serviceStates: states,
    lines: () => linesOf(slotsText(slots())),
    remedies: () =>
      states()
        .flatMap((state) => serviceFinding(state) ?? [])
        .map(({ code, remedy }) => `${code}: ${remedy}`)
        .join("\n"),
    preview({ id }: Service, change: (spec: ServiceSpec) => void) {
      const current = control.service(id);
      assert.ok(current?.spec);
      const spec = clone(ServiceSpecSchema, current.spec);
      change(spec);
      return control.previewService(id, versionOf(current), spec, false);
    },
    /** The node also loses its labels. */
    previewNode(availability: NodeSpec_Availability) {
      const node = control.node("n1");
      assert.ok(node?.spec);
      const { desiredRole, membership } = node.spec;
      return control.previewNode(
        "n1",
        versionOf(node),
        create(NodeSpecSchema, { desiredRole, membership, availability, annotations: {} }),
      );
    },
  });
}

test("every kind of state is listed, pinned or not, and nothing else", async (t) => {
  const world = await observed(t);
  const nfs = { volumeOptions: { driverConfig: { name: "local", options: { type: "nfs" } } } };
  const plugin = { volumeOptions: { driverConfig: { name: "ebs" } } };
  await world.deploy("db", 1, mounting(volume("data"), bind("/srv/wal"), volume("share", nfs)), STAY);
  await world.deploy("cache", 2, mounting(volume("cache-{{.Task.Slot}}")), UNPINNED);
  await world.deploy("agent", 0, {
    ...mounting(volume("spool-{{.Node.Hostname}}")),
    mode: { case: "global", value: {} },
  });
  await world.deploy(
    "late",
    1,
    container({ mounts: [volume("disk", plugin)] }, { placement: { constraints: ["node.labels.a==b"] } }),
    STAY,
  );
  await world.deploy(
    "web",
    1,
    mounting(volume("site", { readonly: true }), bind("/run/docker.sock"), volume("temp{{.Task.ID}}")),
  );
  await world.deploy(
    "backup",
    0,
    {
      ...mounting(volume("data")),
      mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } },
    },
    { "skein.volume.access": "live" },
  );
  assert.deepEqual(world.lines(), [
    "agent.n1 | running | spool-n1 | n1 | not pinned | -",
    "cache.1 | running | cache-1 | n1 | not pinned | -",
    "cache.2 | running | cache-2 | n1 | not pinned | -",
    "db.1 | running | data | n1 | by label | -",
    "db.1 | running | /srv/wal | n1 | by label | -",
    "db.1 | running | share (network) | n1 | not pinned | -",
    "late.1 | pending | disk (plugin) | - | by label, once started | -",
    "",
    "late.1: no suitable node (scheduling constraints not satisfied on 1 node)",
  ]);
  assert.deepEqual(Object.fromEntries(world.serviceStates().map(({ name, data }) => [name, data])), {
    db: "pinned",
    cache: "unpinned",
    agent: "unpinned",
    late: "pinned",
    web: undefined,
    backup: undefined,
  });
});

test("a pinned slot is listed at 0 replicas, until it is unpinned", async (t) => {
  const world = await observed(t);
  const db = await world.deploy("db", 1, mounting(volume("data")));
  await world.control.pinService(db.id);
  await world.update(db, ({ mode }) => Object.assign(mode.value ?? {}, { replicas: 0n }));
  await world.run(5_000);
  assert.deepEqual(world.lines(), ["db.1 | no task | data | n1 | by command | -"]);
  await world.control.unpinService(db.id);
  assert.deepEqual(world.slots(), []);
});

test("slots that cannot start show where their data is, also if another service pinned it", async (t) => {
  const world = await observed(t);
  await world.deploy("cache", 1, mounting(volume("cache")), UNPINNED);
  await world.deploy("db", 1, mounting(volume("data")), STAY);
  await world.setAvailability("n1", DRAIN);
  await world.deploy("reader", 1, mounting(volume("data", { readonly: true })), STAY);
  await world.run(30_000);
  assert.deepEqual(world.lines().slice(0, 3), [
    "cache.1 | pending | cache | n1 (drained) | not pinned | -",
    "db.1 | pending | data | n1 (drained) | by label | -",
    "reader.1 | pending | data | n1 (drained) | by label | -",
  ]);
});

test("a drain's preview predicts the outage, and the remedy follows the data's node", async (t) => {
  const world = await observed(t);
  const db = await world.deploy("db", 1, mounting(volume("data")), STAY);
  const cache = await world.deploy("cache", 1, mounting(volume("cache")), UNPINNED);
  await world.grow();
  const { steps } = world.previewNode(DRAIN);
  assert.deepEqual(
    steps.filter(({ staysDown }) => staysDown).map(({ serviceId }) => serviceId),
    [db.id],
  );
  assert.deepEqual(
    steps.filter(({ warning }) => warning).map(({ serviceId }) => serviceId),
    [cache.id],
  );
  await world.setAvailability("n1", DRAIN);
  await world.run(30_000);
  assert.match(world.remedies(), /^service-data-inactive: .*`skein service move db\.1`.* active n1`\.$/);
  const uses = (name: string) => volumeUses(world.slots()).get(name) ?? [];
  assert.equal(copyRole("n1", uses("cache"))?.text, "not the copy used by cache.1");
  assert.equal(lastCopyWarning(uses("data")), "");

  await world.control.removeNode("n1", true);
  await world.run(1_000);
  assert.equal(world.lines()[1], "db.1 | pending | data | n1 (removed) | by label | -");
  assert.match(world.remedies(), /^service-data-unavailable: Bring n1 back.*`skein hosts remove n1 --lost`/);
  assert.match(lastCopyWarning(uses("data")), /db\.1 is not available, so this may be the only copy/);
  assert.match(lastCopyWarning([]), /No slot is known/);
  await world.control.releaseSlots([{ serviceId: db.id, slot: 1n }], true);
  await world.run(1_000);
  assert.equal(world.lines()[1], "db.1 | pending | data | n1 (removed) | held for a restore | -");
  assert.match(world.remedies(), /^service-data-held/);
});

test("removing a node's label is previewed as the outage that it causes", async (t) => {
  const world = await observed(t);
  await world.setAvailability("n1", ACTIVE, { disk: "ssd" });
  await world.deploy(
    "db",
    1,
    container({ mounts: [volume("data")] }, { placement: { constraints: ["node.labels.disk==ssd"] } }),
    STAY,
  );
  assert.deepEqual(
    world.previewNode(ACTIVE).steps.map(({ staysDown }) => staysDown),
    [true],
  );
  await world.setAvailability("n1", ACTIVE);
  await world.run(30_000);
  assert.match(world.remedies(), /^service-data-excluded: .*move db\.1/);
});

test("an update that excludes the data's node is previewed and reported as waiting, also if it adds the pin", async (t) => {
  const world = await observed(t);
  const db = await world.deploy("db", 1, mounting(volume("data")), UNPINNED);
  await world.grow();
  const change = (spec: ServiceSpec) => {
    constrain("node.hostname==n2")(spec);
    Object.assign(spec.annotations ?? {}, { labels: STAY });
  };
  const { steps, waiting, unpins } = world.preview(db, change);
  assert.deepEqual([steps, unpins], [[], undefined]);
  assert.deepEqual(waiting, [{ task: "db.1", reason: "volume data is on n1, which does not meet node.hostname==n2" }]);
  await world.update(db, change);
  await world.run(30_000);
  assert.match(world.remedies(), /^update-waiting-data: .*move db\.1.* allow n1/);
  assert.deepEqual(world.previewNode(ACTIVE).steps, []);
  const unpinned = world.preview(db, (spec) => Object.assign(spec.annotations ?? {}, { labels: UNPINNED }));
  assert.deepEqual([unpinned.unpins, unpinned.waiting, unpinned.steps[0]?.to], [true, undefined, "n2"]);
});

test("an update that fits no node takes down as many tasks as its preview says", async (t) => {
  const world = await observed(t);
  for (const [name, order, expected] of [
    ["stop", {}, 1],
    ["start", startFirst, 0],
  ] as const) {
    const web = await world.deploy(name, 3, order);
    const { steps } = world.preview(web, constrain("node.hostname==none"));
    await world.update(web, constrain("node.hostname==none"));
    await world.run(30_000);
    assert.deepEqual(
      [steps.filter(({ staysDown }) => staysDown).length, 3 - world.running(web.id).length],
      [expected, expected],
      name,
    );
  }
});

test("replicas with volumes of one name are distinguished by their data's identity", async (t) => {
  const world = await observed(t);
  await world.deploy("db", 2, mounting(volume("data")), { ...STAY, "skein.placement.writers": "multiple" });
  const { control } = world;
  const volumePins = control.pins().map((pin) => ({
    ...pin,
    nodeId: `n${pin.slot}`,
    dataId: `d${pin.slot}`,
    generation: 2,
    displaced: pin.slot === 2n,
  }));
  const description = { engine: { plugins: [{ type: "Feature", name: "volume-identity" }] } };
  const node = (id: string, dataId: string, generation: number) =>
    create(NodeSchema, {
      id,
      description,
      status: { state: NodeStatus_State.READY },
      volumeCopies: [{ name: "data", dataId, generation }],
    });
  const nodes = [node("n1", "d1", 2), node("n2", "other", 1), node("n3", "d1", 1), node("n4", "d2", 2)];
  const state = {
    tasks: () => control.tasks(),
    pins: () => volumePins,
    nodes: () => nodes,
    node: (id: string) => nodes.find((one) => one.id === id),
  };
  const old = { volume: "data", node: "n5", nodeId: "n5", bytes: 2048, movedAt: "", movedTo: "" };
  const copies = [
    { ...old, id: "unknown" },
    { ...old, id: "first", dataId: "d1" },
    { ...old, id: "foreign", volume: "logs" },
  ];
  const slots = statefulSlots(state, control.services(), copies);
  assert.deepEqual(linesOf(slotsText(slots)), [
    "db.1 | running | data | n1 | by label | first on n5 (2 KiB) and 1 older",
    "db.2 | running | data | n2 | by label, data not on the node | unknown on n5 (2 KiB)",
    "",
    "db.1: volume data: n3 has a superseded copy",
    "db.2: volume data: n4 has another copy, which may differ",
  ]);
  assert.deepEqual(
    nodes.map(({ id }) => copyRole(id, volumeUses(slots).get("data"))?.text),
    [
      "current data of db.1",
      "not the copy used by db.1 and db.2",
      "superseded copy of the data of db.1",
      "another copy of the data of db.2",
    ],
  );
});

test("listing ten times the slots reads ten times as much of the pins and of the nodes' reports", () => {
  function reads(count: number): number {
    let total = 0;
    const counted = <T extends object>(object: T) =>
      new Proxy(object, {
        get(target, key) {
          total++;
          return Reflect.get(target, key);
        },
      });
    const names = Array.from({ length: count }, (_, at) => `db${at}`);
    const services = names.map((name) =>
      create(ServiceSchema, {
        id: name,
        spec: { annotations: { name }, task: { runtime: { case: "container", value: { mounts: [volume(name)] } } } },
      }),
    );
    const pins = names.map((name, at) =>
      counted(
        create(VolumePinSchema, {
          source: name,
          serviceName: name,
          slot: 1n,
          nodeId: "n1",
          dataId: at % 2 ? name : "",
        }),
      ),
    );
    const node = create(NodeSchema, {
      id: "n1",
      description: { engine: { plugins: [{ type: "Feature", name: "volume-identity" }] } },
      volumeCopies: names.map((name) => ({ name, dataId: name, generation: 1 })),
    });
    node.volumeCopies = node.volumeCopies.map(counted);
    const state = { tasks: () => [], pins: () => pins, nodes: () => [node], node: () => node };
    assert.equal(statefulSlots(state, services, []).length, count);
    return total;
  }
  assert.equal(reads(500), 10 * reads(50));
});
