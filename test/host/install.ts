/**
 * The package's life cycle on fresh machines, using only the manual's commands: install, run, a two-node
 * swarm, a reboot, an upgrade, a failed upgrade and removal.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { existsSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { boxImage, type Machine, openSite, type Site } from "../support/machine.ts";
import { documented, install, packageOf, repacked, version } from "../support/package.ts";
import { eventually } from "../support/wait.ts";

let site: Site;
let one: Machine;
let two: Machine;

/** Simulates a database that shuts down cleanly only on its image's stop signal. */
const graceful = `sh -c 'trap "echo done >/data/end; exit 0" INT; trap "echo killed >/data/end" TERM; while :; do sleep 0.2; done'`;

before(async () => {
  packageOf(version);
  site = await openSite("10.63.0.0/24");
  [one, two] = await Promise.all([site.machine("one"), site.machine("two")]);
});
after(() => site?.[Symbol.asyncDispose]());

test("install: docker works with no variable set, and for members of its group", async () => {
  for (const machine of [one, two]) {
    const { code, stdout, stderr } = await install(machine);
    assert.equal(code, 0, `${stdout}${stderr}`);
    assert.match(await machine.run("docker version"), new RegExp(`Skein.*${version}`, "i"));
  }
  await one.run("useradd --create-home anna; useradd --create-home --groups docker bert");
  assert.match(await one.run("runuser -u bert -- docker ps"), /CONTAINER ID/);
  assert.match((await one.attempt("runuser -u anna -- docker ps")).stderr, /permission denied/);
  assert.match(await one.run("man -w skeind 2>/dev/null || ls /usr/share/man/man8/skeind.8.gz"), /skeind/);
  const log = await one.run("journalctl -t skeind -p info -o json --output-fields=PRIORITY,MESSAGE");
  assert.match(log, /"PRIORITY":"6".*\\"ready\\"|\\"ready\\".*"PRIORITY":"6"/);
});

test("a misspelt setting fails the start, and the status says why", async () => {
  const settings = "/etc/skein/skeind.json";
  await two.run(`echo '{ "log-levle": "debug" }' >${settings}`);
  const { code } = await two.attempt(documented("systemctl restart skeind"));
  assert.notEqual(code, 0);
  const status = (await two.attempt(documented("systemctl status skeind"))).stdout;
  assert.match(status, /Status: ".*unknown setting \\?"log-levle/);
  assert.match(status, /Active: failed/);
  await two.run(`echo '{}' >${settings}; systemctl restart skeind; docker ps`);
});

test("a swarm of two", async () => {
  await Promise.all([one.run(boxImage), two.run(boxImage)]);
  const values = { ADDRESS: one.address };
  await one.run(documented("docker swarm init --advertise-addr ADDRESS", values));
  const token = await one.run("docker swarm join-token -q worker");
  await two.run(documented("docker swarm join --token TOKEN ADDRESS:2377", { ...values, TOKEN: token }));
  await one.run("docker network create -d overlay --attachable net");
  await one.run("docker service create -d --name web --replicas 2 --network net -p 8080:80 box:1 httpd -f -p 80");
  await one.run(
    "docker run -d --name fixed --restart always --network net --ip 10.0.1.200 --stop-timeout 1 box:1 sleep 1000d",
  );
  await one.run(`docker run -d --name database --restart on-failure -v data:/data box:1 ${graceful}`);
  await one.run("docker run -d --name stopped --restart unless-stopped --stop-timeout 0 box:1 sleep 1000d");
  await one.run("docker stop stopped");
  const binds = "-v /var/run/docker.sock:/docker.sock -v /run/agent:/state";
  await one.run(`docker run -d --name agent --restart always --stop-timeout 0 ${binds} box:1 sleep 1000d`);
  await eventually("two tasks run", async () => /2\/2/.test(await one.run("docker service ls")));
  for (const machine of [one, two]) {
    const answer = (await two.attempt(`busybox wget -qO- http://${machine.address}:8080/`)).stderr;
    assert.match(answer, /404 Not Found/, "the server responds, with no page");
  }
});

const names = async (machine: Machine) => (await machine.attempt("docker ps --format '{{.Names}}'")).stdout.split("\n");
const data = "/var/lib/skein/volumes/data/_data/end";

function agentIsServed(): Promise<true> {
  const ask = "docker -H unix:///proc/$(docker inspect -f '{{.State.Pid}}' agent)/root/docker.sock ps";
  return eventually("a container reaches the engine by its socket", async () => (await one.attempt(ask)).code === 0);
}

test("a restart of the daemon leaves the containers alone", async () => {
  const pid = "docker inspect -f '{{.State.Pid}}' database";
  const before = await one.run(pid);
  await one.run("systemctl restart skeind");
  assert.equal(await one.run(pid), before);
  assert.ok(!existsSync(join(one.root, data)));
  await agentIsServed();
});

test("a reboot: each container gets its stop signal and grace period, and restart policies apply", async () => {
  await one.powerOff();
  assert.deepEqual(one.stopTimeouts(), []);
  assert.equal(one.read(data), "done\n", "the database ended by its own signal");
  await one.boot();
  await eventually("the containers run again", async () => {
    const up = await names(one);
    return up.includes("database") && up.includes("fixed");
  });
  assert.ok(!(await names(one)).includes("stopped"));
  await agentIsServed();
  await eventually("two tasks run", async () => /2\/2/.test(await one.run("docker service ls")));
});

test("a power cut: a container finds its own address on an overlay network free", async () => {
  await one.cut();
  await one.boot();
  const address = "docker inspect -f '{{.State.Status}} {{.NetworkSettings.Networks.net.IPAddress}}' fixed";
  await eventually("it runs with it", async () => (await one.attempt(address)).stdout === "running 10.0.1.200\n");
});

test("an upgrade keeps containers running, and a failed one restores the old version", async () => {
  const pid = "docker inspect -f '{{.State.Pid}}' database";
  const before = await one.run(pid);
  await one.run("docker network create names && docker run -d --name named --network names box:1 sleep 1d");
  const lookUp =
    "nsenter -t $(cat /root/named.pid) -n -m -r /bin/sh -c 'PATH=/bin:/usr/bin; nslookup -type=a named. 127.0.0.11'";
  await one.run("docker inspect -f '{{.State.Pid}}' named >/root/named.pid && systemctl stop skeind");
  assert.match(await one.run(lookUp), /Name:\s+named/);
  await one.run("systemctl start skeind");
  await one.run(documented("skein swarm backup --online /root/swarm.tar"));
  repacked("9.0.0");
  assert.equal((await install(one, "9.0.0")).code, 0);
  assert.match(await one.run("docker version"), /9\.0\.0/);
  assert.match(await one.run(documented("skein version")), /9\.0\.0/);
  assert.equal(await one.run(pid), before);
  repacked("9.0.1", (files) => [
    `${files}/dist/skeind/main.js`,
    'console.log("9.0.1");process.exit(process.argv.includes("--version")?0:1)',
  ]);
  const failed = await install(one, "9.0.1");
  assert.notEqual(failed.code, 0);
  assert.match(`${failed.stdout}${failed.stderr}`, /the previous version was restored/);
  assert.match(await one.run("docker version"), /9\.0\.0/);
  assert.equal(await one.run(pid), before);
  const watchdog = "systemctl show --value -p WatchdogUSec skeind";
  assert.equal(await one.run(watchdog), "5min", "the unit is the restored version's");
  repacked("9.0.2");
  assert.equal((await install(one, "9.0.2")).code, 0);
  assert.match(await one.run("docker version"), /9\.0\.2/);
  assert.equal(await one.run(watchdog), "5min");
  assert.equal(await one.run(pid), before);
  assert.match(await one.run(lookUp), /Name:\s+named/);
  await one.run("docker rm -f named && docker network rm names");
  await agentIsServed();
});

test("removal: containers stop, and their data stays unless deletion is requested", async () => {
  // Containers outlive the daemon, and removing the package must still stop them.
  await two.run("systemctl stop skeind");
  assert.notEqual((await two.attempt("pgrep -f '[c]ontainerd-shim'")).stdout, "");
  await two.run(documented("apt-get purge skein").concat(" -y"), { env: { DEBIAN_FRONTEND: "noninteractive" } });
  assert.equal((await two.attempt("pgrep -af '[/](run|lib)/skein/'")).stdout, "");
  assert.equal((await two.attempt("pgrep -x skein-resolver")).stdout, "");
  assert.equal((await two.attempt("ls -d /run/docker.sock /usr/lib/skein /etc/skein /usr/bin/docker")).stdout, "");
  assert.ok(existsSync(join(two.root, "var/lib/skein/engine-id")));
});

test("removal with the data: mounts inside it are reported and not deleted", async () => {
  await one.run(`mkdir /srv/photos /var/lib/skein/mine; echo one >/srv/photos/one; mount --bind /srv/photos /var/lib/skein/mine
docker volume create -o type=none -o o=bind -o device=/srv/photos photos
docker run -d --name album -v photos:/photos box:1 sleep 1000d
docker exec album sh -c 'read word </photos/one; test $word = one'`);
  await one.run(documented("echo 'skein skein/purge-data boolean true' | debconf-set-selections"));
  const purge = documented("apt-get purge skein").concat(" -y 2>&1");
  const said = await one.run(purge, { env: { DEBIAN_FRONTEND: "noninteractive" } });
  assert.match(said, /\/var\/lib\/skein\/mine'/);
  assert.equal(one.read("srv/photos/one"), "one\n");
  assert.equal(await one.run("umount /var/lib/skein/mine; find /var/lib/skein -not -type d"), "");
  assert.equal(spawnSync("find", [join(one.root, "usr/lib/skein")], { encoding: "utf8" }).stdout, "");
});
