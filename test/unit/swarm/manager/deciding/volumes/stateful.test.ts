/** The managers' part of "never two writers": failover timing, stop-first, `skein.placement.stay`, reported moves. */
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { type Node, NodeSchema, type Service, VolumePinSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability, type ServiceSpec } from "#proto/docker/swarmkit/specs_pb.js";
import {
  EngineDescriptionSchema,
  Mount_Type,
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateConfig_FailureAction,
  UpdateConfigSchema,
} from "#proto/docker/swarmkit/types_pb.js";
import { moveEventOf } from "../../../../../../src/engine/swarm/events.ts";
import { PinnedResourceLists } from "../../../../../../src/swarm/manager/deciding/volumes/pins/pinned-resources.ts";
import { MAX_LEFTOVER_PINS } from "../../../../../../src/swarm/manager/deciding/volumes/pins/pins.ts";
import { releaseSlots } from "../../../../../../src/swarm/manager/deciding/volumes/pins/release.ts";
import { stateOf } from "../../../../../../src/swarm/manager/common/tasks.ts";
import { allPins, editPins } from "../../../../../../src/swarm/manager/deciding/records/volume.ts";
import { diskPressurePlugin, hasDiskPressure } from "../../../../../../src/swarm/status/conditions.ts";
import { taskError } from "../../../../../../src/swarm/status/service-status.ts";
import { versionOf } from "../../../../../../src/swarm/store/objects.ts";
import { startFirstWarnings } from "../../../../../../src/swarm/volumes/start-first-warning.ts";
import {
  bind,
  constrain,
  force,
  nfs,
  type Options,
  scale,
  SEPARATE,
  STAY,
  swarm,
  UNPINNED,
  volume,
} from "../../../support/stateful.ts";

const { DRAIN, ACTIVE } = NodeSpec_Availability;

const timings: [string, Options, number][] = [
  ["no mounts", { mounts: [] }, 0],
  ["read-only and tmpfs mounts", { mounts: [volume("a", true), { type: Mount_Type.TMPFS, target: "/t" }] }, 0],
  ["a volume", {}, 20],
  ["an anonymous volume", { mounts: [volume("")] }, 0],
  ["a volume that is named after it", { mounts: [volume("tmp-{{.Task.ID}}")] }, 0],
  ["the engine's socket", { mounts: [{ ...bind, source: "/var/run/docker.sock" }] }, 0],
  ["an NFS volume", { mounts: [nfs] }, 20],
  ["a bind mount", { mounts: [bind] }, 20],
  ["a volume, as a job", { mode: "replicatedJob" }, 20],
  [
    "a volume and a restart delay",
    { restart: { condition: RestartPolicy_RestartCondition.ANY, delay: { seconds: 60n } } },
    75,
  ],
  [
    "no mounts and a restart delay",
    { mounts: [], restart: { condition: RestartPolicy_RestartCondition.ANY, delay: { seconds: 7n } } },
    7,
  ],
  ["a volume and a long label", { labels: { "skein.failover.delay": "2m" } }, 120],
  ["a volume and the label 0s", { labels: { "skein.failover.delay": "0s" } }, 0],
  ["no mounts and a label", { mounts: [], labels: { "skein.failover.delay": "9s" } }, 9],
];
for (const [name, options, seconds] of timings) {
  test(`a task with ${name} is replaced ${seconds} s after its node is down`, async (t) => {
    const world = await swarm(t);
    const db = await world.deploy({ ...options, labels: { ...UNPINNED, ...options.labels } });
    const old = world.task(db);
    if (seconds > 0) {
      await world.lose(old.nodeId, seconds * 1000 - 100);
      await world.regain(old.nodeId, 200_000);
      assert.deepEqual(world.store.view.tasksOfService(db.id).length, 1, "a node that returns in time keeps its task");
      await world.lose(old.nodeId, seconds * 500);
      world.elect();
      await world.run(seconds * 500 - 100);
      assert.equal(world.task(db).id, old.id);
    } else await world.lose(old.nodeId, 0);
    await world.run(400);
    assert.notEqual(world.task(db).nodeId, old.nodeId);
    assert.equal(stateOf(world.task(db)), TaskState.RUNNING);
  });
}

test("a stateless task that no other node could take survives a short loss of its node", async (t) => {
  const world = await swarm(t);
  const pinned = await world.deploy({ mounts: [], constraints: ["node.hostname==n1"] });
  const global = await world.deploy({ name: "agent", mounts: [], mode: "global" });
  const ids = () => [pinned, global].flatMap(({ id }) => world.running(id).map((task) => task.id)).sort();
  const before = ids();
  await world.lose("n1", 14_000);
  await world.regain("n1");
  assert.deepEqual(ids(), before);
  await world.lose("n1", 1_000);
  await world.update(global, force);
  await world.run(20_000);
  assert.deepEqual(world.nodesOf(global).sort(), ["n2", "n3"]);
  assert.equal(stateOf(world.task(pinned)), TaskState.PENDING);
});

test("under the restart condition none, a lost or drained node's task is not replaced until an update", async (t) => {
  for (const how of ["lost", "drained"]) {
    const world = await swarm(t);
    const db = await world.deploy({ mounts: [], restart: { condition: RestartPolicy_RestartCondition.NONE } });
    const { nodeId } = world.task(db);
    if (how === "lost") await world.lose(nodeId, 60_000);
    else await world.setNode(nodeId, { availability: DRAIN });
    world.elect();
    await world.run(60_000);
    assert.deepEqual(world.nodesOf(db), [], how);
    await world.update(db, force);
    assert.equal(world.running(db.id).length, 1);
  }
});

test("scaling down removes the replica on a lost node first", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ replicas: 2, labels: UNPINNED });
  const [lost = "", alive] = world.nodesOf(db);
  await world.lose(lost, 1_000);
  await world.update(db, scale(1n));
  assert.deepEqual(world.nodesOf(db), [alive]);
});

test("stop-first waits for the old task's exit however long it takes, and says so", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy();
  const old = world.task(db);
  world.stopMs = 600_000;
  await world.update(db, force);
  assert.equal(taskError(world.task(db)), "");
  await world.run(300_000);
  world.elect();
  await world.run(290_000);
  assert.equal(world.task(db).desiredState, TaskState.READY);
  assert.equal(taskError(world.task(db)), `waiting for task db.1.${old.id} to stop`);
  await world.run(10_000);
  assert.deepEqual([stateOf(world.task(db)), taskError(world.task(db))], [TaskState.RUNNING, ""]);
});

test("a drained node that is lost while its task stops delays the replacement only by the failover delay", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: UNPINNED });
  const { nodeId } = world.task(db);
  world.frozen.add(nodeId);
  await world.setNode(nodeId, { availability: DRAIN });
  await world.run(30_000);
  await world.lose(nodeId, 19_000);
  assert.equal(world.running(db.id).length, 0);
  await world.run(2_000);
  assert.equal(world.running(db.id).length, 1);
});

test("scaling to zero and back waits for the stopping task", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ mounts: [nfs] });
  world.stopMs = 30_000;
  await world.update(db, scale(0n));
  await world.update(db, scale(1n));
  assert.equal(world.running(db.id).length, 0);
  await world.run(30_000);
  assert.equal(world.running(db.id).length, 1);
});

test("a move away from a local volume is previewed and reported once; other moves are not", async (t) => {
  const world = await swarm(t);
  const events: unknown[] = [];
  world.control.onChange((change) => events.push(...[moveEventOf(change)?.attributes ?? []].flat()));
  for (const id of ["n2", "n3"]) await world.setNode(id, { availability: DRAIN });
  const db = await world.deploy({ labels: UNPINNED });
  const others = [
    await world.deploy({ name: "nfs", mounts: [nfs] }),
    await world.deploy({ name: "reader", mounts: [volume("data", true)] }),
    await world.deploy({ name: "scratch", mounts: [volume("tmp-{{.Task.ID}}")] }),
  ];
  await world.update(db, force);
  await world.setNode("n2", { availability: ACTIVE });
  const node = world.control.node("n1");
  assert.ok(node?.spec);
  const { steps } = world.control.previewNode("n1", versionOf(node), { ...node.spec, availability: DRAIN });
  const warning = "data left on n1 in volume data: the task on n2 does not have it";
  assert.deepEqual(
    steps.flatMap((step) => (step.warning ? [[step.serviceId, step.warning]] : [])),
    [[db.id, warning]],
  );
  await world.setNode("n1", { availability: DRAIN });
  await world.run(1_000);
  assert.deepEqual(
    [db, ...others].map((one) => taskError(world.task(one))),
    [warning, "", "", ""],
  );
  assert.deepEqual(events, [{ name: "db", task: `db.1.${world.task(db).id}`, warning }]);
});

test("stay: a replacement is pending while the node is down, and is cancelled if the old task still runs", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY });
  const { id, nodeId } = world.task(db);
  await world.lose(nodeId, 3_600_000);
  assert.deepEqual(world.wanted(db.id).map(stateOf), [TaskState.RUNNING, TaskState.PENDING]);
  assert.match(
    world.wanted(db.id).map(taskError).join(""),
    new RegExp(
      `^waiting for node ${nodeId}, which has volume data; if that node is lost, run 'skein hosts remove \\S+ --lost'`,
    ),
  );
  await world.regain(nodeId);
  assert.deepEqual(
    world.wanted(db.id).map((task) => [task.id, taskError(task)]),
    [[id, ""]],
  );
});

for (const mounts of [[volume()], [volume("data-{{.Task.Slot}}")], [bind]]) {
  test(`stay: replicas with ${mounts[0]?.source} spread, and return to their nodes after a redeployment`, async (t) => {
    const world = await swarm(t);
    const db = await world.deploy({ labels: STAY, replicas: 3, mounts });
    const homes = world.nodesOf(db);
    assert.equal(new Set(homes).size, 3);
    await world.control.removeService(db.id);
    await world.run(1_000);
    assert.equal(world.control.tasks().length, 0);
    await world.deploy({ name: "load", replicas: 5, mounts: [], constraints: [`node.id==${homes[0]}`] });
    const again = await world.deploy({ labels: STAY, replicas: 3, mounts });
    assert.deepEqual(world.nodesOf(again), homes);
    await world.lose(homes[0] ?? "", 30_000);
    await world.update(again, scale(1n));
    assert.equal(world.task(again).slot, 1n, "the highest slots are removed, also if they run and slot 1 does not");
  });
}

test("stay: services that share a volume share its node, but separate replicas do not", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: { ...STAY, ...SEPARATE } });
  const { nodeId } = world.task(db);
  const backup = await world.deploy({ name: "backup", labels: STAY, replicas: 2, mounts: [volume("data", true)] });
  assert.deepEqual(world.nodesOf(backup), [nodeId, nodeId]);
  await world.update(db, scale(3n));
  assert.equal(new Set(world.nodesOf(db)).size, 3);
});

test("stay: volumes on different nodes, and constraints that exclude the node, are explained", async (t) => {
  const world = await swarm(t);
  const a = await world.deploy({ name: "a", labels: STAY, mounts: [volume("a")], constraints: ["node.id==n1"] });
  await world.deploy({ name: "b", labels: STAY, mounts: [volume("b")], constraints: ["node.id==n2"] });
  const both = await world.deploy({ image: "other", labels: STAY, mounts: [volume("a"), volume("b")] });
  assert.equal(
    taskError(world.task(both)),
    "waiting for node n1, which has volume a, and node n2, which has volume b: no node has them all. " +
      "To bring them together, run 'skein service move b.1 n1'",
  );
  await world.control.removeService(both.id);
  await world.update(a, constrain("node.id==n3"));
  assert.match(
    taskError(world.task(a)),
    /^update waiting for a\.1 .*: volume a is on n1, which does not meet node.id==n3/,
  );
  for (const replicas of [0n, 1n]) await world.update(a, scale(replicas));
  assert.match(taskError(world.task(a)), /^waiting for node n1, which has volume a: .*constraints not satisfied/);
  await world.control.releaseSlots([{ serviceId: a.id, slot: 1n }]);
  await world.run(1_000);
  assert.deepEqual(world.nodesOf(a), ["n3"]);
});

test("stay: the label pins a running service, also when the same update replaces its task or renames it", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ mounts: [bind] });
  const old = world.task(db);
  await world.deploy({ name: "load", replicas: 5, mounts: [], constraints: [`node.id==${old.nodeId}`] });
  for (const name of ["db", "renamed"]) {
    await world.update(db, (spec) => {
      force(spec);
      Object.assign(spec.annotations ?? {}, { name, labels: STAY });
    });
    assert.notEqual(world.task(db).id, old.id);
    assert.deepEqual(world.nodesOf(db), [old.nodeId]);
  }
  const node = world.control.node(old.nodeId);
  assert.ok(node?.spec);
  const { steps } = world.control.previewNode(node.id, versionOf(node), { ...node.spec, availability: DRAIN });
  const why = `waiting for node ${node.id}, which has bind mount /srv/db; make that node active`;
  assert.equal(steps.find(({ serviceId }) => serviceId === db.id)?.why, why);
  await world.setNode(node.id, { availability: DRAIN });
  await world.run(1_000);
  assert.equal(taskError(world.task(db)), why);
  await world.update(db, (spec) => Object.assign(spec.annotations ?? {}, { labels: {} }));
  assert.equal(world.running(db.id).length, 1, "without the label it moves");
});

test("release: refused while the task runs; after the node's removal it moves with its sharers and stays there", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY });
  const backup = await world.deploy({ name: "backup", labels: { ...STAY, "skein.placement.writers": "multiple" } });
  const plain = await world.deploy({ name: "plain", labels: UNPINNED });
  const stateless = await world.deploy({ name: "web", labels: STAY, mounts: [nfs] });
  const { nodeId } = world.task(db);
  await assert.rejects(
    world.control.releaseSlots([{ serviceId: db.id, slot: 1n }]),
    /task db\.1\.\w+ is running with volume data on n\d/,
  );
  await assert.rejects(world.control.releaseSlots([{ serviceId: db.id, slot: 2n }]), /has no slot 2/);
  await assert.rejects(world.control.releaseSlots([{ serviceId: plain.id, slot: 1n }]), /service plain is not pinned/);
  await assert.rejects(world.control.releaseSlots([{ serviceId: stateless.id, slot: 1n }]), /web\.1 is not pinned/);
  await world.lose(nodeId, 1_000);
  await world.control.removeNode(nodeId, true);
  await world.run(60_000);
  assert.match(
    taskError(world.task(db)),
    new RegExp(
      `^waiting for removed node ${nodeId}, which has volume data; if that node is lost, run 'skein hosts remove \\S+ --lost'`,
    ),
  );
  await world.control.releaseSlots([{ serviceId: db.id, slot: 1n }]);
  await world.run(1_000);
  const moved = world.running(db.id)[0]?.nodeId ?? "";
  assert.deepEqual(world.nodesOf(backup), [moved]);
  await world.lose(moved, 60_000);
  assert.match(
    world.wanted(db.id).map(taskError).at(-1) ?? "",
    new RegExp(
      `^waiting for node ${moved}, which has volume data; if that node is lost, run 'skein hosts remove \\S+ --lost'`,
    ),
  );
});

test("release: accepted right after scaling to 0, before the orchestrator has removed the task", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY });
  await world.store.update((tx) => {
    const scaled = structuredClone(tx.get("service", db.id) as Service);
    scale(0n)(scaled.spec as ServiceSpec);
    tx.update("service", scaled);
    releaseSlots(tx, [{ serviceId: db.id, slot: 1n }], 0);
  });
  await world.run(1_000);
  assert.deepEqual([world.control.pins(), world.running(db.id)], [[], []]);
});

test("release during the failover delay: the old task does not resume when its node returns", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY });
  const old = world.task(db);
  await world.lose(old.nodeId, 1_000);
  await world.control.releaseSlots([{ serviceId: db.id, slot: 1n }]);
  await world.run(1_000);
  await world.regain(old.nodeId);
  assert.equal(world.running(db.id).length, 1);
  assert.match(taskError(world.task(db)), new RegExp(`^data left on ${old.nodeId} in volume data`));
});

test("only the pins of removed services are limited, and the oldest end first", async (t) => {
  const world = await swarm(t);
  const owner = await world.deploy({ name: "owner", mounts: [] });
  const pins = Array.from({ length: MAX_LEFTOVER_PINS }, (_, n) =>
    create(VolumePinSchema, { source: `v${n % 10}`, slot: BigInt(n), serviceName: "owner", nodeId: "n1" }),
  );
  await world.store.update((tx) => editPins(tx, [...allPins(tx), ...pins], () => pins));
  const db = await world.deploy();
  assert.equal(world.running(db.id).length, 1);
  for (const { id } of [owner, db]) await world.control.removeService(id);
  const kept = world.control.pins();
  assert.deepEqual([kept.length, kept.at(-1)?.source], [MAX_LEFTOVER_PINS, "data"]);
});

/** A database on the node that the ordinary rules would choose last, in a swarm that retains no task history. */
async function onBusiestNode(t: TestContext, options: Options = {}) {
  const world = await swarm(t);
  await world.store.update((tx) => {
    const cluster = structuredClone(world.control.cluster());
    assert.ok(cluster.spec?.orchestration);
    cluster.spec.orchestration.taskHistoryRetentionLimit = 1n;
    tx.update("cluster", cluster);
  });
  const db = await world.deploy({ labels: UNPINNED, ...options });
  const home = world.task(db).nodeId;
  await world.deploy({ name: "load", replicas: 3, mounts: [], constraints: [`node.id==${home}`] });
  return { world, db, home, runningOn: () => world.running(db.id).map(({ nodeId }) => nodeId) };
}

const preferences: [string, Options, boolean][] = [
  ["a volume", {}, true],
  ["a bind mount", { mounts: [bind] }, true],
  ["a volume and a host port", { hostPort: 5432 }, true],
  ["a volume and most of the node's memory", { memoryBytes: 6n << 30n }, true],
  ["an NFS volume", { mounts: [nfs] }, false],
  ["a volume per task", { mounts: [volume("{{.Task.ID}}")] }, false],
  ["a volume and the order start-first", { startFirst: true }, false],
];
for (const [name, options, isKept] of preferences) {
  test(`an update of a task with ${name} ${isKept ? "keeps it on its node" : "places it as usual"}`, async (t) => {
    const { world, db, home, runningOn } = await onBusiestNode(t, options);
    const old = world.task(db);
    await world.update(db, force);
    assert.notEqual(world.task(db).id, old.id);
    assert.deepEqual(
      runningOn().map((id) => id === home),
      [isKept],
    );
  });
}

const release = (spec: ServiceSpec) => {
  if (spec.task?.runtime.case === "container") spec.task.runtime.value.image += "-next";
};
const spreading: [string, Options, (spec: ServiceSpec) => void, string[]][] = [
  ["a forced update spreads replicas that share a volume", {}, force, ["n1", "n2", "n3"]],
  ["a forced update spreads replicas that share a bind mount", { mounts: [bind] }, force, ["n1", "n2", "n3"]],
  [
    "a forced update keeps replicas that also have a volume of their own",
    { mounts: [volume(), volume("own{{.Task.Slot}}")] },
    force,
    ["n1", "n1", "n1"],
  ],
  ["a forced update keeps pinned replicas", { labels: STAY }, force, ["n1", "n1", "n1"]],
  ["a release keeps replicas that share a volume", {}, release, ["n1", "n1", "n1"]],
];
for (const [name, options, change, expected] of spreading) {
  for (const parallelism of [1n, 0n]) {
    test(`${name}, with parallelism ${parallelism}`, async (t) => {
      const world = await swarm(t);
      const setOthers = async (availability: NodeSpec_Availability) => {
        for (const id of ["n2", "n3"]) await world.setNode(id, { availability });
      };
      await setOthers(NodeSpec_Availability.PAUSE);
      const web = await world.deploy({ replicas: 3, labels: UNPINNED, ...options });
      await world.deploy({ name: "neighbour", replicas: 3, labels: UNPINNED });
      await world.update(web, force);
      await world.run(60_000);
      await setOthers(ACTIVE);
      const old = world.wanted(web.id).map(({ id }) => id);
      await world.update(web, (spec) => {
        spec.update = create(UpdateConfigSchema, { parallelism });
        change(spec);
      });
      await world.run(60_000);
      const replaced = world.running(web.id).filter(({ id }) => !old.includes(id));
      assert.deepEqual(replaced.map(({ nodeId }) => nodeId).sort(), expected);
    });
  }
}

test("a task whose node is unavailable moves, reports it, and then prefers its new node", async (t) => {
  const { world, db, home, runningOn } = await onBusiestNode(t, { mounts: [bind] });
  await world.setNode(home, { availability: NodeSpec_Availability.PAUSE });
  await world.update(db, force);
  const moved = world.task(db);
  assert.match(taskError(moved), /^data left on n\d in bind mount \/srv\/db: .* only if the nodes share that storage$/);
  await world.setNode(home, { availability: ACTIVE });
  await world.update(db, force);
  assert.deepEqual(runningOn(), [moved.nodeId]);
});

test("the preference yields after five failures on the node", async (t) => {
  const { world, db, home, runningOn } = await onBusiestNode(t);
  const rejected = new Set<string>();
  world.fate = ({ id, nodeId }) => (nodeId === home && rejected.add(id) ? "reject" : "run");
  const old = world.task(db);
  await world.update(db, force);
  await world.run(60_000);
  rejected.delete(old.id);
  assert.equal(rejected.size, 5);
  assert.match(taskError(world.task(db)), new RegExp(`^data left on ${home} in volume data`));
  const { nodeId } = world.task(db);
  world.fate = () => "run";
  await world.update(db, force);
  assert.deepEqual(runningOn(), [nodeId]);
});

test("a start-first update warns about a volume only if it replaces a task that writes to it", async (t) => {
  const world = await swarm(t);
  const warning = async (options: Options, change = force) => {
    const current = world.control.service((await world.deploy(options)).id);
    assert.ok(current?.spec);
    const spec = structuredClone(current.spec);
    change(spec);
    return startFirstWarnings(current, spec, false, world.control).join();
  };
  assert.match(
    await warning({ startFirst: true, labels: UNPINNED }),
    /^service db .* start-first and writes to volume data:/,
  );
  const pinned = await warning({ name: "pinned", startFirst: true, mounts: [volume("own")] });
  assert.match(pinned, /^service pinned is pinned .* stop-first and not start-first/);
  assert.equal(await warning({ name: "scaled", labels: UNPINNED, startFirst: true }, scale(2n)), "");
  assert.equal(await warning({ name: "reader", startFirst: true, mounts: [volume("data", true)] }), "");
  assert.equal(await warning({ name: "stop-first" }), "");
});

for (const how of ["rejects the task", "is lost first"]) {
  test(`stay: a slot is not pinned to a node that ${how}`, async (t) => {
    const world = await swarm(t);
    if (how === "is lost first") world.frozen.add("n1");
    world.fate = ({ nodeId }) => (nodeId === "n1" ? "reject" : "run");
    const db = await world.deploy({ labels: STAY });
    assert.deepEqual([world.task(db).nodeId, world.task(db).requiredVolumes], ["n1", []]);
    await (how === "is lost first" ? world.lose("n1", 60_000) : world.run(60_000));
    assert.deepEqual(
      world.control.pins().map(({ nodeId, provisional }) => [nodeId, provisional]),
      [[world.running(db.id)[0]?.nodeId, false]],
    );
  });
}

test("stay: a slot that has run requires its volume until it is released, which works at 0 replicas", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY, mounts: [volume(), bind] });
  await world.update(db, scale(0n));
  await world.update(db, scale(1n));
  assert.deepEqual(world.task(db).requiredVolumes, ["data"]);
  await world.update(db, scale(0n));
  await world.control.releaseSlots([{ serviceId: db.id, slot: 1n }]);
  await world.update(db, scale(1n));
  assert.deepEqual(world.task(db).requiredVolumes, []);
});

test("pins follow a rename and its automatic rollback", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ mounts: [bind] });
  await world.control.pinService(db.id);
  const names = () => world.control.pins().map(({ serviceName }) => serviceName);
  await world.update(db, (spec) => {
    force(spec);
    Object.assign(spec.annotations ?? {}, { name: "store" });
    spec.update = create(UpdateConfigSchema, { failureAction: UpdateConfig_FailureAction.ROLLBACK });
  });
  assert.deepEqual(names(), ["store"]);
  world.exit(world.task(db).id, 1);
  await world.run(10_000);
  assert.deepEqual(names(), ["db"]);
});

test("pinning during a failover keeps the replacement from starting without the data", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: UNPINNED });
  for (const id of ["n2", "n3"]) world.frozen.add(id);
  await world.lose("n1", 30_000);
  assert.equal(stateOf(world.task(db)), TaskState.ASSIGNED);
  await world.control.pinService(db.id);
  await world.run(1_000);
  assert.match(taskError(world.task(db)), /waiting for node n1/);
});

test("a waiting task restarts although its node no longer meets a constraint that the service has dropped", async (t) => {
  const world = await swarm(t);
  await world.setNode("n1", { labels: { db: "true" } });
  const db = await world.deploy({ labels: STAY, constraints: ["node.labels.db==true"] });
  const { id } = world.task(db);
  await world.update(db, constrain("node.id==n2"));
  await world.setNode("n1", { labels: {} });
  await world.run(1_000);
  assert.equal(world.task(db).id, id);
  world.exit(id, 1);
  await world.run(10_000);
  assert.deepEqual([world.task(db).nodeId, stateOf(world.task(db))], ["n1", TaskState.RUNNING]);
});

test("a node spares volumes by their names there, the image of a waiting task, and the data of its former ID", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY, mounts: [volume("data-{{.Node.Hostname}}"), bind] });
  await world.update(db, (spec) => {
    constrain("node.id==n2")(spec);
    Object.assign(spec.task?.runtime.value ?? {}, { image: "db:2" });
  });
  await world.update(db, force);
  const spared = (id: string) => {
    const node = create(NodeSchema, { id, description: { hostname: "n1" } });
    const { volumes, images } = new PinnedResourceLists().listFor(node, world.store.view);
    return [...volumes, ...new Set(images.map(({ image }) => image))];
  };
  assert.deepEqual([spared("n1"), spared("rejoined")], [["data-n1", "db:2", "db"], []]);
  await world.lose("n1", 1_000);
  assert.deepEqual(spared("rejoined"), spared("n1"));
});

test("the lists that follow the changes equal those that are made afresh", async (t) => {
  const world = await swarm(t);
  const lists = new PinnedResourceLists();
  const sent = new Map<string, unknown>();
  const listOf = (from: PinnedResourceLists, node: Node) => {
    const { volumes, images, directories, services } = from.listFor(node, world.store.view);
    return [volumes, images, directories, services].map((list) => new Set(list.map((item) => JSON.stringify(item))));
  };
  const differences: string[] = [];
  world.store.onCommit((changes) => {
    const { view } = world.store;
    const marked = changes.flatMap((change) => lists.follow(change, view));
    for (const node of view.all("node")) {
      if (!sent.has(node.id) || marked.includes(node.id) || changes.some(({ kind }) => kind === "node"))
        sent.set(node.id, listOf(lists, node));
      if (!isDeepStrictEqual(sent.get(node.id), listOf(new PinnedResourceLists(), node))) differences.push(node.id);
    }
  });
  const db = await world.deploy({ labels: STAY, mounts: [volume(), bind] });
  const reader = await world.deploy({ name: "reader", mounts: [volume("data", true), volume("own")] });
  await world.update(db, (spec) => Object.assign(spec.task?.runtime.value ?? {}, { image: "db:2" }));
  await world.control.unpinService(reader.id);
  await world.control.pinService(reader.id, true);
  await world.lose(world.task(db).nodeId, 1_000);
  await world.control.removeService(db.id);
  await world.run(1_000);
  assert.deepEqual(differences, []);
  assert.deepEqual(
    world.store.view.all("node").flatMap((node) => lists.listFor(node, world.store.view).volumes),
    ["data", "own"],
  );
});

test("an update that has waited for a release monitors the new task", async (t) => {
  const world = await swarm(t);
  const db = await world.deploy({ labels: STAY });
  const message = () => world.control.service(db.id)?.updateStatus?.message ?? "";
  await world.update(db, constrain("node.id==n2"));
  await world.control.releaseSlots([{ serviceId: db.id, slot: 1n }]);
  await world.run(1_000);
  assert.equal(message(), "update in progress");
  world.exit(world.task(db).id, 1);
  await world.run(1_000);
  assert.match(message(), /^update paused/);
});

const COMPOSE = { ...STAY, "skein.replica.volumes": "shared" };

test("the replicas of a Compose project join the first one's volume, however they are added", async (t) => {
  const world = await swarm(t);
  const nodeCount = async (options: Options) => {
    const app = await world.deploy({ labels: COMPOSE, mounts: [volume(options.name)], ...options });
    await world.update(app, scale(3n));
    assert.equal(world.nodesOf(app).filter(Boolean).length, 3);
    return new Set(world.nodesOf(app)).size;
  };
  assert.equal(await nodeCount({ name: "scaled", replicas: 2 }), 1);
  assert.equal(await nodeCount({ name: "created", replicas: 3 }), 1);
  assert.equal(await nodeCount({ name: "plain", labels: STAY, replicas: 2 }), 3);
  assert.equal(await nodeCount({ name: "placed", replicas: 2, constraints: ["node.id!=none"] }), 1);
  assert.equal(await nodeCount({ name: "own", mounts: [volume("own-{{.Task.Slot}}")] }), 3);
});

test("replicas of a Compose project that have their own pins keep them, also beside a new volume", async (t) => {
  const world = await swarm(t);
  const app = await world.deploy({ labels: STAY, replicas: 2 });
  const [first, second] = world.nodesOf(app);
  assert.notEqual(first, second);
  await world.update(app, (spec) => {
    Object.assign(spec.annotations?.labels ?? {}, COMPOSE);
    const mounts = spec.task?.runtime.case === "container" ? spec.task.runtime.value.mounts : [];
    mounts.push(...mounts.map((mount) => ({ ...mount, source: "new", target: "/new" })));
  });
  await world.run(60_000);
  await world.update(app, scale(3n));
  assert.deepEqual(world.nodesOf(app), [first, second, first]);
});

test("a node that is short of space keeps the tasks whose predecessors have written there", async (t) => {
  const { world, db, home, runningOn } = await onBusiestNode(t, { mounts: [bind] });
  await world.store.update((tx) => {
    const node = structuredClone(tx.get("node", home));
    Object.assign(node?.description ?? {}, {
      engine: create(EngineDescriptionSchema, { plugins: [diskPressurePlugin] }),
    });
    assert.ok(node && hasDiskPressure(node));
    tx.update("node", node);
  });
  await world.update(db, force);
  assert.deepEqual(runningOn(), [home]);
});
