/** Volume plugins on two hosts: Debian's rclone, legacy and managed, and a mock that records its calls. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, describe, test } from "node:test";
import { hostOf } from "../../src/lab/lab.ts";
import { BOX, IDLE, Workloads } from "../interop/support/takeover-host.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { isLong, longOnly, roundCount } from "../support/long-form.ts";
import { startLegacyRclone, writeRclonePlugin } from "../support/rclone.ts";
import { startRegistry } from "../support/registry.ts";
import { MockVolumePlugin } from "../support/volume-plugin.ts";
import { eventually, hold } from "../support/wait.ts";

const SERVICE = "service create -d --no-resolve-image --restart-delay 100ms --update-monitor 100ms";
const scratch = mkdtempSync(join(tmpdir(), "plugins-"));
const remote = join(scratch, "remote");
let lab: TestLab;
let m: Workloads;

const read = (...path: string[]) => (existsSync(join(...path)) ? readFileSync(join(...path), "utf8") : "");
const refuses = async (words: string, message: RegExp) => {
  const { code, stderr } = await lab.try("m", ...words.split(" "));
  assert.notEqual(code, 0, words);
  assert.match(stderr, message);
};
const fuseMounts = async () => (await lab.in("m", "grep", "fuse.rclone", "/proc/self/mountinfo")).stdout;
const taskOn = (host: string, service: string) =>
  eventually(
    `${service} runs on ${host}`,
    async () => (await lab.ok(host, "ps", "-q", "-f", `name=${service}.1`)) || false,
  );
const shows = (service: string, text: RegExp) =>
  eventually(`${service} shows ${text}`, async () => text.test(await m.docker(`service ps --no-trunc ${service}`)));
async function crash(host: string): Promise<void> {
  await killDaemon(lab, host);
  await ensureDaemon(lab, host);
}

before(async () => {
  lab = await TestLab.up("plugins", "10.161.120.0/24", { names: ["m", "w"] });
  m = new Workloads(lab, "m");
  await lab.swarm();
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(scratch, { recursive: true, force: true });
});

/** `remoteOf` returns the plugin's path for a directory in `remote`. */
async function exercise(driver: string, remoteOf: (name: string) => string): Promise<void> {
  const [files, stack] = [`${driver}-files`, `${driver}-stack`];
  for (const name of [files, stack]) mkdirSync(join(remote, name), { recursive: true });
  await m.docker(`volume create -d ${driver} -o remote=${remoteOf(files)} ${files}`);
  await m.docker(`run -d --name user -v ${files}:/data ${BOX}`, IDLE);
  await m.docker(`run --rm -v ${files}:/data ${BOX}`, "echo written >/data/a");
  assert.equal(read(remote, files, "a"), "written\n");
  await m.docker(`cp user:/data/a ${scratch}/copied`);
  await m.docker(`cp ${scratch}/copied user:/data/b`);

  const volumes = { data: { driver, driver_opts: { remote: remoteOf(stack) } } };
  const command = ["sh", "-c", `echo started >/data/task; ${IDLE}`];
  const services = { app: { image: BOX, command, volumes: ["data:/data"] } };
  writeFileSync(join(scratch, "stack.yml"), JSON.stringify({ version: "3.8", services, volumes }));
  await m.docker(`stack deploy --resolve-image never -c ${scratch}/stack.yml ${stack}`);
  const task = await taskOn("m", `${stack}_app`);
  await eventually("the task has written", () => read(remote, stack, "task") === "started\n");

  await crash("m");
  assert.equal(await m.docker("exec user cat /data/b"), "written");
  assert.equal(await m.docker(`exec ${task} cat /data/task`), "started");
  await m.docker("stop user");
  await m.docker(`cp user:/data/b ${scratch}/stopped`);
  assert.equal(read(scratch, "stopped"), "written\n");
  await m.docker("rm user");
  await eventually("the stack is removed", async () => (await lab.try("m", "stack", "rm", stack)).code === 0);
  await eventually("no container is left", async () => (await m.docker("ps -aq")) === "");
  await eventually("nothing is mounted", async () => (await fuseMounts()) === "");
  // Both are unmounted when it exits.
  await m.docker(`run --rm -v ${files}:/a -v ${stack}_data:/b ${BOX} true`);
  assert.equal(await fuseMounts(), "");
  await m.docker(`volume rm ${files} ${stack}_data`);
  assert.deepEqual(readdirSync(join(remote, files)), ["a", "b"]);
}

test("legacy rclone serves run, cp and a stack, also across a killed daemon", async () => {
  await startLegacyRclone(lab, "m", "legacy", join(scratch, "legacy"));
  await exercise("legacy", (name) => join(remote, name));
});

describe("managed rclone", () => {
  test("it is created, pushed, installed, set and upgraded", async () => {
    await using registry = await startRegistry({ scratch, state: hostOf(lab.lab, "m").state }, 5000);
    const name = `${registry.address}/rclone:1`;
    await m.docker(`plugin create ${name} ${writeRclonePlugin(join(scratch, "plugin"))}`);
    await refuses(`plugin enable ${name}`, /the source of its mount does not exist: \/nonexistent/);
    await m.docker(`plugin push ${name}`);
    await m.docker(`plugin rm ${name}`);
    mkdirSync(remote, { recursive: true });
    await m.docker(`plugin install --grant-all-permissions --alias managed ${name} remote.source=${remote}`);
    assert.equal(await m.docker("plugin ls --format {{.Name}}={{.Enabled}}"), "managed:latest=true");
    await refuses("plugin set managed args=--nonsense", /disable plugin before setting/);
    await m.docker("plugin disable managed");
    await m.docker("plugin set managed args=--nonsense");
    await refuses("plugin enable managed", /failed to enable plugin managed:latest: it exited with code 1: .*nonsense/);
    await m.docker("plugin set managed args=--dir-cache-time=1s");
    await m.docker(`plugin upgrade --grant-all-permissions --skip-remote-check managed ${name}`);
    await m.docker("plugin enable managed");
    assert.equal(await m.docker("plugin inspect -f {{.Settings.Args}} managed"), "[--dir-cache-time=1s]");
    assert.equal(await m.docker("ps -aq"), "");
  });

  test("it serves run, cp and a stack, also across a killed daemon", () =>
    exercise("managed", (name) => `/remote/${name}`));

  test("an empty volume gets the image's files at the first start", async () => {
    mkdirSync(join(remote, "etc"));
    await m.docker("volume create -d managed -o remote=/remote/etc etc");
    // Not at /etc, where runc would have to create mount points, which rclone refuses without a cache.
    await m.docker(`run --name seed -w /seed ${BOX} cp /etc/passwd .`);
    await m.docker("commit seed seeded");
    await m.docker("rm seed");
    await m.docker("create --name first -v etc:/seed seeded true");
    assert.deepEqual(readdirSync(join(remote, "etc")), []);
    await m.docker("start -a first");
    assert.match(read(remote, "etc/passwd"), /^root:/);
    assert.deepEqual(
      readdirSync(join(remote, "etc")).filter((name) => name.startsWith(".")),
      [],
    );
    await refuses("plugin disable managed", /plugin managed:latest is in use by the volumes \[etc\]/);
    await m.docker("rm first");
    await m.docker("volume rm etc");
  });

  test("after it is killed, it is restarted and its tasks are replaced", async () => {
    // With its state, this rclone would mount the volume again and then not answer.
    await m.docker("plugin disable managed");
    await m.docker("plugin set managed args=--forget-state");
    await m.docker("plugin enable managed");
    mkdirSync(join(remote, "log"));
    const mount = "src=log,dst=/data,volume-driver=managed,volume-opt=remote=/remote/log";
    await m.docker(`${SERVICE} --name log --mount ${mount} ${BOX}`, `echo >/data/$(hostname); ${IDLE}`);
    await eventually("the task has written", () => readdirSync(join(remote, "log")).length === 1);
    const id = await m.docker("plugin inspect -f {{.Id}} managed");
    const ctr = ["ctr", "-a", `${lab.host("m").runDir}/containerd/containerd/containerd.sock`, "-n", "skein"];
    assert.equal((await lab.in("m", ...ctr, "task", "kill", "-s", "KILL", `plugin-${id}`)).code, 0);
    await eventually("its replacement has written", () => readdirSync(join(remote, "log")).length === 2);
    await m.docker("service rm log");
    await eventually("nothing is mounted", async () => (await fuseMounts()) === "");
    await m.docker("plugin rm -f managed");
    assert.equal(existsSync(join(lab.host("m").stateDir, "plugins", id)), false);
    assert.doesNotMatch((await lab.in("m", "cat", "/proc/self/mountinfo")).stdout, new RegExp(id));
  });
});

describe("a recording plugin", () => {
  const plugins = { m: new MockVolumePlugin(join(scratch, "disks")), w: new MockVolumePlugin(join(scratch, "disks")) };
  const start = (host: "m" | "w") =>
    plugins[host].listen(`/proc/${hostOf(lab.lab, host).state.init.pid}/root/run/docker/plugins/disk.sock`);
  const mounted = () => plugins.m.mounts.size + plugins.w.mounts.size;
  after(() => Promise.all(Object.values(plugins).map((one) => one[Symbol.asyncDispose]())));

  test("a task waits for a node with the plugin, and a label keeps it there", async () => {
    await m.docker(
      `${SERVICE} --name kept --label skein.placement.stay=true --mount src=kept,dst=/data,volume-driver=disk ${BOX}`,
      IDLE,
    );
    await shows("kept", /missing plugin on 2 nodes/);
    await start("w");
    await taskOn("w", "kept");
    await start("m");
    await eventually("both have it", async () =>
      /Volume disk/.test(await m.docker("node inspect -f {{.Description.Engine.Plugins}} m")),
    );
    await m.docker("node update --availability drain w");
    await shows("kept", /Pending.*volume kept/);
    await m.docker("node update --availability active w");
    await m.docker("service rm kept");
    await eventually("nothing is mounted", () => mounted() === 0);
    assert.equal(plugins.m.count("Mount"), 0);
  });

  test("stop-first updates never mount a volume on two nodes", async () => {
    const overlaps: string[] = [];
    for (const [host, plugin] of Object.entries(plugins)) {
      plugin.intercept = async ({ verb }) => {
        if (verb === "Mount" && mounted() > 0) overlaps.push(host);
        if (verb === "Unmount") await hold("the disk is detached", isLong ? 5_000 : 1_000);
        return undefined;
      };
    }
    // The image has files at the mount point, which Docker copies when it creates the next task.
    await m.docker(
      `${SERVICE} --name db --constraint node.hostname==m --mount src=db,dst=/etc,volume-driver=disk ${BOX}`,
      IDLE,
    );
    await taskOn("m", "db");
    for (let round = 0; round < roundCount(2, 20); round++) {
      const [from, to] = round % 2 === 0 ? ["m", "w"] : ["w", "m"];
      await m.docker(
        `service update -d --constraint-rm node.hostname==${from} --constraint-add node.hostname==${to} db`,
      );
      await taskOn(to, "db");
    }
    await m.docker("service rm db");
    await eventually("nothing is mounted", () => mounted() === 0);
    assert.deepEqual(overlaps, []);
    assert.match(read(plugins.m.pathOf("db"), "passwd"), /^root:/);
  });

  for (const verb of ["Mount", "Unmount"]) {
    test(`a daemon that is killed during ${verb} leaks no mount`, verb === "Mount" ? {} : longOnly, async () => {
      const [arrived, killed] = [Promise.withResolvers<void>(), Promise.withResolvers<undefined>()];
      plugins.w.intercept = (call) => {
        if (call.verb !== verb) return undefined;
        arrived.resolve();
        // The Mount takes effect and the Unmount does not, so either leaves the volume mounted.
        return killed.promise.then(() => (verb === "Mount" ? undefined : "reset"));
      };
      const running = lab.try("w", "run", "--volume-driver", "disk", "-v", "half:/data", BOX, "true");
      await arrived.promise;
      await killDaemon(lab, "w");
      plugins.w.intercept = () => undefined;
      killed.resolve(undefined);
      await running;
      await eventually("it is mounted", () => mounted() === 1);
      await ensureDaemon(lab, "w");
      await eventually("nothing is mounted", () => mounted() === 0);
    });
  }
});
