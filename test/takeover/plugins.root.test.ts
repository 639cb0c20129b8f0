/** A host with rclone as a legacy and as a managed plugin is converted and returns, with its containers and tasks. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { hostOf } from "../../src/lab/lab.ts";
import { BOX, IDLE, Workloads } from "../interop/support/takeover-host.ts";
import { killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { startLegacyRclone, writeRclonePlugin } from "../support/rclone.ts";
import { startRegistry } from "../support/registry.ts";
import { convert, takeover } from "../support/takeover.ts";
import { eventually } from "../support/wait.ts";

const MANAGED = "localhost:5000/rclone:latest";
const START = `echo >/data/$(cat /proc/sys/kernel/random/uuid); ${IDLE}`;
const scratch = mkdtempSync(join(tmpdir(), "plugins-"));
const remote = join(scratch, "remote");
let lab: TestLab;
let host: Workloads;

function remoteDir(name: string): string {
  mkdirSync(join(remote, name), { recursive: true });
  return join(remote, name);
}

const haveStarted = (times: Record<string, number>) =>
  eventually("each has written to its remote", () => {
    const count = (name: string) => readdirSync(join(remote, name)).length;
    assert.deepEqual(Object.fromEntries(Object.keys(times).map((name) => [name, count(name)])), times);
    return true;
  });
const volumes = async () =>
  (await host.docker("volume ls --format {{.Name}},{{.Driver}},{{.Labels}}")).split("\n").sort();

before(async () => {
  lab = await TestLab.up("tkplugin", "10.161.121.0/24", { names: ["m"], dockerd: ["m"] });
  host = new Workloads(lab, "m");
  await lab.swarm();
  await startLegacyRclone(lab, "m", "legacy", join(scratch, "legacy"));
  await host.docker(`plugin create ${MANAGED} ${writeRclonePlugin(join(scratch, "plugin"))}`);
  for (const name of ["managed", "task", "later"]) remoteDir(name);
  await host.docker(`plugin set ${MANAGED} remote.source=${remote}`);
  await host.docker(`plugin enable ${MANAGED}`);
  await host.docker(`volume create -d legacy -o remote=${remoteDir("legacy")} --label kind=old legacy`);
  await host.docker(`volume create -d ${MANAGED} -o remote=/remote/managed --label kind=new managed`);
  for (const name of ["legacy", "managed"])
    await host.docker(`run -d --name ${name} --restart always -v ${name}:/data ${BOX}`, START);
  const mount = `src=task,dst=/data,volume-driver=${MANAGED},volume-opt=remote=/remote/task`;
  await host.docker(
    `service create -d --no-resolve-image --restart-delay 1s --name task --mount ${mount} ${BOX}`,
    START,
  );
  await haveStarted({ legacy: 1, managed: 1, task: 1 });
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(scratch, { recursive: true, force: true });
});

test("plugins and their volumes move to Skein and back, with what was added meanwhile", async () => {
  const before = await volumes();
  const { stdout } = await takeover(lab, "m", "check");
  assert.doesNotMatch(stdout, /^(refuse|confirm|warn) .*plugin/m);
  assert.match(await convert(lab, "m", "run"), /no difference in/);
  await haveStarted({ legacy: 2, managed: 2, task: 2 });
  assert.deepEqual(await volumes(), before);
  await using _registry = await startRegistry({ scratch, state: hostOf(lab.lab, "m").state }, 5000);
  await host.docker(`plugin push ${MANAGED}`);

  await host.docker(`plugin install --grant-all-permissions --alias second ${MANAGED} remote.source=${remote}`);
  await host.docker("volume create -d second -o remote=/remote/later --label kind=later later");
  await host.docker(`run -d --name later --restart always -v later:/data ${BOX}`, START);
  const added = await volumes();
  assert.match(await convert(lab, "m", "back"), /no difference in/);
  await haveStarted({ legacy: 3, managed: 3, task: 3, later: 2 });
  assert.deepEqual(await volumes(), added);
  assert.deepEqual(
    readdirSync(join(lab.host("m").stateDir, "volumes")).filter((name) => name === "later"),
    [],
  );
});

test("an interrupted takeover is undone, and a host whose skeind is dead returns", async () => {
  await takeover(lab, "m", "run", { killAt: (line) => line.includes("Copying containers") });
  await convert(lab, "m", "back");
  await haveStarted({ legacy: 4, managed: 4, task: 4, later: 3 });
  await convert(lab, "m", "run");
  await haveStarted({ legacy: 5, managed: 5, task: 5, later: 4 });
  await killDaemon(lab, "m");
  await convert(lab, "m", "back");
  await haveStarted({ legacy: 6, managed: 6, task: 6, later: 5 });
  await host.docker("service rm task");
  await host.docker("stop legacy managed later");
  await eventually(
    "nothing is mounted",
    async () => (await lab.in("m", "grep", "fuse.rclone", "/proc/mounts")).code === 1,
  );
});
