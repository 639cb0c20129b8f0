/**
 * The systemd cgroup driver on cgroup v2 with all controllers, as on current hosts: Debian with systemd and both OCI
 * runtimes. test/host/cgroups.ts covers cgroup v1.
 */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, before, test } from "node:test";
import { driver, SystemdHost } from "../../support/systemd-host.ts";

let host: SystemdHost;
const sh = (command: string) => host.sh(command);
const cgroupOf = (pid: string) => sh(`sed s/^0::// /proc/${pid}/cgroup`);
const ofContainer = async (name: string) => cgroupOf(await sh(`docker inspect -f '{{.State.Pid}}' ${name}`));
/** Lists the containers' systemd units, unit files and cgroup directories. */
const left = () =>
  sh(`systemctl list-units --all --plain --no-legend 'docker-*'
    find /sys/fs/cgroup /run/systemd/transient /run/systemd/units -name '*docker-*'`);

before(async () => {
  writeFileSync("/sys/fs/cgroup/cgroup.subtree_control", "+cpu +io +memory +pids");
  host = await SystemdHost.make("10.185.0.0/24", { trees: tmpdir(), packages: "crun" });
  // A crun that is named runs in any version.
  await host.settings({ ...driver, runtimes: { crun: { path: "/usr/lib/skein/current/programs/crun" } } });
});
after(() => host?.[Symbol.asyncDispose]());

test("docker info reports the driver, the version and the runtimes", async () => {
  const format =
    "{{.CgroupDriver}} {{.CgroupVersion}} {{.DefaultRuntime}} {{.MemoryLimit}} {{.CPUCfsQuota}} {{.PidsLimit}}";
  assert.equal(await sh(`docker info -f '${format}'`), "systemd 2 runc true true true");
});

for (const runtime of ["crun", "runc"]) {
  const run = `docker run --runtime ${runtime}`;

  test(`${runtime}: limits apply to the scope and the unit, and survive a daemon-reload`, async () => {
    const limits = "--memory 64m --memory-reservation 32m --cpus 0.5 --cpu-shares 512 --pids-limit 50";
    const id = await sh(`${run} -d --name ${runtime} ${limits} box:1 sleep 1000d`);
    const scope = `docker-${id}.scope`;
    assert.equal(await ofContainer(runtime), `/system.slice/${scope}`);
    const files = () =>
      sh(`systemctl daemon-reload; cd /sys/fs/cgroup/system.slice/${scope}
        cat memory.max memory.swap.max memory.low cpu.max cpu.weight pids.max | tr '\\n' ,`);
    // Swap is omitted: some crun versions give systemd a different value than they write to the cgroup.
    const unitProperties = () =>
      sh(`for name in MemoryMax MemoryLow CPUQuotaPerSecUSec CPUWeight TasksMax; do
        systemctl show --value -p $name ${scope}; done | tr '\\n' ,`);
    const stats = () => sh(`docker stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' ${runtime}`);
    // The runtime converts shares to a weight: linearly, or since runc 1.3.2 so that the two defaults correspond.
    const weight = await sh(`cat /sys/fs/cgroup/system.slice/${scope}/cpu.weight`);
    assert.match(weight, /^(20|59)$/);
    assert.equal(await files(), `67108864,67108864,33554432,50000 100000,${weight},50,`);
    assert.equal(await unitProperties(), `67108864,33554432,500ms,${weight},50,`);
    assert.match(await stats(), /^[\d.]+[KM]iB \/ 64MiB 1$/);
    await sh(`docker update --memory 48m --memory-swap 48m --cpus 0.8 --pids-limit 70 ${runtime}`);
    assert.equal(await files(), `50331648,0,33554432,80000 100000,${weight},70,`);
    assert.equal(await unitProperties(), `50331648,33554432,800ms,${weight},70,`);
    await sh(`docker update --pids-limit -1 ${runtime}`);
    assert.match(await files(), /,max,$/);
    assert.match(await unitProperties(), /,infinity,$/);
    assert.match(await stats(), /\/ 48MiB 1$/);
  });

  test(`${runtime}: exec, pause and another daemon find the container in its scope`, async () => {
    const scope = await ofContainer(runtime);
    await sh(`docker exec -d ${runtime} sleep 2000d`);
    assert.equal((await sh(`cat /sys/fs/cgroup${scope}/cgroup.procs`)).split("\n").length, 2);
    const frozen = () => sh(`grep frozen /sys/fs/cgroup${scope}/cgroup.events`);
    await sh(`docker pause ${runtime}`);
    assert.equal(await frozen(), "frozen 1");
    await sh(`docker unpause ${runtime}`);
    assert.equal(await frozen(), "frozen 0");
    await sh("systemctl restart skeind");
    assert.equal(await ofContainer(runtime), scope);
    assert.equal(await sh(`docker exec ${runtime} cat /proc/self/cgroup`), "0::/");
    assert.match(await sh(`docker stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' ${runtime}`), /\/ 48MiB 2$/);
    await sh(`docker restart -t 0 ${runtime}`);
    assert.equal(await ofContainer(runtime), scope);
    assert.equal(await sh(`cat /sys/fs/cgroup${scope}/memory.max`), "50331648");
    await sh(`docker rm -f ${runtime}`);
    assert.equal(await left(), "");
  });

  test(`${runtime}: an OOM kill is reported`, async () => {
    // Pages of a tmpfs cannot be reclaimed, so the OOM killer ends the process.
    const greedy = "cat /dev/zero >/dev/shm/all";
    const small = `${run} --memory 16m --memory-swap 16m --shm-size 64m`;
    const state = (name: string) => sh(`docker inspect -f '{{.State.OOMKilled}} {{.State.ExitCode}}' ${name}`);
    for (const again of [false, true]) {
      const { code } = await host.machine.attempt(
        again ? "docker start -a whole" : `${small} --name whole box:1 sh -c 'exec ${greedy}'`,
      );
      assert.equal(code, 137);
      assert.equal(await state("whole"), "true 137");
    }
    await host.machine.attempt(`${small} --name part box:1 sh -c '${greedy}; exit 3'`);
    assert.equal(await state("part"), "true 3");
    await sh(`${run} -d --name killed box:1 sleep 1000d; docker kill killed; docker wait killed`);
    assert.equal(await state("killed"), "false 137");
    await sh("docker rm whole part killed");
    assert.equal(await left(), "");
  });

  test(`${runtime}: an exec starts with the container's OOM score`, async () => {
    for (const score of [0, 300, -900]) {
      await sh(`${run} -d --name scored --oom-score-adj ${score} box:1 sleep 1000d`);
      assert.equal(await sh("docker exec scored sh -c 'cat /proc/self/oom_score_adj; :'"), String(score));
      await sh("docker rm -f scored");
    }
  });

  test(`${runtime}: a failed start leaves nothing behind`, async () => {
    const { code, stderr } = await host.machine.attempt(`${run} --rm box:1 nosuch`);
    assert.equal(code, 127, stderr);
    assert.equal(await left(), "");
  });

  test(`${runtime}: --cgroupns; a privileged container has one, too, and may write there`, async () => {
    const own = (options: string) => sh(`${run} --rm ${options} box:1 cat /proc/self/cgroup`);
    assert.equal(await own(""), "0::/");
    assert.match(await own("--cgroupns host"), /^0::\/system\.slice\/docker-\w{64}\.scope$/);
    assert.equal(await own("--privileged"), "0::/");
    await sh(`${run} --rm --privileged box:1 busybox mkdir /sys/fs/cgroup/below`);
    assert.equal(await left(), "");
  });

  test(`${runtime}: --cgroup-parent is a slice, nested according to the prefixes of its name`, async () => {
    const id = await sh(`${run} -d --name own --memory 64m --cgroup-parent apps-web.slice box:1 sleep 1000d`);
    const slices = "/apps.slice/apps-web.slice";
    assert.equal(await ofContainer("own"), `${slices}/docker-${id}.scope`);
    assert.equal(await sh(`cat /sys/fs/cgroup${slices}/docker-${id}.scope/memory.max`), "67108864");
    assert.match(await sh("docker stats --no-stream --format '{{.MemUsage}} {{.PIDs}}' own"), /\/ 64MiB 1$/);
    await sh("docker rm -f own");
    assert.equal(await left(), "");
  });
}

test("a build's steps run in scopes, too", async () => {
  await sh(`mkdir -p built; printf 'FROM box:1\\nRUN cat /proc/self/cgroup >/at\\n' >built/Dockerfile
docker build -t built built`);
  assert.match(await sh("docker run --rm built cat /at"), /0::\/$/);
  assert.equal(await left(), "");
});
