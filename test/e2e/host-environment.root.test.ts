/** What is around a daemon: a log that cannot be written, no files to open, a hardened host, somebody who asks for its stacks as of dockerd. */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { after, before, test } from "node:test";
import { terminate } from "../../src/base/process/process.ts";
import { respondsToPing, daemonCommand, inside } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { eventually, TestLab } from "../support/lab.ts";

let lab: TestLab;
before(async () => {
  lab = await TestLab.up("around", "10.146.0.0/24", { names: ["host"] });
});
after(() => lab?.[Symbol.asyncDispose]());

const running = () => {
  const { state } = hostOf(lab.lab, "host");
  assert.ok(state.daemon);
  return { state, daemon: state.daemon };
};

test("SIGUSR1 writes a report for root, and opens no debugger", async () => {
  process.kill(running().daemon.pid, "SIGUSR1");
  const told = async () => /path=(\S+report-\S+)/.exec(readFileSync(lab.host("host").logFile, "utf8"))?.[1];
  const path = await eventually("the log tells of a report", told, 10_000);
  const report = JSON.parse(readFileSync(path, "utf8"));
  assert.ok(report.javascriptHeap.usedMemory > 0 && report.libuv.length > 0);
  assert.deepEqual([report.environmentVariables, statSync(path).mode & 0o777], [undefined, 0o600]);
  assert.doesNotMatch((await lab.in("host", "ss", "-Hlnt")).stdout, /:9229/);
});

test("containers that end while the daemon can open no file have ended, and can be started and removed", async () => {
  const { pid } = running().daemon;
  const docker = (...args: string[]) => lab.ok("host", ...args);
  await docker("run", "-d", "--name", "kept", "alpine", "sleep", "7777");
  await docker("run", "-d", "--rm", "--name", "brief", "alpine", "sleep", "7777");
  const limit = (to: string) => execFileSync("prlimit", ["--pid", String(pid), `--nofile=${to}:`]);
  const before = /^Max open files +(\d+)/m.exec(readFileSync(`/proc/${pid}/limits`, "utf8"))?.[1] ?? "";
  limit("3");
  try {
    await lab.in("host", "pkill", "-KILL", "-f", "^sleep 7777");
    const told = async () => /failed to save a container's state/.test(readFileSync(lab.host("host").logFile, "utf8"));
    await eventually("its end is dealt with", told, 10_000);
  } finally {
    limit(before);
  }
  const states = () => docker("ps", "-a", "--format", "{{.Names}} {{.State}}");
  await eventually("one has ended, one is gone", async () => (await states()) === "kept exited", 10_000);
  await docker("start", "kept");
  await docker("rm", "-f", "kept");
});

/** In place of the lab's own. `script`: of a shell, in which "$@" is the daemon. */
async function daemonBy(script: string): Promise<AsyncDisposable> {
  const { state, daemon } = running();
  const host = lab.host("host");
  await terminate(daemon, "SIGTERM", 20_000);
  const [program = "", ...args] = inside(state, ["sh", "-ec", script, "sh", ...daemonCommand(host)]);
  const ended = once(spawn(program, args, { stdio: "ignore" }), "exit");
  await eventually(`it answers: ${script}`, () => respondsToPing(host.socket), 20_000);
  return {
    async [Symbol.asyncDispose]() {
      await lab.in("host", "pkill", "--pidfile", `${host.runDir}/skeind.pid`);
      await ended;
    },
  };
}

test("a log on a full disk, or one that nobody reads any more, keeps no engine from working", async () => {
  for (const where of ["2>/dev/full", "2>&1 | true"]) {
    await using _ = await daemonBy(`"$@" ${where}`);
    await lab.ok("host", "volume", "create");
  }
});

test("a daemon that ends waits for no attached client, and leaves the container's input open", async () => {
  const { socket, stateDir } = lab.host("host");
  {
    await using _ = await daemonBy(`exec "$@" 2> ${stateDir}/told`);
    const client = spawn("docker", ["-H", `unix://${socket}`, "run", "-i", "--name", "attached", "alpine", "cat"]);
    client.stdin.write("here\n");
    await once(client.stdout, "data");
  }
  const told = readFileSync(`${stateDir}/told`, "utf8");
  assert.match(told, /stopped/);
  assert.doesNotMatch(told, /failed to shut down cleanly/);
  await using _ = await daemonBy(`exec "$@"`);
  assert.equal(await lab.ok("host", "inspect", "--format", "{{.State.Status}}", "attached"), "running");
  await lab.ok("host", "rm", "-f", "attached");
});

test("on a hardened host, with umask 077 and its data on a disk that runs no programs, containers are as everywhere", async () => {
  const { stateDir } = lab.host("host");
  const noexec = `mount -n --bind ${stateDir} ${stateDir}; mount -n -o remount,bind,noexec,nosuid,nodev ${stateDir}`;
  await using _ = await daemonBy(`${noexec}; umask 077; exec "$@"`);
  const modes = ["stat", "-c", "%a", "/", "/etc/hosts", "/etc/resolv.conf", "/data"];
  const seen = await lab.ok("host", "run", "--rm", "--user", "1000", "-v", "/data", "alpine", ...modes);
  assert.deepEqual(seen.split("\n"), ["755", "644", "644", "755"]);
});

test("a data root whose name is no ASCII holds builds, images and volumes", async () => {
  const { stateDir } = lab.host("host");
  const [archive, context] = [`${stateDir}/alpine.tar`, `${stateDir}/context`];
  {
    await using _ = await daemonBy(`exec "$@"`);
    await lab.ok("host", "save", "-o", archive, "alpine");
  }
  await using _ = await daemonBy(`exec "$@" --data-root '${stateDir}/données 盘'`);
  await lab.ok("host", "load", "-i", archive);
  mkdirSync(context);
  writeFileSync(`${context}/é`, "text");
  const steps = ["FROM alpine AS a", "COPY é /etc/", "FROM a", "COPY --from=a /etc/é /data/"];
  writeFileSync(
    `${context}/Dockerfile`,
    [...steps, "RUN --mount=from=a,source=/etc,target=/usr/a cp /usr/a/é /data/b"].join("\n"),
  );
  await lab.ok("host", "build", "-t", "made", context);
  assert.equal(
    await lab.ok("host", "run", "--rm", "-v", "/data", "made", "sh", "-c", "cat /data/*; test ! -e /usr/a"),
    "texttext",
  );
});
