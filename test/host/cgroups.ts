/**
 * Containers with the systemd cgroup driver, which many daemon.json files select. Uses cgroup v1, where the machine has
 * all controllers, and so runc by default.
 */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { flags } from "../support/flags.ts";
import { driver, SystemdHost } from "../support/systemd-host.ts";
import { eventually } from "../support/wait.ts";

const skip = flags.with.debian !== undefined && flags.with.debian !== "bookworm";
let host: SystemdHost;
const sh = (command: string) => host.sh(command);
/** Returns the cgroup of a container's init process. */
const cgroupOf = async (name: string) =>
  /:memory:(.*)$/m.exec(await sh(`cat /proc/$(docker inspect -f '{{.State.Pid}}' ${name})/cgroup`))?.[1];

before(async () => {
  if (skip) return;
  host = await SystemdHost.make("10.63.2.0/24", { cgroups: 1 });
  await sh("docker run -d --name earlier --runtime runc --stop-timeout 0 box:1 sleep 1000d");
  await host.settings(driver);
});
after(() => host?.[Symbol.asyncDispose]());

test("docker info reports the driver; an existing container stays in its cgroup until it is restarted", {
  skip,
}, async () => {
  assert.match(await sh("docker info"), /Cgroup Driver: systemd/);
  const id = await sh("docker inspect -f '{{.Id}}' earlier");
  assert.equal(await cgroupOf("earlier"), `/skein/${id}`);
  assert.equal(await sh("docker stats --no-stream --format '{{.PIDs}}' earlier"), "1");
  await sh("docker restart earlier");
  assert.equal(await cgroupOf("earlier"), `/system.slice/docker-${id}.scope`);
});

test("limits, stats, pause and container exit", { skip }, async () => {
  const id = await sh("docker run -d --name limited --memory 64m --cpus 0.5 --pids-limit 50 box:1 sleep 1000d");
  const scope = `docker-${id}.scope`;
  const unitProperty = (name: string) => sh(`systemctl show --value -p ${name} ${scope}`);
  const stats = () => sh("docker stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' limited");
  const pids = () => sh(`cat /sys/fs/cgroup/pids/system.slice/${scope}/pids.max`);
  assert.match(await stats(), /\/ 64MiB 1$/);
  assert.deepEqual(
    [await pids(), await unitProperty("TasksMax"), await unitProperty("MemoryLimit")],
    ["50", "50", "67108864"],
  );
  await sh("docker update --memory 32m --memory-swap 32m --pids-limit -1 limited; systemctl daemon-reload");
  assert.match(await stats(), /\/ 32MiB 1$/);
  assert.deepEqual([await pids(), await unitProperty("TasksMax")], ["max", "infinity"]);
  const frozen = () => sh(`cat /sys/fs/cgroup/freezer/system.slice/${scope}/freezer.state`);
  await sh("docker pause limited");
  assert.equal(await frozen(), "FROZEN");
  await sh("docker unpause limited");
  assert.equal(await frozen(), "THAWED");
  // The restarted daemon finds the container in its scope.
  await sh("systemctl restart skeind");
  assert.match(await stats(), /\/ 32MiB 1$/);
  await sh("docker stop -t 0 limited");
  // A stop returns when the processes have exited. The runtime deletes the container's cgroup afterwards.
  await eventually("the scope is inactive", async () => (await unitProperty("ActiveState")) === "inactive");
  // Pages of a tmpfs cannot be reclaimed, so the OOM killer ends the container.
  await host.machine.attempt(
    "docker run --name greedy --memory 16m --memory-swap 16m --shm-size 64m box:1 sh -c 'cat /dev/zero >/dev/shm/all'",
  );
  assert.equal(await sh("docker inspect -f '{{.State.OOMKilled}}' greedy"), "true");
});

test("--cgroup-parent is a slice, nested according to the prefixes of its name", { skip }, async () => {
  const id = await sh("docker run -d --name own --cgroup-parent apps-web.slice box:1 sleep 1000d");
  assert.equal(await cgroupOf("own"), `/apps.slice/apps-web.slice/docker-${id}.scope`);
  assert.equal(await sh("docker stats --no-stream --format '{{.PIDs}}' own"), "1");
  const message = /cgroup-parent for systemd cgroup should be a valid slice named as "xxx.slice"/;
  assert.match((await host.machine.attempt("docker create --cgroup-parent /apps box:1 true")).stderr, message);
  await assert.rejects(host.settings({ ...driver, "cgroup-parent": "/apps" }));
  assert.match((await host.machine.attempt("systemctl status skeind")).stdout, /should be a valid slice/);
  await host.settings({ ...driver, "cgroup-parent": "apps.slice" });
  const other = await sh("docker run -d --name other box:1 sleep 1000d");
  assert.equal(await cgroupOf("other"), `/apps.slice/docker-${other}.scope`);
});

test("a build's steps run in scopes, too", { skip }, async () => {
  await sh(
    "mkdir built; printf 'FROM box:1\\nRUN cat /proc/self/cgroup >/at\\n' >built/Dockerfile; docker build -t built built",
  );
  assert.match(await sh("docker run --rm built cat /at"), /:memory:\/apps\.slice\/docker-.*\.scope$/m);
});

test("at shutdown, a container gets its own stop signal and grace period", { skip }, async () => {
  const graceful = `sh -c 'trap "echo done >/data/end; exit 0" INT; while :; do sleep 0.2; done'`;
  // systemd itself stops containers in custom slices.
  await sh("docker rm -f own other");
  await host.settings(driver);
  await sh(`docker run -d --name database -v data:/data box:1 ${graceful}`);
  await host.machine.powerOff();
  assert.deepEqual(host.machine.stopTimeouts(), []);
  assert.equal(host.machine.read("/var/lib/skein/volumes/data/_data/end"), "done\n");
});
