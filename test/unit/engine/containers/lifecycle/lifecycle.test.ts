import assert from "node:assert/strict";
import { existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { SkeinError, unavailable } from "../../../../../src/base/errors.ts";
import { execConfig, volumeCreate } from "../../../../../src/engine/request-schemas.ts";
import { eventually } from "../../../../support/wait.ts";
import { request, settle, type TestHost, testHost } from "../../fakes.ts";

const start = async (host: TestHost, fields: Parameters<typeof request>[0] = {}) => {
  const { Id } = await host.engine.containers.create(request(fields));
  await host.engine.containers.start(Id);
  const process = host.runtime.processes.get(Id);
  assert.ok(process);
  return { id: Id, process };
};
const code = (wanted: string) => (error: unknown) => error instanceof SkeinError && error.code === wanted;

test("a container goes from created to running to exited, with Docker's configuration rules", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { Id } = await containers.create(request({ name: "/web", config: { Env: ["A=mine"], Cmd: ["sleep", "1"] } }));
  assert.equal(containers.state("web").status, "created");
  await containers.start("web");
  const spec = host.runtime.specs.get(Id);
  assert.deepEqual(spec?.args, ["sleep", "1"]);
  assert.deepEqual(spec?.env, ["PATH=/bin", `HOSTNAME=${Id.slice(0, 12)}`, "A=mine"]);
  assert.equal(spec?.hostname, Id.slice(0, 12));
  assert.ok(spec?.netnsPath);
  const { exit } = containers.wait(Id.slice(0, 12), "not-running");
  host.runtime.processes.get(Id)?.end(3);
  assert.deepEqual(await exit, { StatusCode: 3 });
  const state = containers.state("web");
  assert.equal(state.status, "exited");
  assert.equal(state.exitCode, 3);
  assert.equal(host.network.sandboxes.size, 0, "the sandbox is gone");
  await assert.rejects(containers.stop("web"), code("notModified"));
});

test("a prune leaves a container that is in the middle of its restart", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { id } = await start(host);
  const pruned: ReturnType<typeof containers.prune>[] = [];
  host.engine.events.stream.on(({ action }) => action === "die" && pruned.push(containers.prune(new Map())));
  await containers.restart(id, { timeout: 0 });
  assert.deepEqual(await Promise.all(pruned), [{ ContainersDeleted: null, SpaceReclaimed: 0 }]);
  assert.equal(containers.state(id).status, "running");
});

test("a prune with two time limits is refused, and removes nothing", async () => {
  await using host = await testHost();
  const { containers, images, networks } = host.engine;
  await containers.create(request({ name: "/web" }));
  const filters = new Map([["until", ["2100-01-01", "24h"]]]);
  for (const objects of [containers, images, networks])
    await assert.rejects(objects.prune(filters), /more than one until filter specified/);
  assert.equal(containers.state("web").status, "created");
});

test("names are unique, and Docker's error names the owner", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { Id } = await containers.create(request({ name: "a1" }));
  await assert.rejects(
    containers.create(request({ name: "a1" })),
    new RegExp(`Conflict. The container name "/a1" is already in use by container "${Id}"`),
  );
  await assert.rejects(containers.create(request({ name: "-x" })), /Invalid container name \(-x\)/);
  assert.throws(() => containers.state("nope"), /No such container: nope/);
  await containers.rename("a1", "b1");
  await containers.create(request({ name: "a1" }));
  await assert.rejects(containers.rename("a1", "b1"), /already in use/);
});

test("an unknown image is a 404 that makes the CLI pull, and leaves nothing", async () => {
  await using host = await testHost();
  await assert.rejects(
    host.engine.containers.create(request({ name: "x1", config: { Image: "nope" } })),
    (error) => error instanceof SkeinError && error.status === 404 && error.message === "No such image: nope:latest",
  );
  await host.engine.containers.create(request({ name: "x1" }));
});

test("containers can exit, stop and be removed when the disk is not writable", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const [ending, stopped] = [await start(host, { name: "ending" }), await start(host, { name: "stopped" })];
  const dir = join(host.root, "data/containers");
  for (const { id } of [ending, stopped]) {
    assert.ok(existsSync(join(dir, id)));
    rmSync(join(dir, id), { recursive: true });
    writeFileSync(join(dir, id), "no directory: nothing can be written into it");
  }
  const { exit } = containers.wait(ending.id, "not-running");
  ending.process.end(3);
  assert.deepEqual(await exit, { StatusCode: 3 });
  host.runtime.onSignal = (process) => process.end(143);
  await containers.stop(stopped.id);
  assert.equal(containers.state(stopped.id).status, "exited");
  for (const { id } of [ending, stopped]) await containers.remove(id, { force: false, volumes: false });
  assert.deepEqual(await containers.list({ all: true, size: false, filters: new Map() }), []);
});

test("stop sends the stop signal, then SIGKILL after the grace period", async () => {
  await using host = await testHost();
  const { id } = await start(host, { config: { StopSignal: "SIGUSR1" } });
  host.runtime.onSignal = (process, signal) => {
    if (signal === 9) process.end(137);
  };
  const stopping = host.engine.containers.stop(id, { timeout: 5 });
  await settle();
  assert.deepEqual(
    host.runtime.signals.map((s) => s.signal),
    [10],
  );
  await host.clock.advanceAsync(4_900);
  assert.equal(host.runtime.signals.length, 1);
  await host.clock.advanceAsync(200);
  await stopping;
  assert.deepEqual(
    host.runtime.signals.map((s) => s.signal),
    [10, 9],
  );
  assert.equal(host.engine.containers.state(id).exitCode, 137);
});

test("restart policies back off, count, and end when the user stops", async () => {
  await using host = await testHost();
  const { id, process } = await start(host, { host: { RestartPolicy: { Name: "always" } } });
  process.end(1);
  await settle();
  assert.equal(host.engine.containers.state(id).status, "restarting");
  await host.clock.advanceAsync(100);
  await settle();
  assert.equal(host.engine.containers.state(id).status, "running");
  host.runtime.processes.get(id)?.end(1);
  await settle();
  await host.clock.advanceAsync(199);
  assert.equal(host.engine.containers.state(id).status, "restarting", "the second wait is 200 ms");
  await host.clock.advanceAsync(1);
  await settle();
  assert.equal(host.engine.containers.state(id).status, "running");
  assert.equal((await host.engine.containers.inspect(id)).RestartCount, 2);
  await host.engine.containers.stop(id);
  await host.clock.advanceAsync(60_000);
  assert.equal(host.engine.containers.state(id).status, "exited");
});

test("on-failure gives up after its number of tries", async () => {
  await using host = await testHost();
  const { id, process } = await start(host, { host: { RestartPolicy: { Name: "on-failure", MaximumRetryCount: 1 } } });
  process.end(1);
  await settle();
  await host.clock.advanceAsync(100);
  await settle();
  host.runtime.processes.get(id)?.end(1);
  await settle();
  assert.equal(host.engine.containers.state(id).status, "exited");
});

test("--rm removes the container, its anonymous volumes and nothing else", async () => {
  await using host = await testHost();
  const { volumes } = host.engine;
  const { id, process } = await start(host, {
    config: { Volumes: { "/data": {} } },
    host: { AutoRemove: true, Binds: ["named:/keep"] },
  });
  assert.equal((await volumes.list(new Map())).Volumes.length, 2);
  const { exit } = host.engine.containers.wait(id, "removed");
  process.end(0);
  assert.deepEqual(await exit, { StatusCode: 0 });
  assert.throws(() => host.engine.containers.state(id), /No such container/);
  assert.deepEqual(
    (await volumes.list(new Map())).Volumes.map((v) => v.Name),
    ["named"],
  );
  assert.equal(existsSync(join(host.root, "data/containers", id)), false);
});

test("--rm while containerd is down removes the layer when it is back", async () => {
  await using host = await testHost();
  const { id, process } = await start(host, { host: { AutoRemove: true } });
  let away = true;
  const remove = host.runtime.remove.bind(host.runtime);
  host.runtime.remove = async (one) => {
    if (away) throw unavailable("containerd does not answer");
    await remove(one);
  };
  process.end(0);
  await settle();
  assert.throws(() => host.engine.containers.state(id), /No such container/);
  away = false;
  await host.clock.advanceAsync(2_000);
  assert.deepEqual(host.runtime.removed, [id]);
});

test("a failed start reports its exit code and leaves no network behind", async () => {
  await using host = await testHost();
  host.runtime.failStart = new Error(
    'OCI runtime create failed: exec: "nope": executable file not found in $PATH: unknown',
  );
  const { Id } = await host.engine.containers.create(request());
  await assert.rejects(host.engine.containers.start(Id), code("invalid"));
  const state = host.engine.containers.state(Id);
  assert.equal(state.status, "created");
  assert.equal(state.exitCode, 127);
  assert.equal(host.network.sandboxes.size, 0);
});

test("a running container is removed only by force", async () => {
  await using host = await testHost();
  const { id } = await start(host, { name: "web" });
  await assert.rejects(
    host.engine.containers.remove(id, { force: false, volumes: false }),
    /cannot remove container "web": container is running: stop the container before removing or force remove/,
  );
  await host.engine.containers.remove(id, { force: true, volumes: false });
  assert.deepEqual(host.runtime.removed, [id]);
  await host.engine.containers.create(request({ name: "web" }));
});

test("after kill -9, running containers are adopted, exits are reported, and foreign containers are left alone", async () => {
  await using host = await testHost();
  const alive = await start(host, { name: "alive" });
  const dead = await start(host, { name: "dead" });
  const gone = await start(host, { name: "gone", host: { AutoRemove: true } });
  host.runtime.processes.delete(dead.id);
  host.runtime.processes.delete(gone.id);
  host.runtime.specs.set("foreign", { ...(host.runtime.specs.get(alive.id) ?? assert.fail()), id: "foreign" });
  await host.restart();
  const { containers } = host.engine;
  assert.equal(containers.state("alive").status, "running");
  assert.equal(containers.state("alive").pid, alive.process.pid);
  assert.equal(containers.state("dead").status, "exited");
  assert.equal(containers.state("dead").exitCode, 255);
  assert.throws(() => containers.state("gone"), /No such container/);
  assert.ok(!host.runtime.removed.includes("foreign"), "it may be another engine's");
  assert.deepEqual(host.network.alive, [alive.id]);
  alive.process.say("still here\n");
  alive.process.end(0);
  await settle();
  assert.equal(containers.state("alive").status, "exited");
  assert.match(
    readFileSync(join(host.root, "data/containers", alive.id, `${alive.id}-json.log`), "utf8"),
    /still here/,
  );
});

test("after kill -9, an unresponsive shim does not block startup, and its container is adopted later", async () => {
  await using host = await testHost();
  const sick = await start(host, { name: "sick" });
  const well = await start(host, { name: "well" });
  host.runtime.silent.add(sick.id);
  const { adopt } = host.runtime;
  host.runtime.adopt = async (id) => {
    if (host.runtime.silent.has(id)) throw unavailable("the shim does not answer");
    return await adopt(id);
  };
  const started = host.restart();
  for (let seconds = 0; seconds < 11; seconds++) await host.clock.advanceAsync(1_000);
  await started;
  const { containers } = host.engine;
  assert.deepEqual(new Set(host.network.alive), new Set([sick.id, well.id]), "its network is not removed");
  assert.equal(containers.state("well").status, "running");
  assert.equal(containers.state("sick").status, "running");
  host.runtime.silent.delete(sick.id);
  await host.clock.advanceAsync(5_000);
  await settle();
  sick.process.end(3);
  await settle();
  assert.equal(containers.state("sick").exitCode, 3);
});

test("a crash before a start is recorded: the task is killed, and the container can be started again", async () => {
  await using host = await testHost();
  const { Id: id } = await host.engine.containers.create(request({ name: "web" }));
  await host.runtime.start(host.runtime.specs.get(id) ?? assert.fail());
  await host.restart();
  assert.equal(host.runtime.processes.has(id), false);
  assert.deepEqual(host.network.alive, []);
  assert.equal(host.engine.containers.state("web").status, "created");
  await host.engine.containers.start(id);
  assert.equal(host.engine.containers.state("web").status, "running");
});

test("a crash during a restart by policy: the task is killed, and the policy starts a new one", async () => {
  await using host = await testHost();
  const { id, process } = await start(host, { host: { RestartPolicy: { Name: "always" } } });
  process.end(1);
  host.runtime.processes.delete(id);
  await settle();
  assert.equal(host.engine.containers.state(id).status, "restarting");
  const lost = await host.runtime.start(host.runtime.specs.get(id) ?? assert.fail());
  await host.restart();
  assert.equal(host.runtime.processes.has(id), false, "the first process is gone");
  await host.clock.advanceAsync(100);
  await settle();
  assert.equal(host.engine.containers.state(id).status, "running");
  assert.notEqual(host.runtime.processes.get(id)?.pid, lost.pid);
});

test("a crash during creation leaves neither the container nor its name", async () => {
  await using host = await testHost();
  host.runtime.create = async (spec) => {
    host.runtime.specs.set(spec.id, spec);
    await host.restart();
    throw new Error("the daemon is gone");
  };
  const making = host.engine.containers.create(request({ name: "web" }));
  await assert.rejects(making);
  assert.equal(host.runtime.removed.length > 0, true);
  assert.throws(() => host.engine.containers.state("web"), /No such container/);
  host.runtime.create = async () => {};
  await host.engine.containers.create(request({ name: "web" }));
});

test("a crash during pause, unpause or commit: the container resumes, and its state shows that", async () => {
  await using host = await testHost();
  const held = await start(host, { name: "held" });
  const thawed = await start(host, { name: "thawed" });
  const paused = await start(host, { name: "paused" });
  await host.engine.containers.pause("thawed");
  await host.engine.containers.pause("paused");
  await host.runtime.pause(held.id);
  await host.runtime.unpause(thawed.id);
  await host.restart();
  const { containers } = host.engine;
  assert.deepEqual([...host.runtime.paused], [paused.id]);
  assert.deepEqual(
    ["held", "thawed", "paused"].map((name) => containers.state(name).status),
    ["running", "running", "paused"],
  );
  await host.restart();
  assert.equal(host.engine.containers.state("thawed").status, "running", "it is on disk");
});

test("a commit that waited while its container was removed creates no image", async () => {
  await using host = await testHost();
  const { containers, images } = host.engine;
  const { Id: id } = await containers.create(request({ name: "going" }));
  const removed = containers.remove(id, { force: false, volumes: false });
  const commit = images.commit({
    container: id,
    repo: "",
    tag: "",
    comment: "",
    author: "",
    pause: true,
    change: (own) => own,
  });
  await Promise.all([removed, assert.rejects(commit, /No such container/)]);
});

test("a crash during network connect, disconnect or rename: the record wins", async () => {
  await using host = await testHost();
  const { id } = await start(host, { name: "web" });
  const [bridge] = host.network.sandboxEndpoints(id);
  assert.ok(bridge);
  await host.network.connect(id, { networkId: "half", name: "web", aliases: [], driverOptions: {} });
  await host.network.renameEndpoints(id, "other");
  await host.restart();
  assert.deepEqual(
    host.network.sandboxEndpoints(id).map(({ networkId, name }) => [networkId, name]),
    [[bridge.networkId, "web"]],
  );
});

test("a disconnect saves the record first, and restores it on failure", async () => {
  await using host = await testHost();
  const { id } = await start(host, { name: "web" });
  const file = join(host.root, "data/containers", id, "container.json");
  const networks = () => Object.keys(JSON.parse(readFileSync(file, "utf8")).networks);
  let seen: string[] = [];
  const { disconnect } = host.network;
  host.network.disconnect = async () => {
    seen = networks();
    throw new Error("kernel says no");
  };
  await assert.rejects(host.engine.containers.disconnect("web", "bridge", false), /kernel says no/);
  assert.deepEqual([seen, networks()], [[], ["bridge"]]);
  host.network.disconnect = disconnect;
  await host.engine.containers.disconnect("web", "bridge", false);
  assert.deepEqual(networks(), []);
});

test("a crash during a volume's removal: its files do not reappear in any volume", async () => {
  await using host = await testHost();
  const dir = join(host.root, "data/volumes");
  const { Mountpoint: path } = await host.engine.volumes.create(volumeCreate({ Name: "data" }, ""));
  writeFileSync(join(String(path), "old"), "");
  renameSync(join(dir, "data"), join(dir, ".removed-1"));
  await host.restart();
  // The deletion runs in the background, because startup does not wait for the disk.
  await eventually("the files are deleted", () => readdirSync(dir).length === 0);
  await host.engine.volumes.create(volumeCreate({ Name: "data" }, ""));
  assert.deepEqual(readdirSync(String(path)), []);
  await host.engine.volumes.remove("data", false);
  assert.deepEqual(readdirSync(dir), []);
});

test("restart policies apply when the daemon starts", async () => {
  await using host = await testHost();
  const always = await start(host, { name: "always", host: { RestartPolicy: { Name: "always" } } });
  const stopped = await start(host, { name: "stopped", host: { RestartPolicy: { Name: "unless-stopped" } } });
  await host.engine.containers.stop(stopped.id);
  host.runtime.processes.clear();
  await host.restart();
  await host.clock.advanceAsync(1);
  await settle();
  assert.equal(host.engine.containers.state("always").status, "running");
  assert.equal(host.engine.containers.state("stopped").status, "exited");
  assert.notEqual(host.runtime.processes.get(always.id), always.process);
});

test("local actions on a swarm network are local events", async () => {
  await using host = await testHost();
  const seen: string[] = [];
  host.engine.events.stream.on((event) => seen.push(`${event.action} ${event.scope}`));
  const [bridge] = host.network.list();
  assert.ok(bridge);
  const network: typeof bridge = { ...bridge, name: "shop", driver: "overlay", scope: "swarm" };
  host.network.events.emit({ kind: "create", network });
  assert.deepEqual(seen, ["create local"]);
});

test("health: failures make it unhealthy, a success healthy, each change is an event", async () => {
  await using host = await testHost();
  const seen: string[] = [];
  host.engine.events.stream.on((event) => {
    if (event.action.startsWith("health_status")) seen.push(event.action);
  });
  let exitCode = 1;
  host.runtime.onExec = (process) => process.end(exitCode);
  const { id } = await start(host, {
    config: { Healthcheck: { Test: ["CMD", "probe"], Interval: 1e9, Timeout: 1e9, Retries: 2 } },
  });
  const round = async () => {
    await host.clock.advanceAsync(1000);
    await settle(10);
  };
  assert.equal(host.engine.containers.state(id).health, "starting");
  await round();
  assert.equal(host.engine.containers.state(id).health, "starting");
  await round();
  assert.equal(host.engine.containers.state(id).health, "unhealthy");
  exitCode = 0;
  await round();
  assert.equal(host.engine.containers.state(id).health, "healthy");
  assert.deepEqual(seen, ["health_status: unhealthy", "health_status: healthy"]);
});

test("unsupported options are rejected by name", async () => {
  await using host = await testHost();
  const refused = (fields: Parameters<typeof request>[0], message: RegExp) =>
    assert.rejects(host.engine.containers.create(request(fields)), message);
  await refused({ host: { UsernsMode: "remap" } }, /does not support UsernsMode/);
  await refused({ host: { RestartPolicy: { Name: "sometimes" } } }, /unknown policy 'sometimes'/);
  await refused({ host: { Memory: 1024 } }, /Minimum memory limit allowed is 6MB/);
  await refused({ host: { Binds: ["a/b:/c"] } }, /invalid characters for a local volume name/);
  await refused({ host: { Binds: [`${"a".repeat(256)}:/c`] } }, /name has at most 255 characters, not 256/);
  await refused({ host: { NetworkMode: "bridge" }, networks: { bridge: { Aliases: ["x"] } } }, /user-defined networks/);
});

test("concurrently created containers get distinct random names", async () => {
  await using host = await testHost();
  const made = await Promise.all(Array.from({ length: 200 }, () => host.engine.containers.create(request())));
  assert.equal(new Set(made.map(({ Id }) => host.engine.containers.state(Id).name)).size, 200);
});

test("an exec that races with its container's exit reports that; other failures keep the runtime's message", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { id, process } = await start(host);
  host.runtime.exec = () => Promise.reject(unavailable("the connection to the shim is closed"));
  for (const [words, meanwhile] of [
    [/the shim is closed/, () => host.clock.advanceAsync(1000)],
    [/is not running$/, () => process.end(0)],
  ] as const) {
    const { Id } = await containers.execCreate(id, execConfig({ Cmd: ["true"] }, ""));
    const refused = assert.rejects(containers.execStart(Id, { detach: true, tty: false }), words);
    await settle();
    await meanwhile();
    await refused;
  }
});

test("resizing a terminal as its exec exits is not an error", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { id } = await start(host);
  const { Id } = await containers.execCreate(id, execConfig({ Cmd: ["true"], Tty: true }, ""));
  await containers.execStart(Id, { detach: true, tty: true });
  host.runtime.resize = () => Promise.reject(new Error("bad file descriptor"));
  const refused = assert.rejects(containers.execResize(Id, 80, 24), /bad file descriptor/, "while it is still running");
  await settle();
  await host.clock.advanceAsync(2_000);
  await refused;
  const resized = containers.execResize(Id, 80, 24);
  host.runtime.execs[0]?.process.end(0);
  await resized;
});

test("a burst of execs displaces none within ten minutes of its creation or exit", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { id } = await start(host);
  const create = async () => (await containers.execCreate(id, execConfig({ Cmd: ["true"] }, ""))).Id;
  const run = async () => {
    const exec = await create();
    await containers.execStart(exec, { detach: true, tty: false });
    return exec;
  };
  const [long, unstarted, short] = [await run(), await create(), await run()];
  for (let n = 0; n < 101; n++) await Promise.all([run(), create()]);
  const [slow, ...others] = host.runtime.execs;
  for (const { process } of others) process.end(0);
  await host.clock.advanceAsync(599_999);
  await create();
  for (const exec of [unstarted, short]) assert.equal(containers.execInspect(exec).ID, exec);
  slow?.process.end(3);
  await host.clock.advanceAsync(1);
  await create();
  for (const exec of [unstarted, short]) assert.throws(() => containers.execInspect(exec), code("notFound"));
  assert.deepEqual([containers.execInspect(long).ExitCode, containers.execInspect(long).Pid], [3, slow?.process.pid]);
});

test("a task is removed even if its files are inaccessible", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { Id } = await containers.create({ ...request(), task: { files: [], attachments: [] } });
  writeFileSync(join(host.root, "run/tasks"), "");
  await containers.remove(Id, { force: false, volumes: true });
  assert.throws(() => containers.state(Id), /No such container/);
});

test("concurrent creations begin in separate event-loop iterations, and the first gets the name", async () => {
  await using host = await testHost();
  const { images } = host.runtime;
  const find = images.find.bind(images);
  let begun = 0;
  images.find = (...words) => {
    begun++;
    return find(...words);
  };
  const all = Promise.allSettled(
    Array.from({ length: 30 }, () => host.engine.containers.create(request({ name: "web" }))),
  );
  await new Promise(setImmediate);
  assert.ok(begun <= 1, `${begun} began before the event loop ran`);
  const outcomes = (await all).map(({ status }) => status);
  assert.deepEqual(outcomes, ["fulfilled", ...Array(29).fill("rejected")]);
});

test("a client disconnect closes the stdin of its process; a daemon shutdown does not", async () => {
  await using host = await testHost();
  const { containers } = host.engine;
  const { id, process } = await start(host, { config: { OpenStdin: true, StdinOnce: true } });
  const client = async (session: ReturnType<typeof containers.attach>) => {
    const input = new PassThrough();
    void session.run({ input, signal: new AbortController().signal, write: async () => {}, writeAll: async () => {} });
    await settle();
    return async (error?: Error) => {
      input.destroy(error);
      await settle();
    };
  };
  const all = { stdin: true, stdout: true, stderr: true, logs: false, stream: true, detachKeys: "" };
  const attached = () => client(containers.attach(id, all));
  const [first, second, late] = [await attached(), await attached(), await attached()];
  const reset = new Error("read ECONNRESET");
  await first();
  assert.equal(process.inputClosed, false);
  await second(reset);
  assert.equal(process.inputClosed, true);

  const { Id } = await containers.execCreate(id, execConfig({ Cmd: ["cat"], AttachStdin: true }, ""));
  const ofExec = await client(await containers.execStart(Id, { detach: false, tty: false }));
  await ofExec(reset);
  assert.equal(host.runtime.execs[0]?.process.inputClosed, true);

  await containers.restart(id, { timeout: 0 });
  await late(reset);
  assert.equal(host.runtime.processes.get(id)?.inputClosed, false);
});

test("a drift event lists its repairs in the attribute `mended`", async () => {
  await using host = await testHost();
  const seen: object[] = [];
  host.engine.events.stream.on(({ action, attributes }) => void seen.push({ action, ...attributes }));
  host.network.events.emit({ kind: "drift", namespace: "host", differences: ["add a", "add b"], total: 2 });
  const repairs = "add a; add b";
  assert.deepEqual(seen, [{ action: "drift", name: "host", mended: repairs, total: "2" }]);
});

test("a standalone container with a publish label is created, with a warning", async () => {
  await using host = await testHost();
  const config = { Labels: { "skein.publish.address": "127.0.0.1" } };
  const { Warnings } = await host.engine.containers.create(request({ config }));
  assert.match(Warnings.join(), /^skein.publish.address is a service label.* -p /);
});
