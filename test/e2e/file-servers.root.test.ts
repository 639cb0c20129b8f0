/**
 * Volumes and directories that lie on a disk of their own or on a file server, and a server that says nothing: who needs it waits,
 * and nobody else. With `SKEIN_CONTROL=1` the real Docker Engine answers.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { after, afterEach, before, test } from "node:test";
import { inside } from "../../src/lab/host.ts";
import { EngineHost, skipControl } from "../support/engine.ts";
import { eventually } from "../support/lab.ts";

let host: EngineHost;
before(async () => {
  host = await EngineHost.make("served", "10.145.0.0/24");
});
afterEach(() => host.clear());
after(() => host?.[Symbol.asyncDispose]());

const volume = (name: string, options: Record<string, string>) =>
  host.docker("volume", "create", ...Object.entries(options).flatMap((one) => ["--opt", one.join("=")]), name);

async function sh(script: string): Promise<string> {
  const { code, stdout, stderr } = await host.in("host", "sh", "-ec", script);
  assert.equal(code, 0, stderr);
  return stdout.trim();
}

/** Mounts a file system whose server never reads a request. Who waits for it gets an error when this is disposed of. */
async function silentServer(path: string): Promise<AsyncDisposable> {
  const mount = `mount -n -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0 silent ${path}`;
  const [program = "", ...args] = inside(host.state, ["sh", "-ec", `exec 3<>/dev/fuse; ${mount}; echo; cat`]);
  const server = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"] });
  const ended = once(server, "exit");
  await Promise.race([once(server.stdout, "data"), ended.then(() => assert.fail("it is not mounted"))]);
  return {
    async [Symbol.asyncDispose]() {
      server.stdin.end();
      await ended;
    },
  };
}

test("a disk as a volume: mounted once for all who start together, and unmounted behind the last", async (t) => {
  const image = join(host.scratch, "disk");
  const device = await sh(`truncate -s 16M ${image}; mkfs.ext4 -q ${image}; losetup --find --show ${image}`);
  t.after(() => sh(`losetup --detach ${device}`));
  await volume("disk", { type: "ext4", device, o: "noatime" });
  const mounts = async () => Number(await sh(`grep -c "/volumes/disk/_data .*noatime" /proc/self/mounts || :`));
  const names = ["one", "two", "three"];
  await Promise.all(
    names.map((name) => host.docker("run", "-d", "--name", name, "-v", "disk:/d", "alpine", "sleep", "1000")),
  );
  assert.equal(await mounts(), 1);
  await host.docker("exec", "one", "sh", "-c", "echo kept > /d/file");
  await host.docker("rm", "-f", ...names);
  assert.equal(await mounts(), 0);
  assert.equal(await host.docker("run", "--rm", "-v", "disk:/d", "alpine", "cat", "/d/file"), "kept");
  await host.docker("volume", "create", "plain");
  const [cli = "", ...words] = host.command(["volume", "prune", "-f"]);
  await host.in("host", "env", "DOCKER_API_VERSION=1.41", cli, ...words);
  assert.equal(await host.docker("volume", "ls", "-q"), "disk", "prune leaves what is a mount");
  await host.docker("volume", "rm", "disk");
});

test("a mount that fails tells no password, and a server's name that nobody knows is told", skipControl, async () => {
  await volume("share", { type: "cifs", device: "//127.0.0.1/music", o: "port=1,username=me,password=hunter2" });
  const refused = await host.attempt("run", "--rm", "-v", "share:/m", "alpine", "true");
  assert.match(refused.stderr, /failed to mount local volume: mount \/\/127.0.0.1\/music:.*password=\*{8}/);
  assert.doesNotMatch(refused.stderr, /hunter2/);
  // No name at all, so that no name server is asked.
  await volume("export", { type: "nfs", device: ":/export", o: "addr=no..name" });
  const unknown = await host.attempt("run", "--rm", "-v", "export:/m", "alpine", "true");
  assert.match(unknown.stderr, /error resolving passed in network volume address: lookup no\.\.name/);
  await host.docker("volume", "rm", "share", "export");
});

test("a silent file server holds up those who need it, and nobody else", skipControl, async () => {
  await sh("mkdir -p /run/silent/below; ln -s /run/silent /run/link");
  await volume("shown", { type: "none", device: "/run/silent", o: "bind" });
  await volume("below", { type: "none", device: "/run/silent/below", o: "bind" });
  await volume("device", { type: "ext4", device: "/run/silent/disk" });
  await host.docker("create", "--name", "shared", "-v", "/run/silent/below:/m:rslave", "alpine", "true");
  await host.docker("create", "--name", "copied", "-v", "/run/silent/below:/m", "alpine", "true");
  const create = (...mount: string[]) => ["create", ...mount, "alpine", "true"];
  const commands = [
    create("-v", "/run/silent/new:/m"),
    create("--mount", "type=bind,source=/run/link/below,target=/m"),
    ...["shown", "below", "device"].map((name) => create("-v", `${name}:/etc`)),
    ["start", "shared"],
    ["cp", "copied:/m/file", host.scratch],
  ];
  const waiting = [];
  {
    await using _ = await silentServer("/run/silent");
    waiting.push(...commands.map((words) => host.attempt(...words)));
    const asleep = () => sh("pgrep -c -f '^xargs|mount-[c]hild' || :");
    await eventually("all of them wait for the server", async () => Number(await asleep()) >= commands.length, 20_000);
    for (let again = 0; again < 3; again++) await host.docker("system", "df", "-v");
    assert.equal(await host.docker("run", "--rm", "-v", "/etc", "alpine", "echo", "served"), "served");
  }
  for (const [index, { code, stderr }] of (await Promise.all(waiting)).entries()) {
    assert.ok(code !== 0 && /daemon/.test(stderr), `${commands[index]?.join(" ")}: ${stderr}`);
  }
  await host.clear();
  await host.docker("volume", "rm", "shown", "below", "device");
  assert.equal(await sh("grep -c /volumes/ /proc/self/mounts || :"), "0");
});
