/**
 * Container operations beyond `run`, and their error cases: listing, sizes, cp, logs, links, volumes backed by mounts,
 * invalid requests and client disconnects. `--docker` runs the tests against Docker Engine.
 */
import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { text } from "node:stream/consumers";
import { after, afterEach, before, test } from "node:test";
import Docker from "dockerode";
import { WebSocket } from "ws";
import { inside } from "../../src/lab/host.ts";
import { runCommand } from "../../src/lab/process.ts";
import { byCli, cliRelease, control, EngineHost, skipControl } from "../support/engine.ts";
import { Session } from "../support/session.ts";
import { Terminal } from "../support/terminal.ts";
import { consistently, eventually, HANG_TIMEOUT_MS, hold } from "../support/wait.ts";

let host: EngineHost;
const lines = (text: string): string[] => text.split("\n").filter(Boolean);
/** Docker lists images of the same age in any order. */
const imageIds = async () => lines(await host.docker("images", "-aq")).sort();

before(async () => {
  host = await EngineHost.make("conts", "10.100.0.0/24");
});
afterEach(() => host.clear());
after(() => host?.[Symbol.asyncDispose]());

/** Sends a request that the CLI would not send. Returns its status and message. */
async function raw(method: string, path: string, body?: string, type = "application/json"): Promise<[number, string]> {
  const { stdout } = await runCommand([
    ...["curl", "-s", "-m", "5", "-X", method, "--unix-socket", host.host("host").socket, "-w", "\n%{http_code}"],
    ...(body === undefined ? [] : ["-H", `Content-Type: ${type}`, "--data-binary", body]),
    `http://d/v1.41${path}`,
  ]);
  const at = stdout.lastIndexOf("\n");
  const reply = stdout.slice(0, at);
  const { message = reply } = reply.startsWith('{"message"') ? (JSON.parse(reply) as { message: string }) : {};
  return [Number(stdout.slice(at + 1)), message.trim()];
}

test("ps: every filter, alone", async () => {
  await host.docker(
    ...["run", "-d", "--name", "a1", "--label", "x=1", "-p", "8123:80", "--expose", "99", "alpine", "sleep", "1000"],
  );
  await host.attempt("run", "--name", "a2", "--label", "x=2", "alpine", "sh", "-c", "exit 3");
  await host.docker("create", "--name", "a3", "-v", "vol1:/data", "alpine", "true");
  const found: Record<string, string> = {
    "name=a": "a1 a2 a3",
    "name=^/a1$": "a1",
    "name=^a1$": "a1",
    "name=.*1": "a1",
    "id=zzz": "",
    "label=x": "a1 a2",
    "label=x=2": "a2",
    "label=y": "",
    "exited=3": "a2",
    "exited=0": "",
    "status=exited": "a2",
    "status=running": "a1",
    "status=created": "a3",
    "health=none": "a1 a2 a3",
    "health=healthy": "",
    "ancestor=alpine": "a1 a2 a3",
    "ancestor=alpine:latest": "a1 a2 a3",
    "ancestor=nosuch": "",
    "before=a2": "a1",
    "since=a2": "a3",
    "volume=vol1": "a3",
    "volume=/data": "a3",
    "volume=nosuch": "",
    "network=bridge": "a1 a2 a3",
    "network=nosuch": "",
    // The host's port, not the container's.
    "publish=8123": "a1",
    "publish=8120-8125/tcp": "a1",
    "publish=80": "",
    "publish=8123/udp": "",
    "expose=99": "a1",
    "expose=80/tcp": "a1",
    "expose=81": "",
    "is-task=true": "",
    "is-task=false": "a1 a2 a3",
  };
  for (const [filter, names] of Object.entries(found)) {
    const got = lines(await host.docker("ps", "-a", "--filter", filter, "--format", "{{.Names}}")).sort();
    assert.equal(got.join(" "), names, filter);
  }
  for (const [filter, words] of [
    ["status=foo", /[Ii]nvalid filter 'status=foo'/],
    ["health=foo", /[Uu]nrecogni[sz]ed filter value for health: foo/],
    ["before=nosuch", /no such container:? nosuch/i],
    ["publish=x", /error while looking up for publish x: strconv\.ParseUint: parsing "x": invalid syntax/],
    ["expose=70000", /error while looking up for expose 70000: .*value out of range/],
    ["is-task=maybe", /[Ii]nvalid filter 'is-task=\[maybe\]'/],
    ["bogus=1", /[Ii]nvalid filter 'bogus'/],
  ] as const) {
    assert.match((await host.attempt("ps", "-a", "--filter", filter)).stderr, words, filter);
  }
  assert.deepEqual(lines(await host.docker("ps", "--last", "2", "--format", "{{.Names}}")), ["a3", "a2"]);
  assert.deepEqual(lines(await host.docker("ps", "-l", "--format", "{{.Names}} {{.State}}")), ["a3 created"]);
  await host.docker("rm", "-f", "a1", "a2", "a3");
  await host.docker("volume", "rm", "vol1");
});

test("sizes are those of the files that were written", async () => {
  await host.docker("run", "-d", "--name", "s1", "alpine", "sleep", "1000");
  assert.equal(await host.docker("inspect", "-s", "-f", "{{.SizeRw}}", "s1"), "0");
  await host.docker("exec", "s1", "sh", "-c", "echo hello > /f; ln /f /g; mkdir /d; head -c 1000 /dev/zero > /d/z");
  assert.equal(await host.docker("inspect", "-s", "-f", "{{.SizeRw}}", "s1"), "1006");
  assert.match(await host.docker("ps", "-s", "--format", "{{.Size}}"), /^1\.01kB \(virtual /);
});

test("cp: owners, directories onto files, archives from stdin, missing paths", async () => {
  const dir = join(host.scratch, "t");
  mkdirSync(join(dir, "sub"), { recursive: true });
  writeFileSync(join(dir, "f"), "one");
  writeFileSync(join(dir, "sub/g"), "two");
  symlinkSync("f", join(dir, "l"));
  execFileSync("chown", ["1234:4321", join(dir, "f")]);
  execFileSync("chmod", ["640", join(dir, "f")]);
  await host.docker("run", "-d", "--name", "c1", "alpine", "sleep", "1000");
  const owners = async (path: string) =>
    lines(await host.docker("exec", "c1", "sh", "-c", `cd ${path}; stat -c '%n %u:%g %a' f sub/g`));
  await host.docker("cp", dir, "c1:/t");
  assert.deepEqual(await owners("/t"), ["f 1234:4321 640", "sub/g 0:0 644"]);
  await host.docker("cp", "-a", dir, "c1:/ta");
  assert.deepEqual(await owners("/ta"), ["f 1234:4321 640", "sub/g 0:0 644"]);
  for (const [from, to, words] of [
    [
      "f",
      "c1:/nodir/x",
      byCli(/Could not find the file \/nodir in container c1/, /No such container:path: c1:\/nodir/),
    ],
    ["f", "c1:/nodir/", /(no such|Could not find the file).*|destination directory/],
    ["nosuch", "c1:/", /no such file or directory/],
    ["sub", "c1:/t/f", /cannot copy directory/],
    ["f", "nosuch:/", /No such container: nosuch|no such directory/],
  ] as const) {
    const { code, stderr } = await host.attempt("cp", join(dir, from), to);
    assert.notEqual(code, 0, `${from} to ${to}`);
    assert.match(stderr, words);
  }
  assert.match(
    (await host.attempt("cp", "c1:/nosuch", dir)).stderr,
    byCli(/Could not find the file \/nosuch in container c1/, /No such container:path: c1:\/nosuch/),
  );
  const pipe = (shell: string) => runCommand(["sh", "-c", shell.replaceAll("docker", host.command([]).join(" "))]);
  await pipe(`tar c -C ${host.scratch} t | docker cp - c1:/tmp`);
  assert.equal(await host.docker("exec", "c1", "cat", "/tmp/t/sub/g"), "two");
  assert.match((await pipe(`docker cp c1:/t - | tar t`)).stdout, /^t\/sub\/g$/m);
  assert.notEqual((await pipe(`tar c -C ${host.scratch} t | docker cp - c1:/nosuch`)).code, 0);
  // File capabilities are preserved.
  const pid = await host.inspect("c1", "{{.State.Pid}}");
  const give = `import os; os.setxattr("/proc/${pid}/root/t/f", "security.capability", bytes([1,0,0,2,0,4]) + bytes(14))`;
  assert.equal((await runCommand(inside(host.state, ["/usr/bin/python3", "-c", give]))).code, 0);
  for (const command of ["docker cp c1:/t/f -", "docker export c1"]) {
    assert.equal((await pipe(`${command} | grep -c SCHILY.xattr.security.capability=`)).stdout, "1\n", command);
  }
  // Symlinks are resolved inside the container: a copied file lands there or the copy fails.
  await host.docker("exec", "c1", "sh", "-c", "ln -s ../../../../../../etc /up; ln -s /nosuch /dangling");
  await host.docker("cp", join(dir, "f"), "c1:/up/planted-by-test");
  assert.equal(existsSync("/etc/planted-by-test"), false);
  assert.equal(await host.docker("exec", "c1", "cat", "/etc/planted-by-test"), "one");
  await host.docker("run", "--name", "c2", "--read-only", "alpine", "true");
  assert.match((await host.attempt("cp", join(dir, "f"), "c2:/x")).stderr, /rootfs is marked read-only/);
  await host.docker("run", "--name", "c3", "-v", `${dir}:/ro:ro`, "alpine", "true");
  assert.match((await host.attempt("cp", join(dir, "f"), "c3:/ro/x")).stderr, /volume is marked read-only/);
});

test("cp: volumes are mounted for a container that is not running", async () => {
  const dir = join(host.scratch, "rest");
  mkdirSync(join(dir, "db"), { recursive: true });
  writeFileSync(join(dir, "db/new"), "new");
  const on = (...command: string[]) => runCommand(inside(host.state, command));
  const options = ["--opt", "type=none", "--opt", "device=/run/far", "--opt", "o=bind"];
  assert.equal((await on("mkdir", "-p", "/run/far")).code, 0);
  await host.docker("volume", "create", ...options, "far");
  const mounts = ["-v", "near:/var/lib/db", "-v", "far:/far", "-v", "near:/ro:ro"];
  const script = "echo old > /var/lib/db/old; ln -s /var/lib/db /link; ln -s /ro /rolink";
  await host.docker("run", "--name", "rest", ...mounts, "alpine", "sh", "-c", script);
  await host.docker("cp", "rest:/var/lib", join(dir, "above"));
  assert.equal(readFileSync(join(dir, "above/db/old"), "utf8"), "old\n");
  await host.docker("cp", "rest:/var/lib/db", join(dir, "itself"));
  assert.equal(readFileSync(join(dir, "itself/old"), "utf8"), "old\n");
  await host.docker("cp", "rest:/link/old", join(dir, "linked"));
  assert.equal(readFileSync(join(dir, "linked"), "utf8"), "old\n");
  await host.docker("cp", join(dir, "db"), "rest:/var/lib/");
  await host.docker("cp", join(dir, "db/new"), "rest:/far/");
  assert.notEqual((await host.attempt("cp", join(dir, "db/new"), "rest:/rolink/other")).code, 0);
  const seen = await host.docker("run", "--rm", "--volumes-from", "rest", "alpine", "ls", "/var/lib/db", "/far");
  assert.deepEqual(lines(seen).filter(Boolean).sort(), ["/far:", "/var/lib/db:", "new", "new", "old"]);
  assert.equal((await on("cat", "/run/far/new")).stdout, "new");
  // A start waits for a copy in progress, because two concurrent writers to one layer would lose changes.
  const command = host.command(["cp", "-", "rest:/var"]).join(" ");
  const copy = runCommand(["sh", "-c", `(sleep 1; tar c -C ${dir} db) | ${command}`]);
  await hold("the start falls into the pause of the copy's input", 500);
  await host.docker("start", "rest");
  assert.equal((await copy).code, 0);
  await host.docker("wait", "rest");
  await host.docker("cp", "rest:/var/db/new", join(dir, "kept"));
  await host.docker("rm", "rest");
  await host.docker("volume", "rm", "near", "far");
  assert.equal((await on("cat", "/run/far/new")).stdout, "new");
  assert.doesNotMatch((await on("cat", "/proc/self/mounts")).stdout, /rootfs\//);
});

// Docker locks the container during a copy, so the second copy and the kill would wait for the first.
test("cp: volumes stay mounted if the container exits during a copy, in both directions", skipControl, async () => {
  const dir = join(host.scratch, "midway");
  mkdirSync(join(dir, "in/db"), { recursive: true });
  writeFileSync(join(dir, "in/db/new"), "new");
  // Each volume holds far more than socket and pipe buffers do, so the copy blocks whichever is read first.
  const volumes = ["db", "other"].flatMap((name) => ["-v", `midway-${name}:/var/lib/${name}`]);
  const script = "for d in db other; do head -c 8000000 /dev/zero > /var/lib/$d/big; done; echo ready; exec sleep 1000";
  await host.docker("run", "-d", "--name", "midway", ...volumes, "alpine", "sh", "-c", script);
  await eventually("its files", async () => (await host.docker("logs", "midway")) === "ready");
  const cp = (...args: string[]) => host.command(["cp", ...args]).join(" ");
  const ended = `until [ -e ${dir}/ended ]; do sleep 0.05; done`;
  const copies = Promise.all([
    runCommand(["sh", "-c", `(${ended}; tar c -C ${dir}/in db) | ${cp("-", "midway:/var/lib")}`]),
    runCommand([
      "sh",
      "-c",
      `${cp("midway:/var/lib", "-")} | (dd bs=512 count=1 2>/dev/null; : > ${dir}/begun; ${ended}; cat) | tar t`,
    ]),
  ]);
  await eventually("the copy out to begin", async () => existsSync(`${dir}/begun`));
  await hold("both copies stall before the exit", 300);
  await host.docker("kill", "midway");
  await hold("both copies stall after the exit", 300);
  writeFileSync(`${dir}/ended`, "");
  const [into, out] = await copies;
  assert.equal(into.code, 0, into.stderr);
  assert.deepEqual(
    lines(out.stdout)
      .filter((name) => name.endsWith("/big"))
      .sort(),
    ["lib/db/big", "lib/other/big"],
  );
  assert.equal(await host.docker("run", "--rm", ...volumes, "alpine", "cat", "/var/lib/db/new"), "new");
  await host.docker("rm", "midway");
  await host.docker("volume", "rm", "midway-db", "midway-other");
});

test("export of a container that is removed meanwhile either fails or is complete", skipControl, async () => {
  const script = "for d in a b; do mkdir /$d; head -c 8000000 /dev/zero > /$d/big; done";
  await host.docker("run", "--name", "going", "alpine", "sh", "-c", script);
  const [program = "", ...args] = host.command(["export", "going"]);
  const exporting = spawn(program, args, { stdio: ["ignore", "pipe", "ignore"] });
  const ended = once(exporting, "close");
  await once(exporting.stdout, "readable");
  const left = async () => (await host.in("host", "find", host.host("host").stateDir, "-path", "*/fs/[ab]/big")).stdout;
  assert.notEqual(await left(), "");
  await host.docker("rm", "going");
  await eventually("its layer to be gone", async () => {
    await host.collect();
    return (await left()) === "";
  });
  const { stdout } = await runCommand(["tar", "t"], { input: exporting.stdout });
  const [code] = await ended;
  assert.ok(code !== 0 || lines(stdout).filter((name) => name.endsWith("/big")).length === 2, stdout);
});

test("pause while execs are starting: the container unpauses and stays healthy", skipControl, async () => {
  const check = ["--health-cmd", "true", "--health-interval", "20ms", "--health-retries", "1"];
  await host.docker("run", "-d", "--name", "frozen", ...check, "alpine", "sleep", "1000");
  const health = () => host.inspect("frozen", "{{.State.Health.Status}}");
  await eventually("healthy", async () => (await health()) === "healthy");
  const container = new Docker({ socketPath: host.host("host").socket, timeout: HANG_TIMEOUT_MS }).getContainer(
    "frozen",
  );
  for (let wait = 0; wait < 24; wait++) {
    const execs = await Promise.all([1, 2, 3].map(() => container.exec({ Cmd: ["true"] })));
    const begun = Promise.allSettled(execs.map((exec) => exec.start({ Detach: true })));
    await hold("the pause meets each stage of an exec", wait);
    await container.pause();
    await container.unpause();
    await begun;
  }
  await container.pause();
  await consistently("it stays healthy", async () => (await health()) === "healthy", 200);
  await container.unpause();
});

test("logs: ranges, details, drivers that store nothing", async () => {
  await host.docker(
    ...["run", "--name", "l1", "--log-opt", "labels=x,y", "--log-opt", "env=E", "--log-opt", "tag={{.Name}}"],
    ...["-l", "x=1", "-e", "E=a b", "alpine", "sh", "-c", "echo one; echo two"],
  );
  assert.equal(await host.docker("logs", "--details", "--tail", "1", "l1"), "E=a+b,tag=l1,x=1 two");
  assert.match(await host.docker("logs", "-t", "--details", "--tail", "1", "l1"), /^\S+Z E=a\+b,tag=l1,x=1 two$/);
  const attributes = '"attrs":{"E":"a b","tag":"l1","x":"1"}';
  assert.ok(readFileSync(await host.inspect("l1", "{{.LogPath}}"), "utf8").includes(attributes));
  for (const [options, text] of [
    [["--tail", "0"], ""],
    [["--tail", "-1"], "one\ntwo"],
    [["--tail", "x"], "one\ntwo"],
    [["--since", "1h"], "one\ntwo"],
    [["--since", "2040-01-01"], ""],
    [["--until", "2040-01-01"], "one\ntwo"],
    [["--until", "1h"], ""],
  ] as const) {
    assert.equal(await host.docker("logs", ...options, "l1"), text, options.join(" "));
  }
  assert.match((await host.attempt("logs", "--since", "bogus", "l1")).stderr, /bogus/);
  await host.docker("run", "--name", "l2", "--log-driver", "none", "alpine", "echo", "x");
  assert.match((await host.attempt("logs", "l2")).stderr, /configured logging driver does not support reading/);
});

test("logs: rotated files are compressed, and are returned in full", async () => {
  const options = ["--log-opt", "max-size=4k", "--log-opt", "max-file=3", "--log-opt", "compress=true"];
  // Write each line separately, because Docker rotates only between writes.
  const say = "i=0; while [ $i -lt 100 ]; do echo line $i; i=$((i+1)); sleep 0.002; done";
  await host.docker("run", "--name", "lc", ...options, "alpine", "sh", "-c", say);
  const path = await host.inspect("lc", "{{.LogPath}}");
  await eventually("compressed", async () => existsSync(`${path}.1.gz`) && !existsSync(`${path}.1`));
  const all = lines(await host.docker("logs", "lc"));
  assert.deepEqual(
    all.slice(-60),
    Array.from({ length: 60 }, (_, n) => `line ${40 + n}`),
  );
  assert.deepEqual(lines(await host.docker("logs", "--tail", "55", "lc")), all.slice(-55));
  for (const [more, words] of [
    [
      ["--log-opt", "compress=true", "--log-opt", "max-file=1"],
      /compress cannot be true when max-file is less than 2 or max-size is not set/,
    ],
    [["--log-opt", "compress=maybe", "--log-opt", "max-file=2"], /strconv.ParseBool: parsing "maybe": invalid syntax/],
    [["--log-driver", "local", "--log-opt", "max-file=1"], /compression cannot be enabled when max file count is 1/],
  ] as const) {
    const { code, stderr } = await host.attempt("run", "--rm", ...more, "alpine", "true");
    assert.notEqual(code, 0, more.join(" "));
    assert.match(stderr, words);
  }
});

test(
  "a volume subpath cannot leave the volume, whatever symlinks it contains",
  cliRelease < 26 ? { skip: "this command line has no `volume-subpath`" } : skipControl,
  async () => {
    const run = (mount: string, ...command: string[]) =>
      host.attempt("run", "--rm", "--mount", `type=volume,src=parts,dst=/p,${mount}`, "alpine", ...command);
    await host.docker("volume", "create", "parts");
    await host.docker(
      ...["run", "--rm", "-v", "parts:/v", "alpine", "sh", "-c"],
      "mkdir -p /v/a/b; echo deep > /v/a/b/f; echo top > /v/top; ln -s /a/b /v/abs; ln -s ../../../../a /v/up; ln -s / /v/a/root; ln -s a/b /v/near; mkfifo /v/fifo",
    );
    for (const [part, command, says] of [
      ["a/b", "cat /p/f; echo more > /p/g", "deep"],
      ["a/b", "cat /p/g; ls /p", "more\nf\ng"],
      ["a/b/f", "cat /p", "deep"],
      ["near", "cat /p/f", "deep"],
    ] as const) {
      const { stdout, stderr } = await run(`volume-subpath=${part}`, "sh", "-c", command);
      assert.equal(stdout.trim(), says, `${part}: ${stderr}`);
    }
    assert.match((await run("volume-subpath=a,readonly", "touch", "/p/x")).stderr, /Read-only file system/);
    for (const [part, words] of [
      ["nosuch", /cannot access path \S+\/nosuch: no such file or directory/],
      ["abs", /escapes the base directory/],
      ["up/b", /escapes the base directory/],
      ["a/root", /escapes the base directory/],
      ["fifo", /neither a directory nor a file/],
      ["../x", /subpath must be a relative path within the volume/],
      ["a/../../x", /subpath must be a relative path within the volume/],
      ["/a", /subpath must be a relative path within the volume/],
    ] as const) {
      assert.match((await run(`volume-subpath=${part}`, "true")).stderr, words, part);
    }
    await run("volume-subpath=a", "mkdir", "/p/etc");
    const empty = ["--mount", "type=volume,src=parts,dst=/etc,volume-subpath=a/etc"];
    assert.equal(await host.docker("run", "--rm", ...empty, "alpine", "whoami"), "root");
    assert.equal(
      (await run("volume-subpath=a", "ls", "/p/etc/passwd")).code,
      0,
      "an empty subpath is populated from the image",
    );
    const anonymous = ["--mount", "type=volume,dst=/p,volume-subpath=a"];
    assert.match(
      (await host.attempt("run", "--rm", ...anonymous, "alpine", "true")).stderr,
      /must not set Subpath when using anonymous volumes/,
    );
    await host.docker("create", "--name", "part", "--mount", "type=volume,src=parts,dst=/p,volume-subpath=a", "alpine");
    assert.equal(await host.inspect("part", "{{(index .HostConfig.Mounts 0).VolumeOptions.Subpath}}"), "a");
    await host.docker("cp", "part:/p/b/f", join(host.scratch, "part"));
    assert.equal(readFileSync(join(host.scratch, "part"), "utf8"), "deep\n");
    await host.docker("rm", "part");
    await host.docker("volume", "rm", "parts");
  },
);

test("networks can have any name, the host network resolves the host's names, and a link's name resolves to its container", async () => {
  for (const name of ["my net", "n".repeat(100)]) {
    await host.docker("network", "create", name);
    assert.equal(await host.docker("run", "--rm", "--network", name, "alpine", "echo", "works"), "works");
    await host.docker("network", "rm", name);
  }
  const known = join(host.scratch, "hosts");
  writeFileSync(known, `${readFileSync("/etc/hosts", "utf8")}\n192.0.2.7 known.example\n`);
  await host.in("host", "mount", "--bind", known, "/etc/hosts");
  const seen = await host.docker("run", "--rm", "--network", "host", "alpine", "cat", "/etc/hosts");
  await host.in("host", "umount", "/etc/hosts");
  assert.match(seen, /^192\.0\.2\.7 known\.example$/m);
  await host.docker("run", "-d", "--name", "database", "alpine", "sleep", "1000");
  await host.docker("run", "-d", "--name", "app", "--link", "database:store", "alpine", "sleep", "1000");
  assert.equal(await host.inspect("app/store", "{{.Name}}"), "/database");
});

test("a link follows its target to a new address, appears in ps and is removed by rm --link", async () => {
  await host.docker("run", "-d", "--name", "target", "alpine", "sleep", "1000");
  await host.docker("run", "-d", "--name", "linker", "--link", "target:pal", "alpine", "sleep", "1000");
  assert.equal(await host.inspect("linker", "{{json .HostConfig.Links}}"), '["/target:/linker/pal"]');
  assert.deepEqual((await host.docker("ps", "--format", "{{.Names}}", "--no-trunc")).split(/[,\n]/).sort(), [
    "linker",
    "linker/pal",
    "target",
  ]);
  const address = () => host.inspect("target", "{{.NetworkSettings.IPAddress}}");
  const first = await address();
  await host.docker("stop", "-t", "0", "target");
  await host.docker("run", "-d", "--name", "thief", "--restart", "no", "alpine", "sleep", "1000");
  await host.docker("start", "target");
  const hosts = await host.docker("exec", "linker", "cat", "/etc/hosts");
  assert.match(hosts, new RegExp(`^${(await address()).replaceAll(".", "\\.")}\\s+pal `, "m"), `first ${first}`);
  await host.docker("rm", "--link", "linker/pal");
  assert.doesNotMatch(await host.docker("exec", "linker", "cat", "/etc/hosts"), /\bpal\b/);
  assert.equal(await host.inspect("linker", "{{json .HostConfig.Links}}"), "null");
  assert.match((await host.attempt("rm", "--link", "linker/pal")).stderr, /linker\/pal/);
});

test("volumes backed by mounts are shared while in use and unmounted afterwards, and their contents are never deleted", async () => {
  const dir = join(host.scratch, "shown");
  mkdirSync(dir, { recursive: true });
  writeFileSync(join(dir, "precious"), "kept");
  await host.docker("volume", "create", "--opt", "type=tmpfs", "--opt", "device=tmpfs", "--opt", "o=size=1m", "ram");
  await host.docker("volume", "create", "--opt", "type=none", "--opt", `device=${dir}`, "--opt", "o=bind", "shown");
  await host.docker(
    "run",
    "-d",
    "--name",
    "v1",
    "-v",
    "ram:/ram",
    "alpine",
    "sh",
    "-c",
    "echo x > /ram/x; exec sleep 1000",
  );
  await eventually("written", async () => (await host.attempt("exec", "v1", "cat", "/ram/x")).stdout === "x\n");
  assert.equal(await host.docker("run", "--rm", "-v", "ram:/ram", "alpine", "cat", "/ram/x"), "x");
  assert.match(await host.docker("exec", "v1", "df", "-k", "/ram"), /\b1024\b/);
  await host.docker("rm", "-f", "v1");
  assert.equal(await host.docker("run", "--rm", "-v", "ram:/ram", "alpine", "ls", "/ram"), "", "a new file system");
  assert.equal(await host.docker("run", "--rm", "-v", "shown:/m", "alpine", "cat", "/m/precious"), "kept");
  await host.docker("volume", "rm", "ram", "shown");
  assert.equal(readFileSync(join(dir, "precious"), "utf8"), "kept");
  await host.docker("volume", "create", "--opt", "type=none", "--opt", "device=/nonexistent", "--opt", "o=bind", "bad");
  const { code, stderr } = await host.attempt("run", "--rm", "-v", "bad:/m", "alpine", "true");
  assert.notEqual(code, 0);
  assert.match(stderr, /failed to mount local volume: mount \/nonexistent:.*no such file|ENOENT/s);
  await host.docker("volume", "rm", "bad");
  for (const [options, words] of [
    [["--opt", "foo=bar"], /invalid option: "foo"/],
    [["--opt", "type=tmpfs"], /missing required option: "device"/],
    [["--opt", "device=x"], /missing required option: "type"/],
  ] as const) {
    assert.match((await host.attempt("volume", "create", ...options)).stderr, words);
  }
  assert.equal(await host.docker("volume", "ls", "-q"), "");
});

test("invalid requests get a client error with a message, and create nothing", async () => {
  await host.docker("run", "-d", "--name", "b1", "alpine", "sleep", "1000");
  await host.docker("run", "--name", "b2", "alpine", "true");
  const create = "/containers/create";
  // 20.10 returns 500 for some client errors.
  const faults = control ? [400, 500] : [400];
  for (const [method, path, body, statuses, words] of [
    ["POST", create, "{bad", faults, /invalid/],
    ["POST", create, '{"Image":5}', faults, /cannot unmarshal number into Go struct field .*Image of type string/],
    ["POST", create, "{}", [400], /./],
    ["POST", create, '{"Image":"nosuch"}', [404], /No such image: nosuch:latest/],
    ["POST", create, `{"Image":"alpine:sha256:${"a".repeat(64)}"}`, [400], /invalid reference format/],
    ["POST", create, `{"Image":"${"a".repeat(64)}"}`, [404], /No such image/],
    [
      "POST",
      `${create}?name=b1`,
      '{"Image":"alpine"}',
      [409],
      /Conflict\. The container name .*\/b1.* is already in use/,
    ],
    ["POST", `${create}?name=a%20b`, '{"Image":"alpine"}', [400], /Invalid container name/],
    ["POST", create, '{"Image":"alpine","HostConfig":{"Memory":1.5}}', faults, /cannot unmarshal number/],
    ["POST", create, '{"Image":"alpine","HostConfig":{"Memory":-5}}', [400], /Minimum memory limit allowed is 6MB/],
    ["POST", "/containers/nosuch/start", undefined, [404], /No such container: nosuch/],
    ["POST", "/containers/b1/start", undefined, [304], /^$/],
    ["POST", "/containers/b2/stop", undefined, [304], /^$/],
    ["POST", "/containers/b2/kill", undefined, [409], /is not running/],
    ["POST", "/containers/b1/kill?signal=FOO", undefined, [400], /[Ii]nvalid signal: FOO/],
    ["POST", "/containers/b1/stop?t=abc", undefined, faults, /strconv\.Atoi: parsing "abc": invalid syntax/],
    ["POST", "/containers/b2/pause", undefined, [409], /is not running/],
    ["POST", "/containers/b1/unpause", undefined, control ? [500] : [409], /is not paused/],
    ["POST", "/containers/b1/rename?name=b2", undefined, [409], /Error when allocating new name: Conflict/],
    ["POST", "/containers/b1/rename?name=", undefined, [400], /may be empty/],
    ["POST", "/containers/b1/exec", '{"Cmd":[]}', [400], /No exec command specified/],
    ["POST", "/containers/b2/exec", '{"Cmd":["x"]}', [409], /is not running/],
    ["POST", "/exec/nosuch/start", "{}", [404], /[Nn]o such exec instance/],
    ["GET", "/containers/b1/logs", undefined, [400], /you must choose at least one stream/],
    ["GET", "/containers/json?filters=bad", undefined, faults, /invalid/],
    ["GET", "/containers/json?limit=abc", undefined, faults, /strconv\.Atoi/],
    ["GET", "/events?since=abc", undefined, faults, /abc/],
    ["GET", "/events?since=5&until=3", undefined, [400], /`since` time \(5\) cannot be after `until` time \(3\)/],
    ["GET", "/containers/b1/top?ps_args=--bogus", undefined, faults, /^ps: error: unknown gnu long option$/],
    ["POST", "/containers/b1/update", '{"Memory":5}', [400], /Minimum memory limit allowed is 6MB/],
    ["POST", "/volumes/create", '{"Name":"a/b"}', [400], /includes invalid characters for a local volume name/],
    ["GET", "/volumes/nosuch", undefined, [404], /no such volume/],
    [
      "POST",
      "/images/alpine/tag?repo=UPPER&tag=x",
      undefined,
      faults,
      /invalid reference format: repository name .*must be lowercase/,
    ],
    ["POST", "/networks/bridge/connect", '{"Container":"nosuch"}', [404], /No such container: nosuch/],
    ["POST", "/networks/nosuch/connect", '{"Container":"b1"}', [404], /network nosuch not found/],
    ["POST", "/commit?container=nosuch", undefined, [404], /No such container: nosuch/],
    ["DELETE", "/containers/nosuch?force=1", undefined, [404], /No such container: nosuch/],
    ["GET", "/nosuch", undefined, [404], /page not found/],
  ] as const) {
    const [status, reply] = await raw(method, path, body);
    assert.ok((statuses as readonly number[]).includes(status), `${method} ${path} ${body ?? ""}: ${status} ${reply}`);
    assert.match(reply, words, `${method} ${path}`);
  }
  assert.deepEqual(lines(await host.docker("ps", "-a", "--format", "{{.Names}}")).sort(), ["b1", "b2"]);
  assert.equal(await host.docker("volume", "ls", "-q"), "");
});

test("invalid archives create no image", { skip: control ? "Docker makes one" : false }, async () => {
  const before = await imageIds();
  for (const path of ["/images/load", "/images/create?fromSrc=-"]) {
    const [status, reply] = await raw("POST", path, "garbage", "application/x-tar");
    assert.equal(status, 400, reply);
    assert.doesNotMatch(reply, /\/containerd\/|UNKNOWN/, "the error reveals none of the engine's paths");
  }
  assert.deepEqual(await imageIds(), before);
});

test("clients that disconnect mid-request leave nothing behind", async () => {
  await host.docker("run", "-d", "--name", "g1", "-i", "alpine", "sh", "-c", "while :; do echo x; sleep 0.01; done");
  for (const args of [
    ["logs", "-f", "g1"],
    ["attach", "g1"],
    ["stats", "g1"],
    ["events"],
    ["exec", "-i", "g1", "cat"],
    ["wait", "g1"],
  ]) {
    const [program = "", ...rest] = host.command(args);
    const client = spawn(program, rest, { stdio: ["pipe", "pipe", "ignore"] });
    const gone = new Promise((resolve) => client.once("close", resolve));
    if (["logs", "attach", "stats"].includes(args[0] ?? ""))
      await new Promise((resolve) => client.stdout.once("data", resolve));
    else await hold("the client stays connected", 150);
    client.kill("SIGKILL");
    await gone;
  }
  assert.equal(await host.inspect("g1", "{{.State.Running}}"), "true");
  await host.docker("rm", "-f", "g1");
});

test("the connection to a hanging registry is closed when the client disconnects, and no partial image remains", async () => {
  const script = `let open = 0;
    const server = require("node:net").createServer((socket) => {
      console.log(++open);
      socket.resume();
      socket.on("error", () => {});
      socket.on("close", () => console.log(--open));
    });
    server.listen(5998, "127.0.0.1", () => console.log(open));`;
  const [program = "", ...rest] = inside(host.state, [process.execPath, "-e", script]);
  const registry = spawn(program, rest, { stdio: ["ignore", "pipe", "inherit"] });
  let printed = "";
  registry.stdout.on("data", (chunk: Buffer) => {
    printed += chunk.toString();
  });
  try {
    await eventually("the registry listens", async () => printed.startsWith("0"));
    const before = await imageIds();
    const [docker = "", ...args] = host.command(["pull", "localhost:5998/x"]);
    const client = spawn(docker, args, { stdio: "ignore" });
    await eventually("the registry has a connection", async () => /[1-9]/.test(printed));
    client.kill("SIGKILL");
    await eventually("the registry's connections are closed", async () => lines(printed).at(-1) === "0");
    assert.deepEqual(await imageIds(), before);
  } finally {
    registry.kill("SIGKILL");
  }
});

test("exec with a TTY: custom detach keys, and the process keeps running", async () => {
  await host.docker("run", "-d", "--name", "x1", "alpine", "sleep", "1000");
  await using terminal = new Terminal(
    host.command([
      "exec",
      "-it",
      "--detach-keys",
      "ctrl-x,q",
      "x1",
      "sh",
      "-c",
      "echo ready; touch /going; exec sleep 1000",
    ]),
  );
  await terminal.see(/ready/);
  terminal.type("\x18q");
  await terminal.ended();
  assert.match(await host.docker("top", "x1"), /sleep 1000[\s\S]*sleep 1000/, "the exec keeps running");
  assert.match((await host.attempt("exec", "--detach-keys", "bogus", "-it", "x1", "true")).stderr, /./);
});

const attachTo = (name: string, query = "", options: { upgrade?: boolean } = {}) =>
  Session.open(
    host.host("host").socket,
    `/v1.41/containers/${name}/attach?stream=1&stdin=1&stdout=1&stderr=1${query}`,
    options,
  );

test("a TTY can be resized before and after its process starts", async () => {
  const { socket } = host.host("host");
  await host.docker("run", "-dit", "--name", "tty", "alpine", "sh");
  using attached = await attachTo("tty");
  assert.match(attached.head, /^HTTP\/1\.1 101 .*\r\nContent-Type: application\/vnd\.docker\.raw-stream\r\n/i);
  for (const [height, width] of [
    [40, 123],
    [17, 211],
  ]) {
    assert.equal((await raw("POST", `/containers/tty/resize?h=${height}&w=${width}`))[0], 200);
    attached.type("stty size\n");
    await attached.see(new RegExp(`^${height} ${width}\r$`, "m"));
  }
  const made = await raw(
    "POST",
    "/containers/tty/exec",
    '{"AttachStdin":true,"AttachStdout":true,"Tty":true,"Cmd":["sh"]}',
  );
  const { Id: id } = JSON.parse(made[1]) as { Id: string };
  // The CLI sends the resize request just before its exec starts.
  const early = raw("POST", `/exec/${id}/resize?h=33&w=77`);
  using exec = await Session.open(socket, `/v1.41/exec/${id}/start`, { body: { Tty: true } });
  await early;
  if (!control) {
    exec.type("stty size\n");
    await exec.see(/^33 77\r$/m);
  }
  assert.equal((await raw("POST", `/exec/${id}/resize?h=44&w=88`))[0], 200);
  exec.type("stty size\n");
  await exec.see(/^44 88\r$/m);
  for (const [path, statuses, words] of [
    ["/containers/tty/resize?h=x&w=1", [400, 500], /strconv/],
    ["/containers/nosuch/resize?h=1&w=1", [404], /No such container/],
    ["/exec/nosuch/resize?h=1&w=1", [404], /No such exec instance/],
  ] as const) {
    const [status, text] = await raw("POST", path);
    assert.ok((statuses as readonly number[]).includes(status), `${path}: ${status}`);
    assert.match(text, words);
  }
  exec.type("exit 3\n");
  await exec.over();
  attached.type("exit\n");
  await attached.over();
  assert.equal((await raw("POST", "/containers/tty/resize?h=1&w=1"))[0], 409);
});

test("several clients on one TTY: all receive output, all send input, and one detaches with its own keys", async () => {
  await host.docker("run", "-dit", "--name", "many", "alpine", "sh");
  using first = await attachTo("many");
  using second = await attachTo("many", "&detachKeys=ctrl-a,d");
  using third = await attachTo("many", "&stdin=0");
  first.type("echo from-$((1+0))\n");
  second.type("echo from-$((1+1))\n");
  for (const each of [first, second, third]) await each.see(/from-1\r\n[\s\S]*from-2\r\n|from-2\r\n[\s\S]*from-1\r\n/);
  // An incomplete detach sequence is passed on as input, and so are the default keys of a client with custom keys.
  second.type("\x01");
  second.type("x\x15echo still-$((2+1))\n");
  await second.see(/still-3/);
  second.type("\x01d");
  await second.over();
  first.type("\x10\x11");
  await first.over();
  assert.equal(await host.inspect("many", "{{.State.Status}}"), "running");
  using again = await attachTo("many");
  again.type("echo back-$((4+4)); exit 5\n");
  await again.see(/back-8/);
  await again.over();
  await third.over();
  assert.equal(await host.docker("wait", "many"), "5");
  assert.equal((await raw("POST", "/containers/many/attach?stream=1&detachKeys=bogus"))[0], 400);
});

test("stdin: EOF by half-close, kept open for the next client, and over a connection without an upgrade", async () => {
  const make = async (name: string, once: boolean) => {
    const body = { Image: "alpine", OpenStdin: true, StdinOnce: once, Cmd: ["sh", "-c", "cat; echo over >&2"] };
    const [status, text] = await raw("POST", `/containers/create?name=${name}`, JSON.stringify(body));
    assert.equal(status, 201, text);
  };
  await make("once", true);
  using one = await attachTo("once");
  await host.docker("start", "once");
  one.type("typed\n");
  await one.see(/typed/);
  one.halfClose();
  await one.over();
  assert.equal(one.unframed, "typed\nover\n", "output after the half-close is still delivered");

  await make("kept", false);
  using a = await attachTo("kept");
  await host.docker("start", "kept");
  a.type("from a\n");
  await a.see(/from a/);
  a.halfClose();
  using b = await attachTo("kept");
  b.type("from b\n");
  await b.see(/from b/);
  assert.equal(await host.inspect("kept", "{{.State.Running}}"), "true");
  using old = await attachTo("kept", "&stdin=0", { upgrade: false });
  assert.match(old.head, /^HTTP\/1\.1 200 OK\r\n/);
  b.type("to all\n");
  await old.see(/to all/);
  await host.docker("kill", "kept");
  for (const each of [b, old]) await each.over();

  // Bytes that immediately follow the request body are the exec's input.
  await host.docker("run", "-d", "--name", "host", "alpine", "sleep", "1000");
  const [, text] = await raw(
    "POST",
    "/containers/host/exec",
    '{"AttachStdin":true,"AttachStdout":true,"Cmd":["wc","-c"]}',
  );
  const { Id: id } = JSON.parse(text) as { Id: string };
  using exec = await Session.open(host.host("host").socket, `/v1.41/exec/${id}/start`, { body: {} });
  exec.type("x".repeat(100_000));
  exec.halfClose();
  await exec.over();
  assert.equal(exec.unframed.trim(), "100000");
});

test("attach over WebSocket: input, output, and closing by either side", async () => {
  await host.docker("run", "-dit", "--name", "ws", "alpine", "sh");
  const address = (name: string) =>
    `ws+unix://${host.host("host").socket}:/v1.41/containers/${name}/attach/ws?stream=1&stdin=1&stdout=1&stderr=1`;
  const open = async (name: string) => {
    const client = new WebSocket(address(name), { origin: "http://d" });
    let heard = "";
    client.on("message", (data: Buffer, binary) => {
      assert.equal(binary, true);
      heard += data.toString();
    });
    const closed = once(client, "close");
    await once(client, "open");
    return { client, closed, see: (pattern: RegExp) => eventually(String(pattern), async () => pattern.test(heard)) };
  };
  const one = await open("ws");
  one.client.send("echo it-$((1+1))\n");
  await one.see(/it-2\r\n/);
  one.client.close();
  await one.closed;
  const two = await open("ws");
  two.client.send("echo again-$((2+2)); exit\n");
  await two.see(/again-4\r\n/);
  await two.closed;
  const missing = new WebSocket(address("nosuch"), { origin: "http://d" });
  const [error] = (await once(missing, "error")) as [Error];
  assert.match(error.message, control ? /./ : /Unexpected server response: 404/);
});

test("dockerode: attach, wait, logs, exec, errors", async () => {
  const docker = new Docker({ socketPath: host.host("host").socket });
  const container = await docker.createContainer({
    Image: "alpine",
    name: "dk",
    OpenStdin: true,
    StdinOnce: true,
    Cmd: ["sh", "-c", "read line; echo got $line; echo bad >&2; exit 4"],
  });
  const stream = await container.attach({ stream: true, stdin: true, stdout: true, stderr: true, hijack: true });
  const [out, err] = [new PassThrough(), new PassThrough()];
  const [outText, errText] = [text(out), text(err)];
  docker.modem.demuxStream(stream, out, err);
  stream.once("end", () => {
    out.end();
    err.end();
  });
  const waiting = container.wait({ condition: "next-exit" });
  await container.start();
  stream.write("this\n");
  assert.equal((await waiting).StatusCode, 4);
  assert.deepEqual([await outText, await errText], ["got this\n", "bad\n"]);
  assert.match((await container.logs({ stdout: true, stderr: true })).toString(), /got this/);
  await container.remove();
  await assert.rejects(container.inspect(), { statusCode: 404 });
  const running = await docker.createContainer({ Image: "alpine", name: "dx", Cmd: ["sleep", "1000"] });
  await running.start();
  const exec = await running.exec({ Cmd: ["sh", "-c", "echo inside; exit 3"], AttachStdout: true, AttachStderr: true });
  const execOut = new PassThrough();
  const execText = text(execOut);
  const execStream = await exec.start({ hijack: true, stdin: false });
  docker.modem.demuxStream(execStream, execOut, execOut);
  execStream.once("end", () => execOut.end());
  assert.equal(await execText, "inside\n");
  await eventually("its exit code", async () => (await exec.inspect()).ExitCode === 3);
  const asking = await running.exec({ Cmd: ["head", "-n1"], AttachStdin: true, AttachStdout: true });
  const unhijacked = await asking.start({ stdin: true });
  unhijacked.write("plain\n");
  const [printed] = await once(unhijacked, "data", { signal: AbortSignal.timeout(HANG_TIMEOUT_MS) });
  assert.equal(String(printed).slice(8), "plain\n");
  assert.equal((await docker.listContainers()).length, 1);
});

test("stats: a stream of samples, each with the previous one; a single sample; a stopped container", async () => {
  interface Moment {
    readonly name: string;
    readonly read: string;
    readonly preread: string;
    readonly cpu_stats: {
      cpu_usage: { total_usage: number };
      system_cpu_usage: number;
      online_cpus: number;
      throttling_data: { periods: number; throttled_periods: number; throttled_time: number };
    };
    readonly precpu_stats: Moment["cpu_stats"];
    readonly memory_stats: { usage: number; limit: number };
    readonly pids_stats: { current: number };
    readonly networks: { eth0: { rx_bytes: number } };
  }
  const moments = async (query: string, count: number): Promise<Moment[]> => {
    const { socket } = host.host("host");
    const { stdout } = await runCommand([
      ...["sh", "-c", `curl -sN -m 9 --unix-socket ${socket} 'http://d/v1.41/containers/${query}' | head -n ${count}`],
    ]);
    return lines(stdout).map((line) => JSON.parse(line) as Moment);
  };
  const limits = ["-m", "64m", "--cpus", "0.1"];
  await host.docker("run", "-d", "--name", "busy", ...limits, "alpine", "sh", "-c", "while :; do :; done");
  const [, second, third] = await moments("busy/stats", 3);
  assert.ok(second && third, "the stream continues");
  assert.deepEqual([third.preread, third.precpu_stats], [second.read, second.cpu_stats]);
  const used = third.cpu_stats.cpu_usage.total_usage - second.cpu_stats.cpu_usage.total_usage;
  const all = third.cpu_stats.system_cpu_usage - second.cpu_stats.system_cpu_usage;
  assert.ok(used > 0 && used < all * 1.5, `${used} ns of ${all}`);
  const { periods, throttled_periods, throttled_time } = third.cpu_stats.throttling_data;
  assert.ok(periods >= throttled_periods && throttled_periods > 0 && throttled_time > 0, "throttled by --cpus");
  assert.equal(third.memory_stats.limit, 64 * 2 ** 20);
  assert.ok(third.memory_stats.usage > 0 && third.pids_stats.current === 1 && third.networks.eth0.rx_bytes >= 0);
  const [once] = await moments("busy/stats?stream=0&one-shot=1", 2);
  assert.equal(once?.precpu_stats.cpu_usage.total_usage, 0);
  const format = "{{.Name}} {{.CPUPerc}} {{.MemUsage}} {{.PIDs}}";
  const shown = await host.docker("stats", "--no-stream", "--format", format, "busy");
  assert.match(shown, /^busy \d+\.\d+% [\d.]+[KM]iB \/ 64MiB 1$/);
  await host.docker("kill", "busy");
  const [still] = await moments("busy/stats?stream=0", 1);
  assert.deepEqual([still?.name, still?.read], ["/busy", "0001-01-01T00:00:00Z"]);
  assert.deepEqual(still?.memory_stats, {});
  assert.equal((await raw("GET", "/containers/nosuch/stats"))[0], 404);
});

test("events: filters select the matching events", async () => {
  const since = String(Math.floor(Date.now() / 1000) - 1);
  await host.docker("run", "--name", "watched", "-l", "k=v", "-v", "evol:/v", "alpine", "true");
  await host.docker("rm", "watched");
  await host.docker("volume", "rm", "evol");
  const until = String(Math.floor(Date.now() / 1000) + 1);
  const eventsFor = async (...filters: string[]) => {
    const words = filters.flatMap((filter) => ["--filter", filter]);
    const format = "{{.Type}} {{.Action}}";
    return lines(await host.docker("events", "--since", since, "--until", until, ...words, "--format", format));
  };
  assert.deepEqual(await eventsFor("container=watched", "event=die"), ["container die"]);
  assert.deepEqual(await eventsFor("type=volume", "volume=evol"), [
    "volume create",
    "volume mount",
    "volume unmount",
    "volume destroy",
  ]);
  assert.deepEqual(await eventsFor("label=k=v", "event=create", "event=destroy"), [
    "container create",
    "container destroy",
  ]);
  assert.deepEqual(await eventsFor("container=watched", "event=start"), ["container start"]);
  assert.deepEqual(await eventsFor("image=alpine", "container=watched", "event=die"), ["container die"]);
  assert.deepEqual(await eventsFor("type=network", "event=connect").then((all) => all.slice(-1)), ["network connect"]);
  assert.deepEqual(await eventsFor("container=nosuch"), []);
  assert.deepEqual(await eventsFor("scope=swarm"), []);
  assert.deepEqual((await eventsFor("network=bridge")).slice(-2), ["network connect", "network disconnect"]);
  assert.deepEqual(await eventsFor("volume=evol", "event=mount"), ["volume mount"]);
  for (const filter of ["daemon=x", "node=x", "service=x", "secret=x", "config=x", "type=plugin", "label=nosuch"]) {
    assert.deepEqual(await eventsFor(filter), [], filter);
  }
});

test("prune: containers, images, volumes and networks, by label and age, with reclaimed space and events", async () => {
  const since = String(Math.floor(Date.now() / 1000) - 1);
  await host.docker("run", "--name", "p1", "-l", "keep=yes", "alpine", "true");
  await host.docker("run", "--name", "p2", "alpine", "sh", "-c", "head -c 100000 /dev/zero > /x");
  await host.docker("network", "create", "--label", "keep=yes", "pn1");
  await host.docker("network", "create", "pn2");
  // A config-only network is a template for other networks, even if none uses it now.
  await host.docker("network", "create", "--config-only", "--subnet", "10.201.0.0/24", "pn3");
  await host.docker("volume", "create", "--label", "keep=yes", "pv1");
  await host.docker("volume", "create", "pv2");
  const prune = async (kind: string, ...more: string[]) => host.docker(kind, "prune", "-f", ...more);
  assert.match(await prune("container", "--filter", "until=1h"), /^Total reclaimed space: 0B$/);
  assert.match(await prune("container", "--filter", "label!=keep"), /Total reclaimed space: 100kB$/);
  assert.deepEqual(lines(await host.docker("ps", "-aq", "--filter", "name=p1")).length, 1);
  assert.equal(await prune("network", "--filter", "label!=keep=yes"), "Deleted Networks:\npn2");
  assert.match(await prune("volume", "--filter", "label=nosuch"), /reclaimed space: 0B/);
  // Older API versions also prune named volumes; newer ones do so only with `all`.
  const [status, text] = await raw("POST", `/volumes/prune?filters=${encodeURIComponent('{"label!":["keep"]}')}`);
  assert.equal(status, 200, text);
  assert.deepEqual(JSON.parse(text), { VolumesDeleted: ["pv2"], SpaceReclaimed: 0 });
  await host.docker("commit", "p1", "pi:1");
  await host.docker("tag", "alpine", "pi:1");
  assert.match(await prune("image", "--filter", "until=1h"), /^Total reclaimed space: 0B$/);
  assert.match(await prune("image"), /deleted: sha256:/);
  const system = await prune("system", "--volumes", "--filter", "label!=keep");
  assert.match(system, /Total reclaimed space: \d/);
  assert.deepEqual(lines(await host.docker("ps", "-a", "--format", "{{.Names}}")), ["p1"]);
  await host.docker("rmi", "pi:1");
  const until = String(Math.ceil(Date.now() / 1000));
  const eventsArgs = ["events", "--since", since, "--until", until, "--filter", "event=prune", "--format", "{{.Type}}"];
  const types = new Set(lines(await host.docker(...eventsArgs)));
  assert.deepEqual(
    [...types].sort(),
    ["container", "image", "network", "volume", ...(types.has("builder") ? ["builder"] : [])].sort(),
  );
  await host.docker("rm", "p1");
  await host.docker("network", "rm", "pn1", "pn3");
  await host.docker("volume", "rm", "pv1");
});

test("a container has /.dockerenv and /etc/mtab, which are not among its changes", async () => {
  await host.docker("run", "--name", "marked", "alpine", "sh", "-ec", "test -f /.dockerenv; grep -q proc /etc/mtab");
  assert.equal(await host.docker("diff", "marked"), "");
  assert.equal(await host.docker("inspect", "--size", "--format", "{{.SizeRw}}", "marked"), "0");
  await host.docker("commit", "marked", "marked");
  await host.docker("create", "--name", "heir", "marked", "true");
  if (!control) assert.notEqual((await host.attempt("cp", "heir:/.dockerenv", "-")).code, 0, "the image lacks it");
  await host.docker("rm", "heir");
  await host.docker("rmi", "marked");
});

test("requests that cannot work are refused with Docker's status", skipControl, async () => {
  await host.docker("run", "-d", "-t", "--rm", "--name", "strict", "-w", "/tmp/", "alpine", "sleep", "600");
  const status = async (path: string, body: object) =>
    (await raw("POST", `/containers/${path}`, JSON.stringify(body)))[0];
  assert.deepEqual(
    [
      await status("strict/exec", { User: "unknown", Cmd: ["id"] }),
      await status("strict/resize", {}),
      await status("strict/update", { RestartPolicy: { Name: "always" } }),
      await status("create", { Image: "alpine", HostConfig: { PidMode: "container:unknown" } }),
      await status("create", { Image: "alpine", HostConfig: { Annotations: { "": "a" } } }),
      await host.docker("inspect", "--format", "{{.Config.WorkingDir}}", "strict"),
    ],
    [400, 400, 409, 400, 400, "/tmp"],
  );
});

test("an internal bridge without a host address reserves no gateway", skipControl, async () => {
  for (const option of ["inhibit_ipv4=true", "gateway_mode_ipv4=isolated"]) {
    const options = ["--internal", "--subnet", "10.100.9.0/31", "-o", `com.docker.network.bridge.${option}`];
    await host.docker("network", "create", ...options, "pair");
    for (const name of ["one", "two"])
      await host.docker("run", "-d", "--name", name, "--network", "pair", "alpine", "sleep", "600");
    await host.docker("exec", "one", "ping", "-c", "1", "two");
    await host.docker("rm", "-f", "one", "two");
    await host.docker("network", "rm", "pair");
  }
});

test("containers and execs do not inherit containerd's OOM score", skipControl, async () => {
  const scoreOfContainerd = (score: number) =>
    runCommand(inside(host.state, ["sh", "-ec", `echo ${score} >/proc/$(pgrep -xo containerd)/oom_score_adj`]));
  assert.equal((await scoreOfContainerd(300)).code, 0);
  await host.docker("run", "-d", "--name", "scored", "alpine", "sleep", "600");
  await scoreOfContainerd(0);
  assert.equal(await host.docker("exec", "scored", "cat", "/proc/self/oom_score_adj", "/proc/1/oom_score_adj"), "0\n0");
});
