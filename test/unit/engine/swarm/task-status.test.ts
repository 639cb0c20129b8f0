/** What the task runner reports when it drives the real controller. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../src/base/log.ts";
import { TaskRunner } from "../../../../src/swarm/agent/task-runner.ts";
import { stateOf } from "../../../../src/swarm/manager/common/tasks.ts";
import { hasUnknownState, isStateful, stateLostByMove } from "../../../../src/swarm/volumes/storage.ts";
import { FakeHost, makeTask } from "./host.ts";

const { STARTING, RUNNING, COMPLETE, FAILED } = TaskState;
const NAME = "web.1.task1";

async function drive(t: TestContext, fake: FakeHost, task: Task = makeTask()) {
  const states: TaskState[] = [];
  const runner = new TaskRunner({
    task,
    controller: fake.controller(task),
    clock: fake.clock,
    log: nullLogger,
    report: (changed) => void states.push(stateOf(changed)),
    dependenciesKnown: async () => {},
  });
  t.after(() => runner.stop());
  await fake.clock.advanceAsync(100);
  return { runner, states };
}

for (const [code, end] of [
  [1, FAILED],
  [0, COMPLETE],
] as const) {
  test(`a task that exits with ${code} before it was healthy is never running`, async (t) => {
    const fake = new FakeHost();
    fake.startHealth = "starting";
    const { states } = await drive(t, fake);
    fake.exit(NAME, code);
    await fake.clock.advanceAsync(100);
    assert.deepEqual(states.slice(-2), [STARTING, end]);
    assert.ok(!fake.calls.includes("active"));
  });

  test(`a starting task that exits with ${code} while the daemon is down is never running`, async (t) => {
    const fake = new FakeHost();
    fake.startHealth = "starting";
    const { runner } = await drive(t, fake);
    await runner.stop();
    fake.exit(NAME, code);
    fake.find(NAME).health = undefined;
    assert.deepEqual((await drive(t, fake, runner.task)).states, [end]);
  });
}

test("after a daemon restart, a starting task is running only once it is healthy", async (t) => {
  const fake = new FakeHost();
  fake.startHealth = "starting";
  const { runner } = await drive(t, fake);
  await runner.stop();
  const { states } = await drive(t, fake, runner.task);
  assert.equal(states.length, 0);
  fake.health(NAME, "healthy");
  await fake.clock.advanceAsync(100);
  assert.deepEqual(states, [RUNNING]);
});

test("a task that exits before it listens on its published port is never running", async (t) => {
  const fake = new FakeHost();
  fake.listening = false;
  const { states } = await drive(t, fake);
  fake.exit(NAME, 1);
  await fake.clock.advanceAsync(100);
  assert.deepEqual(states.slice(-2), [STARTING, FAILED]);
});

const mounting = (type: Mount_Type, source: string, options: Record<string, string> = {}) => {
  const mounts = [{ type, source, target: "/m/", volumeOptions: { driverConfig: { options } } }];
  return { runtime: { case: "container" as const, value: { image: "db", mounts } } };
};
const { BIND, VOLUME } = Mount_Type;
const nfs = { type: "nfs", device: ":/export" };

for (const [what, spec, kind, isReused, lost] of [
  ["a socket", mounting(BIND, "/run/{{.Node.Hostname}}"), "special", false, undefined],
  ["a file", mounting(BIND, "/srv/app.db"), "bind", true, "bind mount /srv/app.db"],
  ["a named volume", mounting(VOLUME, "data"), "volume", true, "volume data"],
  ["an anonymous volume", mounting(VOLUME, ""), "volume", false, "an anonymous volume"],
  ["a volume per task", mounting(VOLUME, "{{.Task.Name}}"), "volume", false, "volume {{.Task.Name}}"],
  ["an anonymous NFS volume", mounting(VOLUME, "", nfs), "volume", true, undefined],
  ["a tmpfs volume", mounting(VOLUME, "tmp", { type: "tmpfs", device: "tmpfs" }), "volume", false, undefined],
  ["a volume of its image", makeTask().spec, "volume", false, "the image's volume /m"],
] as const) {
  test(`the state of a task with ${what}`, async (t) => {
    const fake = new FakeHost();
    fake.mounts = [{ target: "/m", kind }];
    const { task } = (await drive(t, fake, makeTask({ spec }))).runner;
    assert.deepEqual([isStateful(task), stateLostByMove(task), hasUnknownState(task)], [isReused, lost, false]);
  });
}

test("the mounts of a task that an older version started are reported after the upgrade", async (t) => {
  const fake = new FakeHost();
  fake.mounts = [{ target: "/data", kind: "volume" }];
  await (await drive(t, fake)).runner.stop();
  const { runner, states } = await drive(t, fake, makeTask({ status: { state: RUNNING } }));
  assert.deepEqual([states, runner.task.status?.mounts?.imageVolumes], [[RUNNING], ["/data"]]);
});

test("a volume with options is reported by its declared source, once, also if 0.6 has reported the mounts", async (t) => {
  const fake = new FakeHost();
  fake.mounts = [{ target: "/m", kind: "volume", hasOptions: true }];
  const spec = mounting(VOLUME, "data-{{.Node.Hostname}}");
  const first = (await drive(t, fake, makeTask({ spec }))).runner;
  await first.stop();
  assert.deepEqual(first.task.status?.mounts?.volumesWithOptions, ["data-{{.Node.Hostname}}"]);
  const { runner, states } = await drive(t, fake, makeTask({ spec, status: { state: RUNNING, mounts: {} } }));
  await runner.stop();
  assert.deepEqual([states, runner.task.status?.mounts], [[RUNNING], first.task.status?.mounts]);
  assert.deepEqual((await drive(t, fake, runner.task)).states, []);
});

test("a task is rejected while its pinned volume is missing", async (t) => {
  const fake = new FakeHost();
  const source = "data-{{.Node.Hostname}}";
  const task = makeTask({ spec: mounting(VOLUME, source), requiredVolumes: [source] });
  const { status } = (await drive(t, fake, task)).runner.task;
  assert.deepEqual([status?.state, fake.created], [TaskState.REJECTED, []]);
  assert.match(status?.err ?? "", /^pinned volume data-host-a is missing .*skein service release web\.1/);
  fake.volumes.add("data-host-a");
  assert.equal((await drive(t, fake, task)).states.at(-1), RUNNING);
});
