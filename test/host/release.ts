/**
 * The release on minimal hosts without a network, Node.js or any container software: the .deb on Debian 12, the tarball on
 * Debian 13, the .rpm, and an upgrade from a .deb that used the host's containerd.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { existsSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { after, before, test } from "node:test";
import { earlierDaemon } from "../support/earlier-version.ts";
import { callFrom, createGuardedService } from "../support/guarded-service.ts";
import { boxImage, type Machine, openSite, type Site } from "../support/machine.ts";
import { builtPackage, documented, install, version } from "../support/package.ts";
import { eventually } from "../support/wait.ts";

/** Its .deb has etcd 3.4, and depends on Debian's containerd and runc. */
const EARLIER = "ce1c0e9a";
const values = { VERSION: version };
let site: Site;

before(async () => {
  site = await openSite("10.161.1.0/24");
});
after(() => site?.[Symbol.asyncDispose]());

async function minimal(name: string, debian = "bookworm", packages = ""): Promise<Machine> {
  const machine = await site.machine(name, 2, debian);
  if (packages) await machine.run(`apt-get install -y ${packages}`);
  await machine.run("apt-get clean");
  const found = await machine.attempt("which node containerd runc crun etcd docker; ls /usr/lib/*/libnftables*");
  assert.equal(found.stdout, "");
  return machine;
}

function upload(machine: Machine, file: string): void {
  machine.copy(file, `root/${basename(file)}`);
}

async function assertGuarded(machine: Machine): Promise<void> {
  await eventually("the listed caller is served", async () => (await machine.attempt(callFrom("friend"))).code === 0);
  assert.match(await machine.run("docker exec stranger nslookup -type=a web."), /Address: 10\.0\./);
  assert.notEqual((await machine.attempt(callFrom("stranger"))).code, 0);
  const published = `busybox timeout 3 busybox wget -qO- http://${machine.address}:8080/hostname`;
  await eventually("the published port is served", async () => (await machine.attempt(published)).code === 0);
}

const pidOf = (machine: Machine) => machine.run("docker inspect -f '{{.State.Pid}}' friend");
const leftovers =
  "ls -d /usr/lib/skein /usr/bin/skein /usr/bin/docker /usr/libexec/docker; pgrep -af '[/](run|lib)/skein/'";

test("the .deb on Debian 12 and the tarball on Debian 13 form a swarm that enforces a policy", async () => {
  const [twelve, thirteen] = [await minimal("twelve"), await minimal("thirteen", "trixie")];
  const { code, stdout, stderr } = await install(twelve);
  assert.equal(code, 0, `${stdout}${stderr}`);
  upload(thirteen, builtPackage("tar"));
  const fromTarball = documented(
    "tar -xf skein-VERSION-linux-amd64.tar.gz && skein-VERSION-linux-amd64/install",
    values,
  );
  await thirteen.run(fromTarball);
  for (const machine of [twelve, thirteen]) {
    await machine.run(boxImage);
    assert.match(await machine.run("docker compose version && docker buildx version"), /Compose.*\n.*buildx/);
    assert.match(await machine.run("docker run --rm --runtime runc box:1 sh -c 'echo runc'"), /runc/);
  }
  await thirteen.run(`docker swarm init --advertise-addr ${thirteen.address}`);
  const token = await thirteen.run("docker swarm join-token -q manager");
  await twelve.run(`docker swarm join --token ${token} ${thirteen.address}:2377`);

  for (const [caller, callee] of [
    [twelve, thirteen],
    [thirteen, twelve],
  ] as const) {
    await caller.run("docker rm -f friend stranger; docker service rm web; true");
    await callee.run("docker rm -f friend stranger; true");
    await eventually("the network is gone", async () => (await caller.attempt("docker network rm -f net")).code === 0);
    await caller.run(createGuardedService(`node.hostname==${callee.name}`));
    await assertGuarded(caller);
  }

  const pid = await pidOf(thirteen);
  const first = await thirteen.run("readlink -f /usr/lib/skein/current");
  await thirteen.run(`echo '{"debug": true}' >/etc/skein/skeind.json; ${fromTarball}`);
  assert.equal(await pidOf(thirteen), pid, "an upgrade keeps containers running");
  assert.match(thirteen.read("etc/skein/skeind.json"), /debug/);
  await eventually("the old resolver has exited", async () => (await thirteen.run("pgrep -cx skein-resolver")) === "1");
  // No test kernel enforces SELinux, so a script records which files would be labelled.
  const restorecon = "/usr/sbin/restorecon";
  await thirteen.run(
    `printf '#!/bin/sh\\n[ $1 = -R ] && shift && find "$@" >>/root/labelled' >${restorecon}; chmod +x ${restorecon}`,
  );
  await thirteen.run(fromTarball);
  for (const file of ["/usr/lib/skein/files/bin/skeind", "/usr/lib/systemd/system/skeind.service", "/usr/bin/skeind"]) {
    assert.ok(thirteen.read("root/labelled").split("\n").includes(file), file);
  }
  assert.ok(!existsSync(join(thirteen.root, first)), "an unused release is removed");
  await assertGuarded(thirteen);

  upload(twelve, builtPackage("tar"));
  assert.match((await twelve.attempt(fromTarball)).stderr, /installed as a package/);
  await thirteen.run(documented("/usr/lib/skein/install --remove"));
  assert.equal((await thirteen.attempt(leftovers)).stdout, "");
  assert.ok(existsSync(join(thirteen.root, "var/lib/skein/engine-id")));
  for (const machine of [twelve, thirteen]) await machine.remove();
});

test("the .rpm is installed, upgraded and erased with rpm", async () => {
  const machine = await minimal("rpm", "bookworm", "rpm");
  const file = builtPackage("rpm");
  upload(machine, file);
  // Debian's packages are not in rpm's database.
  await machine.run(`${documented("rpm -U skein-VERSION-1.x86_64.rpm", values)} --nodeps`);
  await machine.run(`${boxImage}\ndocker swarm init --advertise-addr ${machine.address}\n${createGuardedService()}`);
  await assertGuarded(machine);
  const pid = await pidOf(machine);
  await machine.run(`rpm -U --force --nodeps ${basename(file)} && rpm --verify --nodeps skein`);
  assert.equal(await pidOf(machine), pid);
  await assertGuarded(machine);
  await machine.run(documented("rpm -e skein"));
  assert.equal((await machine.attempt(leftovers)).stdout, "");
  await machine.remove();
});

test("an upgrade from a package that used the host's programs keeps containers running and the swarm's data", async () => {
  const checkout = join(dirname(earlierDaemon(EARLIER)), "..");
  const built = execFileSync("bin/node", ["packaging/build.ts"], { cwd: checkout, encoding: "utf8" });
  const earlier = /^\S+\.deb/m.exec(built)?.[0] ?? "";
  const machine = await site.machine("upgraded", 2, "bookworm");
  machine.copy(earlier, "root/earlier.deb");
  const apt = { env: { DEBIAN_FRONTEND: "noninteractive" } };
  await machine.run("apt-get install -y ./earlier.deb", apt);
  await machine.run(`${boxImage}\ndocker swarm init --advertise-addr ${machine.address}\n${createGuardedService()}`);
  await assertGuarded(machine);
  const versions = () => machine.run("cat /var/lib/skein/swarm/etcd/version; docker version | grep -A1 containerd:");
  assert.match(await versions(), /^3\.4\..*Version:\s+1\.6\./s);
  const state = () =>
    machine.run("docker inspect -f '{{.Id}} {{.State.Pid}}' $(docker ps -q) | sort; docker service ps -q web");
  const before = await state();

  machine.copy(builtPackage("deb"), "root/current.deb");
  await machine.run("apt-get install -y --reinstall ./current.deb && apt-get autoremove -y", apt);
  await eventually("the release's programs run", async () => /^3\.5\..*Version:\s+v?2\./s.test(await versions()));
  await assertGuarded(machine);
  assert.equal(await state(), before);
  assert.match(await machine.run("docker compose version"), /Compose/);
  await machine.run("docker service scale web=2 && docker restart friend");
  await assertGuarded(machine);
});
