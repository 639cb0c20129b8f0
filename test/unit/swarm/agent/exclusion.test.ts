/** A node never runs two tasks of one slot, or a task beside a removed writer of its volume, whatever the managers send. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  AssignmentChange_AssignmentAction as Action,
  AssignmentsMessage_Type as Type,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type, MountStatusSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import type { Attachments } from "../../../../src/swarm/agent/attachments.ts";
import { conflictWith } from "../../../../src/swarm/agent/exclusion.ts";
import { Worker } from "../../../../src/swarm/agent/worker.ts";
import { memoryTaskDb } from "../../../support/memory-task-db.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { assignments, FakeController, FakeExecutor, task } from "./support.ts";

const { READY, RUNNING, COMPLETE, SHUTDOWN, REMOVE } = TaskState;

const db = (id: string, init: Parameters<typeof task>[1] = {}) =>
  task(id, { slot: 1n, nodeId: "n1", serviceAnnotations: { name: "db" }, spec: mounting("data"), ...init });
const desiring = (one: Task, desiredState: TaskState): Task => ({ ...one, desiredState });
const mounting = (source: string, readonly = false) => {
  const type = source.startsWith("/") ? Mount_Type.BIND : Mount_Type.VOLUME;
  return { runtime: { case: "container" as const, value: { image: "x", mounts: [{ type, source, readonly }] } } };
};

/** A node whose processes survive a restart of its worker, and stop only when the test lets them. */
class Host {
  readonly running = new Set<string>();
  readonly errors = new Map<string, string>();
  readonly controllers = new Map<string, FakeController>();
  /** Tasks for which no controller can be created. */
  readonly refused = new Set<string>();
  readonly #clock = new VirtualClock(0);
  readonly #db = memoryTaskDb();
  #worker = this.#open();

  #open(): Worker {
    const controller = async ({ id }: Task) => {
      if (this.refused.has(id)) throw new Error("unsupported");
      const fake = new FakeController();
      const shutdown = fake.shutdown.bind(fake);
      fake.gate("shutdown");
      this.controllers.set(id, fake);
      return Object.assign(fake, {
        start: async () => void this.running.add(id),
        shutdown: async (signal: AbortSignal) => (this.running.has(id) ? await shutdown(signal) : undefined),
        mounts: async () => create(MountStatusSchema, { specialFiles: ["/run/app/socket"] }),
        isRunning: () => this.running.has(id),
      });
    };
    const keepOnly = async (ids: ReadonlySet<string>) => {
      for (const id of this.running) if (!ids.has(id)) this.running.delete(id);
    };
    return new Worker({
      executor: Object.assign(new FakeExecutor(), { controller, keepOnly }),
      attachments: {} as Attachments,
      db: this.#db,
      clock: this.#clock,
      log: nullLogger,
      report: (id, { err }) => this.errors.set(id, err),
      forget: () => {},
    });
  }

  async run(ms: number): Promise<string[]> {
    await new Promise(setImmediate);
    await this.#clock.advanceAsync(ms);
    return [...this.running];
  }

  /** Assigns exactly these tasks; returns what runs a while later. */
  assign(...tasks: Task[]): Promise<string[]> {
    return this.assignFor(120_000, ...tasks);
  }

  async assignFor(ms: number, ...tasks: Task[]): Promise<string[]> {
    const changes = tasks.map((value) => ({
      action: Action.UPDATE,
      assignment: { item: { case: "task" as const, value } },
    }));
    await this.#worker.apply(assignments({ type: Type.COMPLETE, changes }));
    return this.run(ms);
  }

  exit(id: string, afterMs = 0): Promise<string[]> {
    this.running.delete(id);
    this.controllers.get(id)?.end("shutdown");
    return this.run(afterMs);
  }

  async restart(): Promise<string[]> {
    await this.#worker.close();
    this.#worker = this.#open();
    await this.#worker.restore();
    return this.run(5_000);
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#worker.close();
  }
}

const modes = {
  replicated: {},
  global: { slot: 0n },
  job: { slot: 0n, desiredState: COMPLETE, jobIteration: {} },
  "Skein's managers": { startFirst: false },
};
const arrivals: Record<string, (old: Task, next: Task) => Task[][]> = {
  "after the shutdown": (old, next) => [[desiring(old, SHUTDOWN)], [desiring(old, SHUTDOWN), next]],
  "with the shutdown": (old, next) => [[next, desiring(old, SHUTDOWN)]],
  "before the shutdown": (old, next) => [
    [old, next],
    [desiring(old, SHUTDOWN), next],
  ],
  "when the old task is no longer assigned": (_, next) => [[next]],
};
for (const [mode, init] of Object.entries(modes)) {
  for (const [arrival, messages] of Object.entries(arrivals)) {
    test(`${mode}: a task that arrives ${arrival} waits for its slot, also across a restart`, async () => {
      await using host = new Host();
      const [old, next] = [db("old", init), db("next", init)];
      assert.deepEqual(await host.assign(old), ["old"]);
      for (const tasks of messages(old, next)) assert.deepEqual(await host.assign(...tasks), ["old"]);
      assert.match(host.errors.get("next") ?? "", /^waiting for task db\.(1|n1)\.old to stop$/);
      assert.deepEqual(await host.restart(), ["old"]);
      assert.deepEqual(await host.exit("old"), ["next"]);
      assert.equal(host.errors.get("next"), "");
    });
  }
}

test("a prepared task of a new version waits when the shutdown comes last in a long message", async () => {
  await using host = new Host();
  const [old, next] = [db("old"), db("next", { specVersion: { index: 9n } })];
  await host.assign(old, desiring(next, READY));
  const others = Array.from({ length: 30 }, (_, n) => task(`t${n}`, { serviceId: "other", desiredState: READY }));
  assert.deepEqual(await host.assign(next, ...others, desiring(old, SHUTDOWN)), ["old"]);
});

test("of two tasks that wait for one slot only one starts, and a waiting task can be shut down", async () => {
  await using host = new Host();
  await host.assign(db("old"));
  await host.assign(db("a"), db("b"), db("c"));
  await host.assign(desiring(db("a"), SHUTDOWN), db("b"), db("c"));
  assert.equal(host.errors.get("a"), "");
  assert.deepEqual(await host.exit("old", 5_000), ["b"]);
});

test("start-first runs both, under either kind of manager", async () => {
  for (const init of [{ startFirst: true }, { specVersion: { index: 9n } }]) {
    await using host = new Host();
    await host.assign(db("old"));
    assert.deepEqual(await host.assign(db("old"), db("next", init)), ["old", "next"]);
  }
});

test("a task that was reported as failed while its process runs is stopped before its successor starts", async () => {
  await using host = new Host();
  await host.assign(db("old"));
  host.controllers.get("old")?.end("wait", new Error("containerd is unavailable"));
  await host.run(0);
  assert.deepEqual(await host.assign(desiring(db("old"), SHUTDOWN), db("next")), ["old"]);
  assert.ok(host.controllers.get("old")?.calls.includes("shutdown"));
  assert.deepEqual(await host.exit("old", 1_000), ["next"]);
});

test("a running task that gets no controller after a restart does not run beside its successor", async () => {
  await using host = new Host();
  await host.assign(db("old"));
  host.refused.add("old");
  await host.restart();
  assert.deepEqual(await host.assign(desiring(db("old"), SHUTDOWN), db("next")), ["next"]);
});

test("a stopped task whose container cannot be removed does not block its slot", async () => {
  await using host = new Host();
  await host.assign(db("old"));
  host.controllers.get("old")?.gate("remove");
  await host.assign(db("next"));
  assert.deepEqual(await host.exit("old", 1_000), ["next"]);
});

test("a redeployed service waits for the removed one's writer; a service with other volumes does not", async () => {
  const old = db("old", { spec: mounting("data") });
  for (const removed of [[desiring(old, REMOVE)], []]) {
    await using host = new Host();
    await host.assign(old);
    const next = db("next", { serviceId: "s2", spec: mounting("data") });
    const other = db("other", { serviceId: "s3", spec: mounting("data2") });
    assert.deepEqual(await host.assign(next, other, ...removed), ["old", "other"]);
    assert.equal(host.errors.get("next"), "waiting for task db.1.old to stop: it has volume data open for writing");
    assert.deepEqual(await host.restart(), ["old", "other"]);
    assert.deepEqual(await host.exit("old"), ["other", "next"]);
  }
});

test("which mounts and desired states conflict", () => {
  const waits = (own: string, theirs: string, desiredState: TaskState, readonly = false) =>
    conflictWith(
      db("next", { serviceId: "s2", spec: mounting(own) }),
      db("old", { slot: 2n, desiredState, spec: mounting(theirs, readonly) }),
    ) !== undefined;
  assert.ok(waits("/srv/db/", "/srv/db", REMOVE));
  assert.ok(waits("/srv/db/data", "/srv/db", REMOVE));
  assert.ok(waits("data-2", "data-{{.Task.Slot}}", REMOVE));
  assert.ok(!waits("data-{{.Task.Slot}}", "data-{{.Task.Slot}}", REMOVE));
  assert.ok(!waits("/srv/db2", "/srv/db", REMOVE));
  assert.ok(!waits("", "", REMOVE), "anonymous volumes are never shared");
  assert.ok(!waits("data", "data", REMOVE, true), "a reader is not waited for");
  assert.ok(!waits("data", "data", RUNNING) && !waits("data", "data", SHUTDOWN), "existing services share on purpose");
  const stopping = db("old", { desiredState: SHUTDOWN, spec: mounting("data") });
  assert.ok(conflictWith(db("next", { startFirst: true, spec: mounting("data") }), stopping));
  assert.equal(conflictWith(db("next", { startFirst: true, spec: mounting("other") }), stopping), undefined);
  assert.ok(conflictWith(db("next", { startFirst: false, specVersion: { index: 9n } }), db("old")));
});

test("services that ran beside a removed writer restart without waiting, also after a restart of the daemon", async () => {
  const web = (id: string) => db(id, { serviceId: "web" });
  const leaving = db("leaving", { slot: 2n });
  for (const first of [leaving, web("web1")]) {
    await using host = new Host();
    await host.assign(first);
    await host.assign(leaving, web("web1"), db("replica1"));
    await host.assign(desiring(leaving, REMOVE));
    await host.exit("web1");
    await host.exit("replica1");
    await host.restart();
    const next = [web("web2"), db("replica2"), db("new", { serviceId: "new" }), db("same-slot", { slot: 2n })];
    assert.deepEqual(await host.assign(desiring(leaving, REMOVE), ...next), ["leaving", "web2", "replica2"]);
  }
});

for (const [what, theirs, own] of [
  ["the same socket", "/run/app/socket", mounting("/run/app/socket")],
  ["a socket in its directory", "/run/app", mounting("/run/app/socket")],
  ["its volume read-only", "data", mounting("data", true)],
  ["a parent directory read-only", "/srv/db", mounting("/", true)],
] as const) {
  test(`a removed task does not delay one that mounts ${what}`, async () => {
    await using host = new Host();
    await host.assign(db("old", { spec: mounting(theirs) }));
    assert.deepEqual(await host.assignFor(100, db("next", { serviceId: "s2", spec: own })), ["old", "next"]);
  });
}

test("without state, a replacement waits for a minute at most, and a replica after scaling down not at all", async () => {
  const [old, next] = [db("old", { spec: mounting("") }), db("next", { spec: mounting("") })];
  await using updated = new Host();
  await updated.assign(old);
  assert.deepEqual(await updated.assignFor(59_000, desiring(old, SHUTDOWN), next), ["old"]);
  assert.deepEqual(await updated.run(2_000), ["old", "next"]);
  await using scaled = new Host();
  await scaled.assign(old);
  assert.deepEqual(await scaled.assignFor(100, desiring(old, REMOVE), next), ["old", "next"]);
});
