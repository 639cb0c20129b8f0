/** When a node looks for database servers in its tasks, what it reports, and which tasks it holds. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { DatabaseStatus } from "#proto/docker/swarmkit/types_pb.js";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import { DatabaseWatch } from "../../../../src/engine/swarm/database-watch.ts";
import type { ServerBeside } from "../../../../src/engine/types.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { FakeHost, makeTask } from "./host.ts";

const { signal } = new AbortController();
const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
const spec = { runtime: { case: "container", value: { image: "app", mounts } } } as const;
const task = (change: Parameters<typeof makeTask>[0] = {}) =>
  makeTask({
    spec,
    serviceAnnotations: { name: "svc1" },
    networks: [],
    endpoint: {},
    status: { mounts: {} },
    ...change,
  });

test("idle tasks take turns, so their number does not change the number of looks", () => {
  const looksIn10Minutes = (tasks: number) => {
    const clock = new VirtualClock();
    const watch = new DatabaseWatch(clock);
    let seen: number[] = [];
    for (let id = 0; id < tasks; id++) watch.add(String(id), async () => void seen.push(id));
    clock.advance(60_000);
    seen = [];
    clock.advance(600_000);
    assert.equal(new Set(seen).size, tasks, "each has had a turn");
    return seen.length;
  };
  assert.equal(looksIn10Minutes(200), looksIn10Minutes(1));
});

test("a server is reported once, is never withdrawn, and its anonymous volume is kept", async () => {
  const host = new FakeHost();
  const controller = host.controller(task());
  const reports: DatabaseStatus[] = [];
  controller.onDatabase((status) => reports.push(status));
  await controller.prepare(signal);
  await controller.start(signal);
  const after = async (seen: ReturnType<FakeHost["databases"]>) => {
    host.databases = () => seen;
    await host.clock.advanceAsync(60_000);
    return reports.map(({ server }) => server);
  };
  assert.deepEqual(await after({ mounts: [], server: "PostgreSQL", isSettled: false }), []);
  assert.deepEqual(await after({ mounts: [], isSettled: true }), [""]);
  const found = [{ target: "/pg", server: "PostgreSQL", volume: "abc" }];
  assert.deepEqual(await after({ mounts: found, server: "PostgreSQL", isSettled: true }), ["", "PostgreSQL"]);
  assert.deepEqual(await after({ mounts: [], isSettled: true }), ["", "PostgreSQL"]);
  await controller.remove(signal, { volumes: true });
  assert.deepEqual(host.keptVolumes, ["abc"]);
  host.databases = () => assert.fail("the task has ended");
  await host.clock.advanceAsync(60_000);
});

test("jobs, one-offs and tasks without writable mounts are not looked at", async () => {
  const stateless = { runtime: { case: "container", value: { image: "postgres" } } } as const;
  const oneOff = { serviceAnnotations: { name: "run", labels: { "skein.run.service": "web" } } };
  for (const change of [{ jobIteration: {} }, oneOff, { spec: stateless }]) {
    const host = new FakeHost();
    let looks = 0;
    host.databases = () => ({ mounts: [], isSettled: ++looks > 0 });
    const controller = host.controller(task(change));
    await controller.prepare(signal);
    await controller.start(signal);
    await host.clock.advanceAsync(60_000);
    await controller.shutdown(signal);
    assert.equal(looks, 0, JSON.stringify(change));
  }
});

const server = (name: string, more: Partial<ServerBeside> = {}): ServerBeside => {
  const [service = "", , id = ""] = name.split(".");
  const swarm = (key: string) => `com.docker.swarm.${key}`;
  const labels = {
    [swarm("service.id")]: service,
    [swarm("service.name")]: service,
    [swarm("task.name")]: name,
    [swarm("task.id")]: id,
  };
  return { id: name, name, labels, isTask: id !== "", target: "/data", source: "data", server: "PostgreSQL", ...more };
};

test("a task waits for a server on a checked mount, unless that is its own slot's, a job's or tolerated", async () => {
  const host = new FakeHost();
  host.controller(task({ id: "job", jobIteration: {} }));
  const controller = host.controller(task({ writerCheck: { targets: ["/data"], toleratedServiceIds: ["known"] } }));
  await controller.prepare(signal);
  const hold = async (other: ServerBeside) => {
    host.serversBeside = () => [other];
    const verdict = await controller.checkStart("start");
    return verdict && "hold" in verdict ? verdict.hold : "";
  };
  assert.match(await hold(server("db.1.a")), /^waiting for service db, which runs PostgreSQL on volume data\./);
  assert.match(await hold(server("svc1.2.a")), /^waiting for svc1\.2/);
  assert.match(await hold(server("old")), /^waiting for container old.*'docker rm --force old'/);
  const allowed = server("old", { labels: { "skein.placement.writers": "multiple" } });
  for (const other of [
    server("svc1.1.a"),
    server("known.1.a"),
    server("dump.1.job"),
    server("db.1.a", { target: "/x" }),
    allowed,
  ])
    assert.equal(await hold(other), "", other.name);
});

test("of two tasks that are checked together, the second sees the first", async () => {
  const host = new FakeHost();
  host.serversBeside = (_id, starting) => starting.map(() => server("db.1.a"));
  const controllers = ["a", "b"].map((id) => host.controller(task({ id, writerCheck: { targets: ["/data"] } })));
  for (const controller of controllers) await controller.prepare(signal);
  const verdicts = await Promise.all(controllers.map((controller) => controller.checkStart("start")));
  assert.deepEqual(verdicts.map(Boolean), [false, true]);
  await controllers[0]?.shutdown(signal);
  assert.equal(await controllers[1]?.checkStart("start"), undefined);
});
