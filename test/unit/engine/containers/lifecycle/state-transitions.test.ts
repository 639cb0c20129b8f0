/**
 * Runs every command in every state, and checks the response and the resulting state. Also covers races between
 * commands and exits: a response must be true when it is sent, and stay true until another request changes it.
 */
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { SkeinError } from "../../../../../src/base/errors.ts";
import type { Status } from "../../../../../src/engine/store/container-states.ts";
import type { Engine, WaitCondition } from "../../../../../src/engine/types.ts";
import { HANG_TIMEOUT_MS } from "../../../../support/wait.ts";
import { request, settle, type TestHost, testHost } from "../../fakes.ts";

const always = { RestartPolicy: { Name: "always", MaximumRetryCount: 0 } };

/** Creates a container named "it" in this state. */
async function bring(host: TestHost, status: Status, fields: Parameters<typeof request>[0] = {}): Promise<string> {
  const { containers } = host.engine;
  const policy = status === "restarting" ? always : {};
  const { Id: id } = await containers.create(request({ name: "it", ...fields, host: { ...policy, ...fields.host } }));
  if (status === "created") return id;
  await containers.start(id);
  if (status === "paused") await containers.pause(id);
  if (status === "exited" || status === "restarting") {
    host.runtime.processes.get(id)?.end(3);
    await settle();
  }
  assert.equal(containers.state(id).status, status);
  return id;
}

/** A command's result in a state: "ok", Docker's message, or "" for 304; then the new state, if it changes. */
type Answer = readonly [answer: string, after?: Status | "gone"];
type Commands = Record<string, (containers: Engine["containers"]) => Promise<unknown>>;

const commands = {
  start: (c) => c.start("it"),
  stop: (c) => c.stop("it", { timeout: 1 }),
  restart: (c) => c.restart("it", {}),
  kill: (c) => c.kill("it", ""),
  "kill -s HUP": (c) => c.kill("it", "HUP"),
  pause: (c) => c.pause("it"),
  unpause: (c) => c.unpause("it"),
  rm: (c) => c.remove("it", { force: false, volumes: false }),
  "rm -f": (c) => c.remove("it", { force: true, volumes: false }),
  rename: (c) => c.rename("it", "other"),
  update: (c) => c.update("it", { CpuShares: 512 }),
} satisfies Commands;

const notRunning = "container ID is not running";
const noPause = "Container ID is not running";
const notPaused = "Container ID is not paused";
const running = (what: string) => `container is ${what}: stop the container before removing or force remove`;

const table: Record<Exclude<Status, "removing" | "dead">, Record<keyof typeof commands, Answer>> = {
  created: {
    start: ["ok", "running"],
    stop: [""],
    restart: ["ok", "running"],
    kill: [notRunning],
    "kill -s HUP": [notRunning],
    pause: [noPause],
    unpause: [notPaused],
    rm: ["ok", "gone"],
    "rm -f": ["ok", "gone"],
    rename: ["ok"],
    update: ["ok"],
  },
  running: {
    start: [""],
    stop: ["ok", "exited"],
    restart: ["ok", "running"],
    kill: ["ok", "exited"],
    "kill -s HUP": ["ok"],
    pause: ["ok", "paused"],
    unpause: [notPaused],
    rm: [running("running")],
    "rm -f": ["ok", "gone"],
    rename: ["ok"],
    update: ["ok"],
  },
  paused: {
    start: ["cannot start a paused container, try unpause instead"],
    stop: ["ok", "exited"],
    restart: ["ok", "running"],
    kill: ["ok", "exited"],
    "kill -s HUP": ["ok", "running"],
    pause: ["Container ID is already paused"],
    unpause: ["ok", "running"],
    rm: ["container is paused and must be unpaused first"],
    "rm -f": ["ok", "gone"],
    rename: ["ok"],
    update: ["ok"],
  },
  restarting: {
    start: [""],
    stop: ["ok", "exited"],
    restart: ["ok", "running"],
    kill: ["ok", "exited"],
    "kill -s HUP": ["Container ID is restarting, wait until the container is running"],
    pause: ["Container ID is restarting, wait until the container is running"],
    unpause: [notPaused],
    rm: [running("restarting")],
    "rm -f": ["ok", "gone"],
    rename: ["ok"],
    update: ["ok"],
  },
  exited: {
    start: ["ok", "running"],
    stop: [""],
    restart: ["ok", "running"],
    kill: [notRunning],
    "kill -s HUP": [notRunning],
    pause: [noPause],
    unpause: [notPaused],
    rm: ["ok", "gone"],
    "rm -f": ["ok", "gone"],
    rename: ["ok"],
    update: ["ok"],
  },
};

/** "ok", "" for 304, or "…" if there is no response yet. */
async function answer(work: Promise<unknown>): Promise<string> {
  let told = "…";
  void work.then(
    () => {
      told = "ok";
    },
    (error: unknown) => {
      told = error instanceof SkeinError && error.code !== "internal" ? error.message : `fault: ${error}`;
    },
  );
  await settle(20);
  return told;
}

function stateOf(host: TestHost, id: string): Status | "gone" {
  try {
    return host.engine.containers.state(id).status;
  } catch {
    return "gone";
  }
}

/** Makes processes exit on terminating signals. */
function obedient(host: TestHost): void {
  host.runtime.onSignal = (process, signal) => {
    if (signal === 9 || signal === 15) process.end(128 + signal);
  };
}

for (const [status, row] of Object.entries(table) as [keyof typeof table, Record<keyof typeof commands, Answer>][]) {
  test(`every command on a container that is ${status}`, async () => {
    for (const [name, run] of Object.entries(commands) as [keyof typeof commands, Commands[string]][]) {
      await using host = await testHost();
      obedient(host);
      const id = await bring(host, status);
      const [words, after = status] = row[name];
      const told = (await answer(run(host.engine.containers))).replaceAll(id, "ID");
      assert.ok(words === "ok" || words === "" ? told === words : told.endsWith(words), `${name}: ${told}`);
      assert.equal(stateOf(host, id), after, name);
    }
  });
}

test("during a removal, a second removal fails immediately and the container cannot be started", async () => {
  await using host = await testHost();
  const id = await bring(host, "running");
  const { containers } = host.engine;
  host.runtime.onSignal = () => {};
  const removed = containers.remove("it", { force: true, volumes: false });
  for (const force of [true, false]) {
    assert.match(
      await answer(containers.remove("it", { force, volumes: false })),
      /removal of container it is already/,
    );
  }
  const restarted = answer(containers.restart("it", { timeout: 1 }));
  host.runtime.processes.get(id)?.end(137);
  await removed;
  assert.notEqual(await restarted, "ok");
  assert.equal(stateOf(host, id), "gone");
});

const waits: readonly [WaitCondition, Status, string][] = [
  ["not-running", "created", "0"],
  ["not-running", "exited", "3"],
  ["not-running", "running", "at the exit"],
  ["not-running", "paused", "at the exit"],
  ["not-running", "restarting", "at the exit"],
  ["next-exit", "created", "at the exit"],
  ["next-exit", "exited", "at the exit"],
  ["next-exit", "running", "at the exit"],
  ["next-exit", "restarting", "at the exit"],
  ["removed", "created", "at the end"],
  ["removed", "exited", "at the end"],
  ["removed", "running", "at the end"],
  ["removed", "restarting", "at the end"],
];

for (const [condition, status, when] of waits) {
  test(`docker wait for ${condition} on a container that is ${status} returns ${when}`, async () => {
    await using host = await testHost();
    const id = await bring(host, status, { host: status === "exited" ? {} : always });
    const { containers } = host.engine;
    if (status === "exited") await containers.update(id, always);
    let told: unknown;
    void containers.wait(id, condition).exit.then((end) => {
      told = end.StatusCode;
    });
    await settle();
    if (!when.startsWith("at")) {
      assert.equal(told, Number(when));
      return;
    }
    assert.equal(told, undefined);
    if (status === "paused") await containers.unpause(id);
    if (status === "created" || status === "exited") await containers.start(id);
    await host.clock.advanceAsync(1000);
    host.runtime.processes.get(id)?.end(7);
    await settle();
    assert.equal(containers.state(id).status, "restarting", "its restart policy continues");
    assert.equal(told, when === "at the exit" ? 7 : undefined);
    await containers.remove(id, { force: true, volumes: false });
    await settle();
    assert.equal(told, 7);
  });
}

test("a build container that cannot be removed stays claimed until it is gone", async () => {
  await using host = await testHost();
  const id = "b".repeat(64);
  const isClaimed = () => existsSync(join(host.root, "data", "containers", id));
  const removed: string[] = [];
  host.runtime.remove = () => Promise.reject(new Error("containerd does not answer"));
  await host.engine.containers.claim(id)[Symbol.asyncDispose]();
  await settle();
  assert.ok(isClaimed());
  host.runtime.remove = async (one: string) => void removed.push(one);
  await host.clock.advanceAsync(2_000);
  assert.deepEqual([removed, isClaimed()], [[id], false]);
});

test("a layer that cannot be removed blocks nothing and is retried until it is gone", async () => {
  await using host = await testHost();
  const id = await bring(host, "exited");
  const { remove } = host.runtime;
  let tries = 0;
  host.runtime.remove = () => {
    tries++;
    return Promise.reject(new Error("device busy"));
  };
  const { exit } = host.engine.containers.wait(id, "removed");
  await host.engine.containers.remove(id, { force: false, volumes: false });
  assert.deepEqual(await exit, { StatusCode: 3 });
  await host.engine.containers.create(request({ name: "it" }));
  for (let minute = 0; minute < 5; minute++) await host.clock.advanceAsync(60_000);
  assert.ok(tries >= 5, `${tries} tries`);
  const directory = join(host.root, "data/containers", id);
  assert.ok(existsSync(directory), "the directory marks it as ours for the next daemon");
  host.runtime.remove = remove;
  await host.clock.advanceAsync(60_000);
  assert.deepEqual([host.runtime.removed.includes(id), existsSync(directory)], [true, false]);
});

for (const command of ["stop", "kill", "remove"] as const) {
  test(`${command} in the middle of a start by the restart policy: it does not come up`, async () => {
    await using host = await testHost();
    obedient(host);
    const id = await bring(host, "restarting");
    const gate = Promise.withResolvers<void>();
    const { createSandbox } = host.network;
    host.network.createSandbox = async (asked) => {
      await gate.promise;
      return await createSandbox(asked);
    };
    const before = host.runtime.processes.get(id);
    await host.clock.advanceAsync(1000);
    const { containers } = host.engine;
    const done =
      command === "remove" ? containers.remove(id, { force: true, volumes: false }) : containers[command](id, "");
    await settle();
    gate.resolve();
    await done;
    assert.equal(stateOf(host, id), command === "remove" ? "gone" : "exited");
    if (command !== "remove") assert.equal(host.runtime.processes.get(id), before, "no process was started");
    await host.clock.advanceAsync(600_000);
    assert.equal(stateOf(host, id), command === "remove" ? "gone" : "exited");
    assert.equal(host.network.sandboxes.size, 0);
  });
}

test("a stop also takes effect while an exit is being handled", async () => {
  await using host = await testHost();
  const id = await bring(host, "running", { host: always });
  const gate = Promise.withResolvers<void>();
  const { removeSandbox } = host.network;
  host.network.removeSandbox = async (sandbox) => {
    await gate.promise;
    await removeSandbox(sandbox);
  };
  host.runtime.processes.get(id)?.end(1);
  await settle();
  const stopped = host.engine.containers.stop(id);
  await settle();
  gate.resolve();
  await stopped;
  await host.clock.advanceAsync(600_000);
  assert.equal(stateOf(host, id), "exited");
});

test("reload signals do not disable the restart policy; the stop signal does", async () => {
  await using host = await testHost();
  host.runtime.onSignal = () => {};
  const { containers } = host.engine;
  const id = await bring(host, "running", { host: always, config: { StopSignal: "SIGQUIT" } });
  for (const [signal, after] of [
    ["HUP", "running"],
    ["SIGTERM", "running"],
    ["QUIT", "exited"],
  ] as const) {
    await containers.kill(id, signal);
    host.runtime.processes.get(id)?.end(1);
    await settle();
    await host.clock.advanceAsync(60_000);
    assert.equal(stateOf(host, id), after, signal);
  }
});

test("after two concurrent restarts, a --rm container is running and is removed when it exits", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const id = await bring(host, "running", { host: { AutoRemove: true } });
  await Promise.all([containers.restart(id, {}), containers.restart(id, {})]);
  assert.equal(stateOf(host, id), "running");
  const { HostConfig } = (await containers.inspect(id)) as { HostConfig: { AutoRemove: boolean } };
  assert.equal(HostConfig.AutoRemove, true);
  host.runtime.processes.get(id)?.end(0);
  await settle();
  assert.equal(stateOf(host, id), "gone");
});

test("a --rm container is removed if its restart fails or is interrupted by a daemon exit", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const id = await bring(host, "running", { host: { AutoRemove: true } });
  host.runtime.failStart = new Error("no");
  await assert.rejects(containers.restart(id, {}));
  assert.equal(stateOf(host, id), "gone");
  host.runtime.failStart = undefined;
  const cut = await bring(host, "running", { host: { AutoRemove: true } });
  host.runtime.start = () => new Promise(() => {});
  void containers.restart(cut, {});
  await settle();
  assert.equal(stateOf(host, cut), "exited");
  host.runtime.processes.delete(cut);
  await host.restart();
  assert.equal(stateOf(host, cut), "gone");
});

test("if the process exits during a command, the response reflects the new state", async () => {
  await using host = await testHost();
  const id = await bring(host, "running", { host: always });
  const { containers } = host.engine;
  for (const name of ["pause", "kill", "update"] as const) {
    const gone = async () => {
      host.runtime.processes.get(id)?.end(1);
      throw new Error("ttrpc: closed");
    };
    Object.assign(host.runtime, { [name]: gone });
    const work =
      name === "kill"
        ? containers.kill(id, "HUP")
        : name === "pause"
          ? containers.pause(id)
          : containers.update(id, { CpuShares: 512 });
    const told = await answer(work);
    if (name === "update") assert.equal(told, "ok");
    else assert.match(told, /is restarting, wait until the container is running$/);
    await host.clock.advanceAsync(60_000);
    assert.equal(stateOf(host, id), "running");
  }
});

test("a log follower ends when the process exits, even while its networks are being released", async () => {
  await using host = await testHost();
  const id = await bring(host, "running");
  const left = Promise.withResolvers<void>();
  Object.assign(host.engine.network, { removeSandbox: () => left.promise });
  host.runtime.processes.get(id)?.end(0);
  await settle();
  assert.equal(stateOf(host, id), "running");
  const signal = AbortSignal.timeout(HANG_TIMEOUT_MS);
  const reading = Array.fromAsync(
    host.engine.containers.logs(id, { stdout: true, stderr: true, follow: true, signal }).entries,
  );
  const alive = setInterval(() => {}, 100);
  left.resolve();
  await reading.finally(() => clearInterval(alive));
  assert.equal(signal.aborted, false);
});

test("after a daemon restart, stopped containers follow their policy, and attempt counts and backoff continue", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const make = async (name: string, policy: object) => {
    const { Id } = await containers.create(request({ name, host: { RestartPolicy: policy } }));
    await containers.start(Id);
    return Id;
  };
  const stopped = await make("stopped-unless", { Name: "unless-stopped" });
  const back = await make("stopped-always", { Name: "always" });
  const failing = await make("stopped-failing", { Name: "on-failure" });
  const crashing = await make("crashing", { Name: "on-failure", MaximumRetryCount: 5 });
  for (const id of [stopped, back, failing]) await containers.stop(id);
  for (const pause of [100, 200, 400]) {
    host.runtime.processes.get(crashing)?.end(1);
    await settle();
    await host.clock.advanceAsync(pause);
    assert.equal(stateOf(host, crashing), "running");
  }
  // Make the delay count from now.
  const process = host.runtime.processes.get(crashing);
  assert.ok(process);
  process.end(1, false, new Date(host.clock.now()).toISOString());
  await settle();
  await host.clock.advanceAsync(300);
  host.runtime.processes.clear();
  await host.restart();
  await host.clock.advanceAsync(10);
  assert.deepEqual(
    [stopped, back, failing, crashing].map((id) => stateOf(host, id)),
    ["exited", "running", "exited", "restarting"],
  );
  await host.clock.advanceAsync(480);
  assert.equal(stateOf(host, crashing), "restarting", "800 ms after its exit, not before");
  await host.clock.advanceAsync(20);
  assert.equal(stateOf(host, crashing), "running");
  host.runtime.processes.get(crashing)?.end(1);
  await settle();
  await host.clock.advanceAsync(1_600);
  host.runtime.processes.get(crashing)?.end(1);
  await settle();
  assert.equal(stateOf(host, crashing), "exited", "five attempts in all");
});
