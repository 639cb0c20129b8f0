import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { LogSubscriptionOptionsSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { SkeinError } from "../../../../src/base/errors.ts";
import { type TaskFailed, TaskRetry } from "../../../../src/swarm/types.ts";
import { FakeHost, makeTask } from "./host.ts";

const never = new AbortController().signal;
const settle = () => new Promise((resolve) => setImmediate(resolve));

async function running() {
  const fake = new FakeHost();
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  await controller.start(never);
  return { fake, controller };
}

test("a task's lifecycle runs in order", async () => {
  const { fake, controller } = await running();
  assert.equal(controller.status()?.pid, 42);
  const wait = controller.wait(never);
  wait.catch(() => {});
  fake.listener = true;
  const shutdown = controller.shutdown(never);
  await settle();
  assert.deepEqual(fake.calls.slice(-2), ["draining", "acknowledged"], "withdrawn and acknowledged before the stop");
  await fake.clock.advanceAsync(2_100);
  await shutdown;
  await assert.rejects(
    wait,
    (error: TaskFailed) =>
      error.exitCode === 143 && error.message === 'task: non-zero exit (143); last log lines: "hi"',
  );
  await controller.remove(never, { volumes: true });
  assert.deepEqual(fake.calls, [
    "create web.1.task1",
    "start",
    "active",
    "acknowledged",
    "draining",
    "acknowledged",
    "stop 10",
    "remove",
  ]);
  assert.equal(fake.containers.size, 0);
  assert.equal(controller.status()?.exitCode, 143, "the last status is still reported after the container is removed");
});

test("a task's networks are renewed before its container starts, and pinned until then", async () => {
  const fake = new FakeHost();
  fake.renew = async () => {
    await settle();
    fake.calls.push("renewed");
    return { [Symbol.dispose]: () => void fake.calls.push("let go") };
  };
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  await controller.start(never);
  assert.deepEqual(fake.calls.slice(1, 4), ["renewed", "start", "let go"]);
});

test("a failed stop is retried: the task is not finished while its container runs", async () => {
  const { fake, controller } = await running();
  fake.stopError = new Error("ENOSPC: no space left on device, write");
  const first = assert.rejects(controller.shutdown(never), (error) => error instanceof TaskRetry);
  await settle();
  await fake.clock.advanceAsync(150);
  await first;
  fake.stopError = undefined;
  const second = controller.shutdown(never);
  await settle();
  await fake.clock.advanceAsync(150);
  await second;
  assert.equal(fake.find("web.1.task1").status, "exited");
});

test("a task is announced when it listens on its published ports, or after five seconds", async () => {
  for (const listens of [true, false]) {
    const fake = new FakeHost();
    fake.listening = false;
    const controller = fake.controller(makeTask());
    await controller.prepare(never);
    const start = controller.start(never);
    await settle();
    await fake.clock.advanceAsync(4_000);
    assert.equal(fake.calls.at(-1), "start");
    fake.listening = listens;
    await fake.clock.advanceAsync(listens ? 50 : 1_000);
    await start;
    assert.deepEqual(fake.calls.slice(-2), ["active", "acknowledged"]);
  }
});

test("busy connections are drained for up to the stop grace period", async () => {
  const { fake, controller } = await running();
  fake.busy = 1;
  const shutdown = controller.shutdown(never);
  await settle();
  await fake.clock.advanceAsync(5_000);
  assert.equal(fake.calls.at(-1), "acknowledged");
  fake.busy = 0;
  await fake.clock.advanceAsync(250);
  fake.busy = 1;
  await fake.clock.advanceAsync(4_650);
  assert.equal(fake.calls.at(-1), "acknowledged", "it was not idle for long enough");
  await fake.clock.advanceAsync(150);
  await shutdown;
  assert.equal(fake.calls.at(-1), "stop 10");
});

test("a clean exit is success", async () => {
  const { fake, controller } = await running();
  const wait = controller.wait(never);
  fake.exit("web.1.task1", 0);
  await wait;
});

test("wait can be aborted", async () => {
  const { controller } = await running();
  const abort = new AbortController();
  const wait = controller.wait(abort.signal);
  abort.abort(new Error("enough"));
  await assert.rejects(wait, /enough/);
});

test("prepare adopts a container that a previous daemon created", async () => {
  const { fake } = await running();
  const again = fake.controller(makeTask());
  await again.prepare(never);
  await again.start(never);
  assert.deepEqual(fake.calls, ["create web.1.task1", "start", "active", "acknowledged", "active", "acknowledged"]);
  const wait = again.wait(never);
  fake.exit("web.1.task1", 3);
  await assert.rejects(wait, /task: non-zero exit \(3\)/);
});

test("another task's container with the same name is ignored", async () => {
  const { fake } = await running();
  const other = fake.controller(makeTask({ id: "task2", annotations: { name: "web.1.task1" } }));
  await assert.rejects(other.prepare(never), /already in use/);
  assert.equal(other.status(), undefined);
  await other.remove(never, { volumes: true });
  assert.equal(fake.containers.size, 1);
});

test("a missing image is pulled; without a registry the task fails with No such image", async () => {
  const fake = new FakeHost();
  fake.hasImage = false;
  await fake.controller(makeTask()).prepare(never);
  const failing = new FakeHost();
  failing.hasImage = false;
  Object.assign(failing.host.images, {
    pull: () => {
      throw new SkeinError("internal", "dial tcp: network is unreachable");
    },
  });
  await assert.rejects(
    failing.controller(makeTask()).prepare(never),
    /^SkeinError: No such image: nginx:latest: dial tcp: network is unreachable$/,
  );
});

test("a tag is pulled again, once for all tasks that start together; a local digest is not", async () => {
  const fake = new FakeHost();
  const asked: string[] = [];
  const answer = Promise.withResolvers<void>();
  Object.assign(fake.host.images, {
    pull: async function* (image: string) {
      asked.push(image);
      yield { status: "Pulling" };
      await answer.promise;
    },
  });
  const pinned = `nginx@sha256:${"a".repeat(64)}`;
  await fake
    .controller(makeTask({ id: "pinned", spec: { runtime: { case: "container", value: { image: pinned } } } }))
    .prepare(never);
  assert.deepEqual(asked, []);
  const both = ["one", "two"].map((id) => fake.controller(makeTask({ id, slot: BigInt(id.length) })).prepare(never));
  await settle();
  assert.deepEqual(asked, ["nginx"]);
  answer.resolve();
  await Promise.all(both);
});

test("a failing or unresponsive registry does not block a task whose image is present", async () => {
  for (const pull of [
    () => Promise.reject(new SkeinError("internal", "dial tcp: network is unreachable")),
    (signal: AbortSignal) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason))),
  ]) {
    const fake = new FakeHost();
    const asked: (boolean | undefined)[] = [];
    Object.assign(fake.host.images, {
      pull: async function* (_: string, { signal, patient }: { signal: AbortSignal; patient?: boolean }) {
        asked.push(patient);
        await pull(signal);
        yield {};
      },
    });
    const prepared = fake.controller(makeTask()).prepare(never);
    await fake.clock.advanceAsync(11_000);
    await prepared;
    assert.equal(fake.created.length, 1);
    assert.deepEqual(asked, [false], "a replacement task does not wait for an unreachable registry");
  }
});

test("start waits for health, and only then joins discovery", async () => {
  const fake = new FakeHost();
  fake.startHealth = "starting";
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  const start = controller.start(never);
  await settle();
  assert.ok(!fake.calls.includes("active"));
  fake.health("web.1.task1", "healthy");
  await start;
  assert.deepEqual(fake.calls.slice(-2), ["active", "acknowledged"]);
});

test("only a Compose project's task is announced as starting, also after docker restart", async () => {
  for (const labels of [{}, { "skein.compose.node": "n" }] as Record<string, string>[]) {
    const fake = new FakeHost();
    fake.startHealth = "starting";
    const controller = fake.controller(makeTask({ serviceAnnotations: { name: "web", labels } }));
    const announced = () => fake.calls.filter((call) => call === "starting").length;
    const once = Object.keys(labels).length;
    await controller.prepare(never);
    const start = controller.start(never);
    await settle();
    assert.equal(announced(), once);
    fake.health("web.1.task1", "healthy");
    await start;
    const wait = controller.wait(never);
    await (await beginRestart(fake))();
    assert.equal(fake.calls.at(-1), once ? "starting" : "start");
    fake.exit("web.1.task1", 0);
    await wait;
  }
});

test("a container that never becomes healthy fails its task", async () => {
  const fake = new FakeHost();
  fake.startHealth = "starting";
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  const start = controller.start(never);
  start.catch(() => {});
  await settle();
  fake.health("web.1.task1", "unhealthy");
  await settle();
  await fake.clock.advanceAsync(1000);
  await assert.rejects(start, /^TaskFailed: task: non-zero exit \(143\): unhealthy container$/);
});

test("a starting task reports its failing check at a limited rate, and its failure names start_period", async () => {
  const fake = new FakeHost();
  fake.startHealth = "starting";
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  const reports: string[] = [];
  const start = controller.start(never, (result) => reports.push(result));
  start.catch(() => {});
  await settle();
  for (let second = 0; second < 20; second++) {
    Object.assign(fake.find("web.1.task1"), { lastProbe: { exitCode: 1, output: `pg://u:hunter2@db: try ${second}` } });
    await fake.clock.advanceAsync(1000);
  }
  const result = (second: number) => `health check exited with 1: "pg://u:[redacted]@db: try ${second}"`;
  assert.deepEqual(reports, [result(0), result(15)]);
  fake.health("web.1.task1", "unhealthy");
  await settle();
  await fake.clock.advanceAsync(60_000);
  await assert.rejects(start, /unhealthy container; health check exited with 1: .*raise its start_period$/);
  assert.equal(reports.length, 2);
});

test("start reports an exit before the container became healthy", async () => {
  const fake = new FakeHost();
  fake.startHealth = "starting";
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  const start = controller.start(never);
  await settle();
  fake.exit("web.1.task1", 5);
  await assert.rejects(start, /non-zero exit \(5\)/);
  assert.ok(!fake.calls.includes("active"));
});

test("a container that becomes unhealthy is stopped, and the reason is reported", async () => {
  const fake = new FakeHost();
  fake.startHealth = "healthy";
  fake.stopCode = 0;
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  await controller.start(never);
  const wait = controller.wait(never);
  wait.catch(() => {});
  await settle();
  fake.health("web.1.task1", "unhealthy");
  await settle();
  await fake.clock.advanceAsync(1000);
  await assert.rejects(wait, /task: non-zero exit \(0\): unhealthy container/);
});

test("the exit of a process is reported before its container is cleaned up", async (t) => {
  const { fake, controller } = await running();
  const processExit = Promise.withResolvers<void>();
  const cleanup = Promise.withResolvers<{ StatusCode: number }>();
  t.mock.method(fake.host.containers, "wait", () => ({ exit: cleanup.promise, processExit: processExit.promise }));
  const reports: boolean[] = [];
  const wait = controller.wait(never, (ending) => reports.push(ending));
  await settle();
  assert.deepEqual(reports, [false]);
  processExit.resolve();
  await settle();
  assert.deepEqual(reports, [false, true]);
  cleanup.resolve({ StatusCode: 2 });
  await assert.rejects(wait, /non-zero exit \(2\)/);
});

test("a failed start is reported", async () => {
  const fake = new FakeHost();
  fake.startError = new Error("exec: no such file");
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  await assert.rejects(controller.start(never), /^TaskFailed: starting container failed: exec: no such file$/);
});

test("a container that never started is removed without a drain", async () => {
  const fake = new FakeHost();
  const controller = fake.controller(makeTask());
  await controller.shutdown(never);
  await controller.prepare(never);
  await controller.shutdown(never);
  await controller.remove(never, { volumes: true });
  assert.deepEqual(fake.calls, ["create web.1.task1", "remove"]);
});

test("the status lists the host ports that are actually bound", async () => {
  const { fake, controller } = await running();
  fake.published = [
    { protocol: "udp", containerPort: 53, hostIp: "0.0.0.0", hostPort: 5353 },
    { protocol: "udp", containerPort: 53, hostIp: "::", hostPort: 5353 },
  ];
  assert.deepEqual(
    controller.status()?.ports.map((port) => [port.protocol, port.targetPort, port.publishedPort, port.publishMode]),
    [[1, 53, 5353, 1]],
  );
});

test("log lines carry nanoseconds and container attributes", async () => {
  const { controller } = await running();
  const options = create(LogSubscriptionOptionsSchema, { tail: -3n });
  const messages = (await Array.fromAsync(controller.logs(options, never))).flat();
  assert.deepEqual(
    messages.map(({ stream, data, timestamp, attrs }) => [
      stream,
      String(data),
      timestamp?.nanos,
      attrs?.map(({ key, value }) => `${key}=${value}`),
    ]),
    [[2, "hi\n", 7, ["E=a b"]]],
  );
});

test("a task that has not started yet is followed from its start", async () => {
  const fake = new FakeHost();
  const controller = fake.controller(makeTask());
  let lines = 0;
  const options = create(LogSubscriptionOptionsSchema, { follow: true });
  const reading = (async () => {
    for await (const _ of controller.logs(options, never)) lines++;
  })();
  await controller.prepare(never);
  await settle();
  assert.equal(lines, 0, "a container that was only created has no log");
  await controller.start(never);
  await reading;
  assert.equal(lines, 1);
});

/** Does the first half of a `docker restart`, and returns the second. */
async function beginRestart(fake: FakeHost): Promise<() => Promise<void>> {
  const state = fake.find("web.1.task1");
  state.restartRequested = true;
  fake.exit(state.id, 143);
  await fake.clock.advanceAsync(1_000);
  fake.calls.length = 0;
  return async () => {
    await fake.host.containers.start(state.id).catch(() => {});
    state.restartRequested = false;
    await fake.clock.advanceAsync(1_000);
  };
}

test("a task outlasts docker restart, and gets traffic again once it is healthy", async () => {
  const { fake, controller } = await running();
  const ended = assert.rejects(controller.wait(never), { exitCode: 7 });
  fake.startHealth = "starting";
  const finish = await beginRestart(fake);
  await finish();
  assert.deepEqual(fake.calls, ["start"]);
  fake.health("web.1.task1", "healthy");
  await settle();
  assert.deepEqual(fake.calls, ["start", "active"]);
  fake.exit("web.1.task1", 7);
  await ended;
});

test("a task that is restarted before it is healthy still starts", async () => {
  const fake = new FakeHost();
  fake.startHealth = "starting";
  const controller = fake.controller(makeTask());
  await controller.prepare(never);
  const started = controller.start(never);
  await settle();
  const finish = await beginRestart(fake);
  await finish();
  fake.health("web.1.task1", "healthy");
  assert.equal(await started, undefined);
  assert.deepEqual(fake.calls, ["start", "active", "acknowledged"]);
});

test("a task fails if docker restart cannot start its container", async () => {
  const { fake, controller } = await running();
  const ended = assert.rejects(controller.wait(never), { exitCode: 143 });
  fake.startError = new Error("no such network");
  const finish = await beginRestart(fake);
  await finish();
  await ended;
});

test("a shutdown during docker restart stops the restarted container", async () => {
  const { fake, controller } = await running();
  const finish = await beginRestart(fake);
  const shutdown = controller.shutdown(never);
  await settle();
  await finish();
  await shutdown;
  assert.equal(controller.isRunning(), false);
});
