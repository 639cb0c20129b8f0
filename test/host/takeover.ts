/** docs/migrate.md on machines with systemd, Debian's Docker and Skein's package. */
import assert from "node:assert/strict";
import { basename } from "node:path";
import { before, test } from "node:test";
import { boxImage, type Machine, openSite } from "../support/machine.ts";
import { migrationHosts, runMigration } from "../support/migration.ts";
import { install, packageOf, version } from "../support/package.ts";

before(() => packageOf(version));

async function installBoth(machine: Machine): Promise<void> {
  await machine.run("apt-get install -y docker.io", { env: { DEBIAN_FRONTEND: "noninteractive" } });
  const { code, stdout, stderr } = await install(machine);
  assert.equal(code, 0, `${stdout}${stderr}`);
  assert.match(stdout + stderr, /skein takeover check/);
}

test("one host: units, sockets and daemon.json, across a power failure and reboots", async () => {
  await using site = await openSite("10.172.0.0/24");
  const machine = await site.machine("one");
  await installBoth(machine);
  const sh = (command: string) => machine.run(command);
  const units = async () =>
    (await machine.attempt("systemctl is-enabled docker docker.socket skeind")).stdout.trim().split("\n");
  const reboot = async () => {
    await machine.powerOff();
    await machine.boot();
  };
  const assertServes = async (engine: RegExp) => {
    assert.match(await sh("docker version --format '{{json .Server}}'"), engine);
    assert.equal(
      await sh("for try in $(seq 100); do busybox wget -qO- 127.0.0.1:8080/page && break; sleep 0.2; done"),
      "kept",
    );
    assert.equal(
      await sh("docker info -f '{{.Labels}}'; docker exec web sh -c 'test -S /run/docker.sock && echo socket'"),
      "[zone=a]\nsocket",
    );
  };
  const settings = { labels: ["zone=a"], "log-opts": { "max-size": "1m" }, bip: "172.29.0.1/24" };
  const dropIn = "/etc/systemd/system/docker.service.d";
  await sh(
    `mkdir ${dropIn}; printf '[Service]\\nEnvironment=NO_PROXY=one\\n' >${dropIn}/proxy.conf; systemctl daemon-reload`,
  );
  const unit =
    "[Unit]\\nRequiresMountsFor=/srv/my-share\\nAfter=cron.service\\n[Service]\\nLimitMEMLOCK=123456\\nUMask=0022\\n";
  await sh(
    `printf '${unit}' >${dropIn}/site.conf; echo 'share /srv/my-share tmpfs noauto 0 0' >>/etc/fstab; systemctl daemon-reload`,
  );
  await sh(`echo '${JSON.stringify(settings)}' >/etc/docker/daemon.json; systemctl restart docker`);
  // Docker 20.10 cannot import an image with a stop signal.
  await sh(boxImage.replace("--change 'STOPSIGNAL SIGINT'", ""));
  const mounts = "-v data:/data -v /run/docker.sock:/run/docker.sock";
  await sh(`docker run -d --name web --restart always --stop-timeout 1 -p 8080:80 ${mounts} box:1 httpd -f -h /data`);
  await sh("docker exec web sh -c 'echo kept >/data/page'");
  await sh(
    `printf '[Unit]\\nRequires=docker.service\\n[Service]\\nExecStart=sleep 1d\\n' >/etc/systemd/system/panel.service; systemctl start panel`,
  );
  const checked = await sh("skein takeover check");
  assert.match(checked, /warn +panel\.service: it is stopped first/);
  assert.match(checked, /warn +\S+site\.conf: its setting UMask does not apply/);
  await sh("skein takeover prepare");

  await machine.attempt(
    `mkfifo said; skein takeover run --yes >said & while read -r line; do [ "$line" != "Copying containers" ] || kill -9 $!; done <said`,
  );
  await machine.cut();
  await machine.boot();
  assert.deepEqual(await units(), ["masked", "masked", "disabled"]);
  assert.match(await sh("skein takeover run --yes"), /Continue it\?.*now runs Skein/s);
  assert.deepEqual(await units(), ["enabled", "enabled", "enabled"]);
  assert.deepEqual(JSON.parse(machine.read("etc/skein/skeind.json")), {
    "docker-config": "/etc/docker/daemon.json",
    "no-proxy": "one",
  });
  await sh("systemctl is-active panel");
  await assertServes(/skein/i);
  await reboot();
  await assertServes(/skein/i);
  assert.equal(await sh("systemctl show -P LimitMEMLOCK skeind; findmnt -no SOURCE /srv/my-share"), "123456\nshare");
  assert.match(await sh("systemctl show -P After skeind"), /\bcron\.service/);
  assert.equal(await sh("cat /var/lib/docker/volumes/data/_data/page"), "kept");
  await machine.attempt("timeout 20 dockerd");
  await sh("for try in $(seq 100); do docker ps >/dev/null 2>&1 && break; sleep 0.2; done");
  await assertServes(/skein/i);

  await sh("skein takeover back --yes");
  assert.doesNotMatch(await sh("systemctl show -P DropInPaths skeind"), /\/etc\//);
  assert.deepEqual(await units(), ["enabled", "enabled", "disabled"]);
  await assertServes(/^(?!.*skein)/i);
  await reboot();
  await assertServes(/^(?!.*skein)/i);
});

test("a dockerd that a wrapper starts in docker.service is accepted, and one in another unit is not", async () => {
  await using site = await openSite("10.172.2.0/24");
  const machine = await site.machine("one");
  await installBoth(machine);
  const wrapper = "[Service]\\nType=notify\\nNotifyAccess=all\\nExecStart=timeout 1d dockerd\\n";
  await machine.run(`set -e; systemctl stop docker.socket docker.service; cd /etc/systemd/system
printf '${wrapper}' | tee docker.service >other.service; systemctl daemon-reload; systemctl start docker`);
  assert.equal(await machine.run("ps -o comm= $(systemctl show -P MainPID docker)"), "timeout");
  await machine.run("skein takeover check");
  await machine.run("systemctl stop docker && systemctl start other");
  assert.match((await machine.attempt("skein takeover check")).stderr, /does not run as docker\.service/);
});

test("three managers and two workers are converted under load, and back", async (t) => {
  await using site = await openSite("10.172.1.0/24");
  const machines = new Map<string, Machine>();
  for (const name of migrationHosts) machines.set(name, await site.machine(name));
  await Promise.all([...machines.values()].map(installBoth));
  const on = (name: string) => machines.get(name) ?? assert.fail(name);
  const { requests, rows } = await runMigration(
    {
      hosts: [...machines.values()],
      isFullKernel: (await on("worker-1").attempt("test -e /proc/net/ip_vs")).code === 0,
      sh: (name, command) => on(name).run(command),
      load(name, archive) {
        on(name).copy(archive, "root/");
        return on(name).run(`docker load -i ${basename(archive)}`);
      },
      takeover: (name, verb, flags) =>
        on(name).run(`skein takeover ${verb} ${flags.join(" ")}${verb === "prepare" ? "" : " --yes"}`),
    },
    (step) => console.log(`${new Date().toISOString()} ${step}`),
  );
  t.diagnostic(`${requests} requests and ${rows} rows, none lost`);
});
