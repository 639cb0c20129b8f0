/** What the findings, the flow log and the leader's log say about an incident, on the real control loops. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { VolumeMove_Phase, VolumeMoveSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import {
  NodeDescriptionSchema,
  NodeStatus_State,
  Mount_Type,
  UpdateConfig_FailureAction,
} from "#proto/docker/swarmkit/types_pb.js";
import { withMissingNodes } from "../../../../src/api/swarm/missing-logs.ts";
import { AsyncQueue } from "../../../../src/base/async.ts";
import { createLogger } from "../../../../src/base/log.ts";
import { serviceSubject } from "../../../../src/base/policy/verdict.ts";
import { withoutServiceLookups } from "../../../../src/diagnostics/flows/service-lookups.ts";
import { distinctFindings } from "../../../../src/diagnostics/health/findings.ts";
import { serviceFinding } from "../../../../src/diagnostics/health/service-findings.ts";
import { failureReason } from "../../../../src/engine/swarm/failure-reason.ts";
import { serviceStates, swarmFindings } from "../../../../src/diagnostics/health/swarm-findings.ts";
import { countServices } from "../../../../src/diagnostics/rows/degraded.ts";
import { taskImage } from "../../../../src/diagnostics/rows/image-name.ts";
import { volumeRecordsOf } from "../../../../src/diagnostics/rows/service-data.ts";
import { Lookups } from "../../../../src/network/flows/lookups.ts";
import { startJournal } from "../../../../src/swarm/manager/deciding/journal/journal.ts";
import { writeMove } from "../../../../src/swarm/manager/deciding/records/move.ts";
import { containerOf, swarmOf } from "../../swarm/support/changes.ts";
import { container } from "../../swarm/support/moves.ts";
import type { Fate } from "../../swarm/support/world.ts";

const { DOWN, READY } = NodeStatus_State;
const fates: Record<string, Fate> = { broken: "fail", script: "complete" };
const onNode = (id: string) => container({}, { placement: { constraints: [`node.id==${id}`] } });

async function swarm(t: TestContext) {
  const world = await swarmOf(t, ["n1", "n2"]);
  const { control, clock, store } = world;
  world.fate = (task) => fates[taskImage(task)] ?? "run";
  const logged: string[] = [];
  const journal = startJournal(
    store,
    clock,
    createLogger((line) => logged.push(line)),
  );
  t.after(() => journal.close());
  const states = () => serviceStates(control, volumeRecordsOf(control), clock.now());
  const story = () => {
    const findings = distinctFindings(swarmFindings(control, states()));
    return findings.map(({ name, causedBy }) =>
      [name, ...findings.flatMap((cause) => (cause.id === causedBy ? cause.name : []))].join(" < "),
    );
  };
  return Object.assign(world, { logged, states, story });
}

for (const [name, fault] of Object.entries({
  down: { state: DOWN },
  drained: { availability: NodeSpec_Availability.DRAIN },
})) {
  test(`a node that is ${name} comes first, with only the services that wait for it`, async (t) => {
    const world = await swarm(t);
    await world.deploy("crashing", 1, container({ image: "broken" }));
    await world.deploy("misplaced", 1, onNode("n9"));
    await world.deploy("web", 2);
    await world.deploy("db", 1, onNode("n2"));
    await world.setNode("n2", fault);
    await world.run(10_000);
    await world.deploy("app", 1, {}, { "skein.after": "db" });
    await world.deploy("new", 1, onNode("n2"));
    await world.run(10_000);
    assert.deepEqual(world.story(), ["n2", "db < n2", "app < db", "new < n2", "crashing", "misplaced"]);
    assert.deepEqual(countServices(world.states()), { well: 1, down: 5, total: 6 });
  });
}

test("a remedy's command has a node's ID if another node has its name", async (t) => {
  const world = await swarm(t);
  await world.setNode("n2", { state: DOWN });
  const nodes = world.control
    .nodes()
    .map((node) => ({ ...node, description: create(NodeDescriptionSchema, { hostname: "twin" }) }));
  const remedyAmong = (given: typeof nodes) =>
    swarmFindings({ ...world.control, nodes: () => given }, []).find(({ code }) => code === "node-down")?.remedy ?? "";
  assert.match(remedyAmong(nodes), /`[^`]* n2\b[^`]*`/);
  assert.match(remedyAmong(nodes.filter(({ id }) => id === "n2")), /`[^`]* twin\b[^`]*`/);
});

test("a failure from which a slot has recovered is not the reason for its next outage", async (t) => {
  const world = await swarm(t);
  world.fate = () => "fail";
  await world.deploy("db", 1, onNode("n2"));
  await world.run(12_000);
  const oldReason = world.states()[0]?.why;
  assert.ok(oldReason);
  world.fate = () => "run";
  await world.run(60_000);
  await world.setNode("n2", { state: DOWN });
  for (let step = 0; step < 40; step++) {
    assert.notEqual(world.states()[0]?.why, oldReason);
    await world.run(1_000);
  }
  assert.deepEqual(world.story(), ["n2", "db < n2"]);
});

test("a service without a node names the constraints that no node meets, alone or together", async (t) => {
  const world = await swarm(t);
  const placed = (...constraints: string[]) => container({}, { placement: { constraints } });
  await world.deploy("alone", 1, placed("node.id==n1", "node.labels.db==yes"));
  await world.deploy("together", 1, placed("node.id==n1", "node.id==n2"));
  await world.run(10_000);
  assert.deepEqual(Object.fromEntries(world.states().map(({ name, why }) => [name, why.split("; ").at(-1)])), {
    alone: "no node has node.labels.db==yes",
    together: "no node has node.id==n1 and node.id==n2",
  });
});

test("the finding of a crash loop has its reason also while a task runs", async (t) => {
  const world = await swarm(t);
  world.fate = () => "fail";
  await world.deploy("db", 1);
  await world.run(25_000);
  const reason = world.states()[0]?.why;
  assert.ok(reason);
  world.fate = () => "run";
  await world.run(120_000);
  const [found] = swarmFindings(world.control, world.states());
  assert.ok(found);
  assert.match(found.what, /^failed \d+ times within the hour; serving/);
  assert.equal(found.why, reason);
});

test("the leader logs releases, nodes, jobs and moves by name", async (t) => {
  const world = await swarm(t);
  const web = await world.deploy("web", 1, {
    ...onNode("n1"),
    update: { failureAction: UpdateConfig_FailureAction.ROLLBACK },
  });
  for (const image of ["app:2", "broken"]) {
    await world.update(web, (spec) => Object.assign(containerOf(spec), { image }));
    await world.run(40_000);
  }
  for (const state of [DOWN, READY]) await world.setNode("n2", { state });
  const job = {
    ...container({ image: "script" }),
    mode: { case: "replicatedJob", value: { maxConcurrent: 1n, totalCompletions: 1n } },
  };
  await world.deploy("migrate", 1, job);
  await world.deploy("backup", 1, job, { "skein.schedule": "* * * * *" });
  await world.run(70_000);
  for (const phase of [VolumeMove_Phase.COPYING, VolumeMove_Phase.COMMITTED]) {
    const move = create(VolumeMoveSchema, {
      id: "move",
      phase,
      volumes: ["data"],
      serviceName: "db",
      targetName: "n2",
    });
    await world.store.update((tx) => writeMove(tx, move));
  }
  const expected = [
    '"new version deployed" service=web image=app:2',
    '"update completed" service=web',
    '"task failed" service=web slot=1 hostname=n1',
    '"rollback started" service=web image=app:2 failedImage=broken',
    '"rollback completed" service=web',
    '"node is down" hostname=n2',
    '"node is back" hostname=n2',
    '"job task completed" service=migrate',
    '"job started" service=backup',
    '"job succeeded" service=backup',
    '"volume move started" volumes=data service=db to=n2',
    '"volume move committed" volumes=data',
  ];
  assert.match(world.logged.join("\n"), new RegExp(expected.join(".*"), "s"));
});

test("a crash loop does not flood the leader's log", async (t) => {
  const world = await swarm(t);
  await world.deploy("web", 1, container({ image: "broken" }));
  await world.run(610_000);
  assert.ok(world.logged.length < 15, world.logged.join("\n"));
  assert.match(world.logged.join("\n"), /"repeated earlier: task failed" service=web .* times=\d\d/);
});

test("a followed log names the nodes of its tasks as they go and return", async (t) => {
  const world = await swarm(t);
  const { id } = await world.deploy("db", 1, onNode("n2"));
  const batches = new AsyncQueue<number>();
  const reading = Array.fromAsync(
    withMissingNodes(batches, world.control, { serviceIds: [id], nodeIds: [], taskIds: [] }, world.clock),
  );
  for (const state of [DOWN, READY]) {
    for (const node of ["n1", "n2"]) await world.setNode(node, { state });
    await world.run(3_000);
  }
  batches.push(1);
  batches.end();
  assert.deepEqual(await reading, [
    { nodeId: "n2", text: "node n2 is down, so its lines are missing" },
    { nodeId: "n2", text: "node n2 is back, and its lines are included again" },
    1,
  ]);
});

test("the lookup of a service without tasks is no refusal by policy", async (t) => {
  const world = await swarm(t);
  await world.deploy("db", 0);
  const lookups = new Lookups();
  for (const name of ["db", "container", "tasks.db", "db.corp.example", "nas.corp.example", "db.example.com"])
    lookups.add(serviceSubject("web", { "skein.policy.to": "none" }), {
      sandboxId: "",
      name,
      verdict: "refused",
      addresses: [],
    });
  const flows = lookups.take().samples.map((sample) => ({ ...sample, first: 0, last: 0 }));
  assert.deepEqual(
    withoutServiceLookups(flows, world.control, ["corp.example"]).map(({ callee }) => callee.name),
    ["nas.corp.example", "db.example.com"],
  );
});

test("a service whose task waits for its lost node is not said to be starting", async (t) => {
  const world = await swarm(t);
  await world.deploy("db", 1, onNode("n2"), { "skein.failover.delay": "1h" });
  world.frozen.add("n2");
  await world.setNode("n2", { state: DOWN });
  await world.run(1_000);
  const found = swarmFindings(world.control, world.states()).find(({ name }) => name === "db");
  assert.deepEqual([found?.level, found?.what, found?.causedBy], ["bad", "does not run", "node/n2"]);
});

test("an automatic rollback logs that it skips a release that ran on a volume", async (t) => {
  const world = await swarm(t);
  const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
  const db = await world.deploy("db", 1, { ...container({ mounts }), update: {} });
  for (const failureAction of [UpdateConfig_FailureAction.PAUSE, UpdateConfig_FailureAction.ROLLBACK]) {
    await world.run(10_000);
    await world.update(db, (spec) => {
      Object.assign(containerOf(spec), { image: "broken", env: [`RELEASE=${failureAction}`] });
      Object.assign(spec.update ?? {}, { failureAction });
    });
  }
  await world.run(10_000);
  assert.match(world.logged.join("\n"), /"rollback skips a release" service=db .*volume data/);
});

test("only a task that has a memory limit is advised to raise it", async (t) => {
  const world = await swarm(t);
  await world.deploy("web", 1, container({ image: "broken" }));
  await world.run(60_000);
  const [state = assert.fail()] = world.states();
  const remedy = (memoryLimit: bigint) => {
    const why = failureReason({ code: 137, cause: "", memoryLimit, secrets: [] });
    return serviceFinding({ ...state, why, verdict: { ...state.verdict, reason: why } })?.remedy ?? "";
  };
  assert.match(remedy(2n ** 26n), /^Raise the limit/);
  assert.match(remedy(0n), /^The host ran out of memory/);
});
