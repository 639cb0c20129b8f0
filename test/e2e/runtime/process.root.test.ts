/**
 * The initial state of a container's processes, and how their output is stored: terminals, variables, limits and logs.
 * `--docker` runs the tests against Docker Engine; some need a version newer than 20.10.
 */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, before, test } from "node:test";
import { ask } from "../../../bench/support/api.ts";
import type { EngineHost } from "../../support/engine.ts";
import { socketcall } from "../../support/socketcall.ts";
import { eventually } from "../../support/wait.ts";
import { useLab } from "./lab.ts";

let host: EngineHost;
before(async () => {
  host = await useLab();
});
afterEach(() => host.clear());

const post = async (path: string, body?: object) => (await ask(host.host("host"), "POST", path, body)).text;
const start = (name: string, ...flags: string[]) =>
  host.docker("run", "-d", "--name", name, ...flags, "alpine", "sleep", "1000");

test("a terminal has the client's size from the first instruction on", async () => {
  const Cmd = ["sh", "-c", "stty size; sleep 1000"];
  await post("/containers/create?name=sized", {
    Image: "alpine",
    Cmd,
    Tty: true,
    HostConfig: { ConsoleSize: [57, 123] },
  });
  await host.docker("start", "sized");
  await eventually("the container has logged", async () => (await host.attempt("logs", "sized")).stdout !== "");
  assert.equal(await host.docker("logs", "sized"), "57 123");
  await start("other");
  for (let height = 31; height < 36; height++) {
    const exec = { Cmd: ["stty", "size"], Tty: true, AttachStdout: true, ConsoleSize: [height, 99] };
    const { Id } = JSON.parse(await post("/containers/other/exec", exec));
    assert.equal((await post(`/exec/${Id}/start`, { Tty: true })).trim(), `${height} 99`);
  }
  await assert.rejects(post("/containers/sized/resize?h=-1&w=80"), /400 .*invalid resize height/);
});

test("a variable without a value is unset, and TERM is set only with a TTY", async () => {
  await post("/containers/create?name=bare", { Image: "alpine", Cmd: ["env"], Env: ["HOSTNAME"] });
  assert.doesNotMatch(await host.docker("start", "-a", "bare"), /HOSTNAME/);
  await start("tty", "-t");
  assert.doesNotMatch(await host.docker("exec", "tty", "env"), /TERM/);
  await start("own", "-t", "-e", "TERM=vt100");
  assert.match(await host.docker("exec", "own", "env"), /^TERM=vt100$/m);
});

test("an exec has its user's HOME, or /, and the container's OOM score adjustment", async () => {
  await start("app", "--user", "1234", "--oom-score-adj", "300");
  const home = (...flags: string[]) => host.docker("exec", ...flags, "app", "sh", "-c", "echo $HOME");
  assert.deepEqual([await home(), await home("-u", "root"), await home("-e", "HOME=/x")], ["/", "/root", "/x"]);
  // A child inherits the score that its parent had at the fork.
  for (let round = 0; round < 5; round++)
    assert.equal(await host.docker("exec", "app", "sh", "-c", "cat /proc/self/oom_score_adj; :"), "300");
});

test("the host's /dev/null stays owned by root after an exec as another user", async () => {
  await start("app");
  const late = "sleep 1; stat -L -c '%u %F' /proc/$$/fd/0";
  assert.equal(await host.docker("exec", "-u", "4321", "app", "sh", "-c", late), "0 character special file");
});

test("an exec's stdin is a null device of its own, which root cannot change", async () => {
  await start("app");
  const device = await host.docker("exec", "app", "stat", "-L", "-c", "%d", "/proc/self/fd/0");
  // This comes first, so that the host's device is never changed.
  assert.notEqual(device, (await host.in("host", "stat", "-c", "%d", "/dev/null")).stdout.trim());
  assert.match((await host.attempt("exec", "app", "chmod", "666", "/proc/self/fd/0")).stderr, /Read-only file system/);
});

test("mounts keep their flags and follow an image's links, also in a container that asks for crun", async () => {
  const shared = join(host.scratch, "flagged");
  mkdirSync(shared);
  // Once this is mounted at /work, /work/self leads to another mount.
  symlinkSync("/dev/shm", join(shared, "self"));
  await host.docker("volume", "create", "-o", "type=none", "-o", "o=bind,ro", "-o", `device=${shared}`, "readable");
  await host.docker(
    "volume",
    "create",
    "-o",
    "type=tmpfs",
    "-o",
    "o=noexec,nosuid,nodev",
    "-o",
    "device=tmpfs",
    "inert",
  );
  await host.docker(
    "run",
    "--name",
    "linking",
    "alpine",
    "sh",
    "-c",
    "ln -s /missing/target /link; mkdir /work; ln -s . /work/self",
  );
  await host.docker("commit", "linking", "linked");
  for (const runtime of [[], ["--runtime", "crun"]]) {
    const mounts = ["-v", "readable:/readable", "-v", "inert:/link/below", "-v", `${shared}:/work/self:ro`];
    const table = await host.docker("run", "--rm", ...runtime, ...mounts, "linked", "cat", "/proc/mounts");
    assert.match(table, / \/readable \S+ ro,/);
    assert.match(table, / \/work \S+ ro,/);
    assert.match(table, / \/missing\/target\/below tmpfs rw,nosuid,nodev,noexec/);
  }
  await host.docker("rmi", "-f", "linked");
});

test("a umask applies to the first process, to execs of any user, and to health checks", async () => {
  const Healthcheck = { Test: ["CMD-SHELL", "umask"], Interval: 1e8 };
  const Cmd = ["sh", "-c", "umask; sleep 1000"];
  await post("/containers/create?name=masked", { Image: "alpine", Cmd, Healthcheck, HostConfig: { Umask: 0o077 } });
  await host.docker("start", "masked");
  const probed = () => host.docker("inspect", "-f", "{{range .State.Health.Log}}{{.Output}}{{end}}", "masked");
  assert.match(await eventually("a health check has run", async () => (await probed()) || false), /^0077/);
  assert.equal(await host.docker("logs", "masked"), "0077");
  assert.equal(await host.docker("exec", "-u", "4321", "masked", "sh", "-c", "umask"), "0077");
});

test("top is reported as an event", async () => {
  const id = await start("app");
  await host.docker("top", "app");
  const events = () =>
    host.docker("events", "--since", "1", "--until", "0s", "-f", `container=${id}`, "-f", "event=top");
  await eventually("the event is listed", async () => / container top /.test(await events()));
});

test("a VPN can create its own tun device", { skip: !existsSync("/dev/net/tun") }, async () => {
  await host.docker("run", "--rm", "alpine", "sh", "-c", "mknod /dev/tun c 10 200 && : <> /dev/tun");
});

test("a seccomp profile applies to a privileged container", async () => {
  const profile = join(host.scratch, "no-mkdir.json");
  const syscalls = [{ names: ["mkdir", "mkdirat"], action: "SCMP_ACT_ERRNO" }];
  writeFileSync(profile, JSON.stringify({ defaultAction: "SCMP_ACT_ALLOW", syscalls }));
  const { stderr } = await host.attempt(
    "run",
    "--privileged",
    "--security-opt",
    `seccomp=${profile}`,
    "alpine",
    "mkdir",
    "/x",
  );
  assert.match(stderr, /Operation not permitted/);
});

test("a 32-bit program runs under the default seccomp profile", { skip: process.arch !== "x64" }, async () => {
  const program = join(host.scratch, "tcp-socket");
  writeFileSync(program, socketcall(2, 1), { mode: 0o755 });
  const { code, stderr } = await host.attempt("run", "--volume", `${program}:/program`, "alpine", "/program");
  assert.equal(code, 0, stderr);
});

test("cgroups are writable on request", async () => {
  const mounts = (...flags: string[]) =>
    host.docker("run", "--rm", ...flags, "alpine", "grep", "-E", " cgroup2? ", "/proc/mounts");
  assert.doesNotMatch(await mounts(), / rw,/);
  assert.doesNotMatch(await mounts("--security-opt", "writable-cgroups=true"), / ro,/);
  assert.doesNotMatch(await mounts("--privileged", "--security-opt", "writable-cgroups=false"), / rw,/);
});

test("a CPU quota can be removed", async () => {
  await start("busy", "--cpu-quota", "20000", "--cpu-period", "100000");
  const quota = () =>
    host.docker("exec", "busy", "sh", "-c", "cd /sys/fs/cgroup; cat cpu.max cpu/cpu.cfs_quota_us 2>&-; true");
  assert.match(await quota(), /^20000\b/);
  await host.docker("update", "--cpu-quota", "-1", "busy");
  assert.match(await quota(), /^(-1|max)\b/);
  await host.docker("restart", "-t0", "busy");
  assert.match(await quota(), /^(-1|max)\b/);
});

test("the log has no newline that the process did not write", async () => {
  await host.docker("run", "--name", "brief", "alpine", "printf", "one\\ntwo");
  assert.equal((await host.attempt("logs", "brief")).stdout, "one\ntwo");
  assert.equal((await host.attempt("logs", "--tail", "1", "brief")).stdout, "two");
});

test("a health check that times out is reported with its output", async () => {
  await start(
    "slow",
    "--health-cmd",
    "echo connecting; sleep 100",
    "--health-interval",
    "100ms",
    "--health-timeout",
    "1s",
  );
  await eventually("a probe has timed out", async () =>
    (await host.inspect("slow", "{{json .State.Health.Log}}")).includes("exceeded timeout (1s): connecting"),
  );
});

test("--volumes-from is read-only whatever other modes it names, and rejects an unknown mode", async () => {
  await host.docker("create", "--name", "keeper", "-v", "/data", "alpine", "true");
  const write = (mode: string) => host.attempt("run", "--volumes-from", `keeper:${mode}`, "alpine", "touch", "/data/x");
  assert.match((await write("ro,z")).stderr, /Read-only file system/);
  assert.match((await write("readonly")).stderr, /invalid mode: readonly/);
});
