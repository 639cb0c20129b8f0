/** `skein watch` sends full tables, then batched changes, and does nothing without watchers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  NetworkSchema,
  NodeSchema,
  type Service,
  ServiceSchema,
  type Task,
  TaskSchema,
} from "#proto/docker/swarmkit/objects_pb.js";
import { ClusterSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { serviceFinding } from "../../../../src/diagnostics/health/service-findings.ts";
import { serviceRow } from "../../../../src/diagnostics/rows/rows.ts";
import type { ServiceRow } from "../../../../src/diagnostics/rows/types.ts";
import { WatchTable } from "../../../../src/diagnostics/watch/table.ts";
import type { PlacementRow, Summary, WatchLine } from "../../../../src/diagnostics/watch/types.ts";
import { FakeSwarm } from "../../api/swarm/fake.ts";
import { testHost } from "../../engine/fakes.ts";

const spec = {
  annotations: { name: "web", labels: { "com.docker.stack.namespace": "shop" } },
  task: { runtime: { case: "container", value: { image: "docker.io/library/nginx:1.27@sha256:ab" } } },
  mode: { case: "replicated", value: { replicas: 2n } },
} as const;

const service = (): Service => create(ServiceSchema, { id: "s1", spec, specVersion: { index: 1n } });
const task = (id: string, state: TaskState, err = ""): Task =>
  create(TaskSchema, {
    id,
    serviceId: "s1",
    slot: 1n,
    nodeId: "n1",
    desiredState: state > TaskState.RUNNING ? TaskState.SHUTDOWN : TaskState.RUNNING,
    specVersion: { index: 1n },
    status: { state, err, timestamp: { seconds: 1_000n } },
  });

async function swarmHost() {
  const host = await testHost();
  const swarm = new FakeSwarm();
  await swarm.node.init({
    listenAddr: "",
    advertiseAddr: "10.0.0.1:2377",
    dataPathAddr: "",
    dataPathPort: 4789,
    forceNewCluster: false,
    autoLock: false,
    availability: 0,
    defaultAddressPool: [],
    subnetSize: 24,
    spec: create(ClusterSpecSchema),
  });
  const none = async () => {
    throw new Error("not here");
  };
  host.engine.connectSwarm(swarm.node, {
    list: () => [],
    predefined: () => undefined,
    create: none,
    remove: none,
    attachments: none,
  });
  return { host, swarm };
}

test("a reader gets tables, then changes; rapid changes are coalesced", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  swarm.services.set("s1", service());
  const stop = new AbortController();
  const received: WatchLine[] = [];
  const reading = (async () => {
    for await (const line of host.diagnostics.watch.open(["services", "tasks:web"], stop.signal)) received.push(line);
  })();
  await host.clock.advanceAsync(1);
  assert.deepEqual(
    received.map(({ topic, all }) => [topic, all?.length]),
    [
      ["services", 1],
      ["tasks:web", 0],
    ],
  );
  const [row] = (received[0]?.all ?? []) as ServiceRow[];
  assert.deepEqual([row?.stack, row?.image], ["shop", "nginx:1.27"]);
  received.length = 0;

  const report = (object: Task, old?: Task) => {
    swarm.tasks.set(object.id, object);
    swarm.changes.emit({ action: old ? "update" : "create", kind: "task", object, ...(old && { old }) });
  };
  const states = [TaskState.NEW, TaskState.ASSIGNED, TaskState.STARTING, TaskState.RUNNING].map((s) => task("t1", s));
  await host.clock.advanceAsync(200);
  for (const [at, one] of states.entries()) {
    report(one, states[at - 1]);
    await host.clock.advanceAsync(10);
  }
  await host.clock.advanceAsync(200);
  const ofTask = received.filter(({ topic }) => topic === "tasks:web").flatMap(({ set }) => set ?? []);
  assert.equal(ofTask.length, 2, "the first immediately, the others batched");
  assert.equal((ofTask.at(-1) as { state?: string }).state, "running");
  const counts = received.filter(({ topic }) => topic === "services").flatMap(({ set }) => (set ?? []) as ServiceRow[]);
  assert.equal(counts.at(-1)?.running, 1);

  stop.abort();
  await reading;
});

test("an expensive topic is updated less often", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  swarm.services.set("s1", service());
  let spent = 0;
  const steady = host.clock.steady.bind(host.clock);
  host.clock.steady = () => steady() + spent;
  const control = swarm.node.control();
  const one = control.service.bind(control);
  control.service = (id) => {
    spent += 10;
    return one(id);
  };
  const stop = new AbortController();
  let lines = 0;
  const reading = (async () => {
    for await (const _ of host.diagnostics.watch.open(["services"], stop.signal)) lines++;
  })();
  await host.clock.advanceAsync(1_000);
  lines = 0;
  for (let n = 0; n < 100; n++) {
    const object = task(`t${n}`, TaskState.RUNNING);
    swarm.tasks.set(object.id, object);
    swarm.changes.emit({ action: "create", kind: "task", object });
    await host.clock.advanceAsync(20);
  }
  assert.ok(lines >= 3 && lines <= 5, `2 s at 10 ms per rebuild: ${lines} lines`);
  stop.abort();
  await reading;
});

test("changes in one topic do not delay another", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  const stop = new AbortController();
  const received: { readonly topic: string; readonly at: number }[] = [];
  const begins = host.clock.steady();
  const reading = (async () => {
    for await (const { topic } of host.diagnostics.watch.open(["services", "networks"], stop.signal)) {
      received.push({ topic, at: host.clock.steady() - begins });
    }
  })();
  await host.clock.advanceAsync(1_000);
  received.length = 0;
  const network = create(NetworkSchema, { id: "n1", driverState: { name: "overlay" } });
  swarm.networks.set("n1", network);
  swarm.changes.emit({ action: "create", kind: "network", object: network });
  await host.clock.advanceAsync(10);
  swarm.services.set("s1", service());
  swarm.changes.emit({ action: "create", kind: "service", object: service() });
  await host.clock.advanceAsync(10);
  assert.deepEqual(received, [
    { topic: "networks", at: 1_001 },
    { topic: "services", at: 1_011 },
  ]);
  stop.abort();
  await reading;
});

test("placement has one number per task, omits finished tasks, and lists unscheduled ones separately", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  swarm.services.set("s1", service());
  swarm.nodes.set("n1", create(NodeSchema, { id: "n1" }));
  const running = task("t1", TaskState.RUNNING);
  const failed = task("t2", TaskState.FAILED, "task: non-zero exit (1)");
  const waits = create(TaskSchema, { ...task("t3", TaskState.PENDING), nodeId: "" });
  for (const one of [running, failed, waits]) swarm.tasks.set(one.id, one);
  const stop = new AbortController();
  const received: WatchLine<PlacementRow>[] = [];
  const reading = (async () => {
    for await (const line of host.diagnostics.watch.open(["placement"], stop.signal))
      received.push(line as (typeof received)[0]);
  })();
  await host.clock.advanceAsync(1);
  const own = swarm.node.local().nodeId;
  const all = received[0]?.all?.filter(({ id }) => id !== own);
  assert.deepEqual(all, [
    { id: "unplaced", running: [], waiting: [0] },
    { id: "n1", running: [0], waiting: [] },
    { id: "s1", service: 0, name: "web", fails: false, why: "task: non-zero exit (1)" },
  ]);
  received.length = 0;
  const placed = task("t3", TaskState.STARTING);
  swarm.tasks.set("t3", placed);
  swarm.changes.emit({ action: "update", kind: "task", object: placed, old: waits });
  await host.clock.advanceAsync(200);
  assert.deepEqual(
    received.flatMap(({ set = [] }) => set),
    [
      { id: "unplaced", running: [], waiting: [] },
      { id: "n1", running: [0], waiting: [0] },
    ],
  );
  stop.abort();
  await reading;
});

test("no listener or timer runs without watchers", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  let listeners = 0;
  const { changes } = swarm;
  const on = changes.on.bind(changes);
  changes.on = (listener) => {
    const off = on(listener);
    listeners++;
    return () => {
      listeners--;
      return off();
    };
  };
  let timers = 0;
  const every = host.clock.every.bind(host.clock);
  host.clock.every = (ms, fn) => {
    const cancel = every(ms, fn);
    timers++;
    return () => {
      timers--;
      cancel();
    };
  };
  const [one, two] = [new AbortController(), new AbortController()];
  const first = host.diagnostics.watch.open(["summary", "nodes"], one.signal);
  host.diagnostics.watch.open(["summary"], two.signal);
  assert.equal(listeners, 1, "one listener for all watchers");
  assert.ok(timers > 0);
  const reader = first[Symbol.asyncIterator]();
  await reader.next();
  one.abort();
  assert.equal(listeners, 1);
  two.abort();
  assert.deepEqual([listeners, timers], [0, 0]);
});

test("a completed job has no missing tasks", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  const mode = { case: "replicatedJob", value: { maxConcurrent: 3n, totalCompletions: 3n } } as const;
  swarm.services.set("s1", create(ServiceSchema, { id: "s1", spec: { ...spec, mode } }));
  const stop = new AbortController();
  const reader = host.diagnostics.watch.open(["summary"], stop.signal)[Symbol.asyncIterator]();
  const { value } = await reader.next();
  const summary = (value as WatchLine<Summary>).all?.find(({ id }) => id === "summary");
  assert.deepEqual(
    [summary?.services, summary?.tasks],
    [
      { well: 1, down: 0, total: 1 },
      { running: 0, wanted: 0 },
    ],
  );
  stop.abort();
});

test("an invalid topic is rejected before the response begins, and leaks nothing", async () => {
  const { host } = await swarmHost();
  await using _host = host;
  const { signal } = new AbortController();
  const open = (...topics: string[]) => host.diagnostics.watch.open(topics, signal);
  assert.throws(() => open(), /no topic specified/);
  assert.throws(() => open("services", "secrets"), /unknown topic "secrets": expected summary/);
  assert.throws(() => open("tasks:nix"), /service nix not found/);
  assert.throws(() => open("tasks:"), /unknown topic/);
  assert.throws(
    () => open(...Array.from({ length: 17 }, (_, n) => `tasks:${n}`)),
    /17 topics requested: the limit is 16/,
  );
});

test("a lagging reader gets the last state of each row, or the whole table once tombstones are discarded", () => {
  const table = new WatchTable("x");
  assert.deepEqual(table.after(undefined), { topic: "x", at: 0, all: [] });
  for (let n = 0; n < 10; n++) table.put("a", { id: "a", n } as { id: string });
  table.put("b", { id: "b" });
  assert.ok(!table.put("b", { id: "b" }), "an identical row is not a change");
  assert.deepEqual(table.after(0)?.set, [{ id: "a", n: 9 }, { id: "b" }]);
  const before = table.at;
  table.put("b", undefined);
  assert.deepEqual(table.after(before), { topic: "x", at: before + 1, gone: ["b"] });
  assert.equal(table.after(table.at), undefined);
  for (let n = 0; n <= 10_000; n++) {
    table.put(`t${n}`, { id: `t${n}` });
    table.put(`t${n}`, undefined);
  }
  assert.deepEqual(table.after(before)?.all, [{ id: "a", n: 9 }]);
});

test("a service with missing tasks shows the managers' reason", () => {
  const world = {
    node: () => undefined,
    network: () => undefined,
    nodes: () => [],
    volumes: () => ({ moves: [], pins: [] }),
    now: 1_001_000,
  };
  const waits = task("t2", TaskState.PENDING, "no suitable node (insufficient resources on 3 nodes)");
  const failures = ["a", "b", "c"].map((id) => task(id, TaskState.FAILED, "task: non-zero exit (1)"));
  const lacking = serviceRow(service(), [task("t1", TaskState.RUNNING), waits, ...failures], world);
  assert.equal(lacking.failures, 3);
  const mark = serviceFinding(lacking);
  assert.equal(mark?.level, "bad");
  assert.match(mark?.what ?? "", /^1 of 2 tasks run, failed 3 times/);
  assert.match(
    mark?.why ?? "",
    /^no suitable node/,
    "a pending task's error takes precedence over those of failed tasks",
  );
  const well = serviceRow(service(), [task("t1", TaskState.RUNNING), task("t3", TaskState.RUNNING)], world);
  assert.equal(serviceFinding(well), undefined);
});

test("a topic that is reopened while others are open is not stale", async () => {
  const { host, swarm } = await swarmHost();
  await using _host = host;
  swarm.services.set("s1", service());
  swarm.tasks.set("t1", task("t1", TaskState.STARTING));
  const other = new AbortController();
  const followed = host.diagnostics.watch.open(["tasks:web"], other.signal)[Symbol.asyncIterator]();
  await followed.next();
  const running = async () => {
    const stop = new AbortController();
    const { value } = await host.diagnostics.watch.open(["services"], stop.signal)[Symbol.asyncIterator]().next();
    stop.abort();
    return (value as { all: ServiceRow[] }).all[0]?.running;
  };
  assert.equal(await running(), 0);
  const [object, old] = [task("t1", TaskState.RUNNING), task("t1", TaskState.STARTING)];
  swarm.tasks.set("t1", object);
  swarm.changes.emit({ action: "update", kind: "task", object, old });
  assert.equal(await running(), 1);
  other.abort();
});
