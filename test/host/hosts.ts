/** `skein hosts` on systemd machines: refusals, firewalls, interruptions, the upgrade of a 0.7 swarm, and a removal. The tests build on each other. */
import assert from "node:assert/strict";
import { join } from "node:path";
import { after, test } from "node:test";
import { bundles } from "../../packaging/tree.ts";
import { hasKernelFeature } from "../../src/kernel/feature.ts";
import { earlierPackage, RELEASE_0_7 } from "../support/earlier-version.ts";
import { boxImage, openSite } from "../support/machine.ts";
import { builtPackage, packageOf, repacked, version } from "../support/package.ts";
import { Workstation } from "../support/rented/servers.ts";
import { eventually } from "../support/wait.ts";

const ADD = "skein hosts add --package /srv/old admin@one root@two admin@three";
const UPGRADE = "skein hosts upgrade --yes --package /srv/new";

const oldPackage = earlierPackage(RELEASE_0_7, "0.7.0");
const site = await openSite("10.63.42.0/24");
after(() => site[Symbol.asyncDispose]());
const laptop = await Workstation.boot(site);
await laptop.machine.run("mkdir /srv/old /srv/new /srv/broken && ln -s /opt/skein/bin/skein /usr/local/bin");
laptop.machine.copy(oldPackage, "srv/old");
laptop.machine.copy(packageOf(version), "srv/new");
bundles(join(laptop.machine.root, "opt/skein"));
const servers = [await laptop.rent("one"), await laptop.rent("two"), await laptop.rent("three")] as const;
const [first, second, third] = servers;

const onAll = (command: string) => Promise.all(servers.map((server) => server.run(command)));
const daemons = () => onAll("systemctl show --property=MainPID --value skeind");
const roles = () =>
  first.run("docker node inspect -f '{{.Description.Hostname}} {{.Spec.Role}}' $(docker node ls -q) | sort | xargs");

async function refused(command: string, ...patterns: RegExp[]): Promise<string> {
  const { code, output } = await laptop.attempt(command);
  for (const pattern of patterns) assert.match(output, pattern);
  assert.equal(code, 1);
  return output;
}

async function assertBlank(): Promise<void> {
  const traces =
    "ls -d /etc/skein /usr/lib/skein /var/tmp/skein* 2>/dev/null; getent group docker; ss -Hlntu sport != 22";
  assert.deepEqual(await onAll(traces), ["", "", ""]);
}

test("every host's problems are reported, and none is changed", async () => {
  await third.run("mv /etc/sudoers.d/admin /root");
  await refused(
    `${ADD} admin@${first.address} --yes`,
    /admin@three must be root or have sudo/,
    /Host key verification failed/,
  );
  await third.run("mv /root/admin /etc/sudoers.d && hostname one");
  await second.run("ln -s /bin/true /usr/bin/dockerd && mount -t tmpfs -o size=5m none /var/tmp");
  await first.run(
    `printf '#!/bin/sh\\nexec /bin/date -d "+1 hour" "$@"\\n' >/usr/local/bin/date && chmod +x /usr/local/bin/date`,
  );
  await refused(
    `${ADD} --yes --default-addr-pool 10.0.0.0/8`,
    /root@two has Docker Engine.*skein takeover check/,
    /admin@three has the host name one, as admin@one has/,
    /two has 5 MiB free in \/var\/tmp/,
    /the clocks of two and one differ/,
    /10\.63\.42\.0\/24 of two overlaps/,
  );
  await first.run("rm /usr/local/bin/date");
  await second.run("rm /usr/bin/dockerd && umount /var/tmp");
  await third.run("hostname three");
  await refused(ADD, /confirm with --yes/);
  await assertBlank();
});

test("it prefers a private network, but only one that connects the hosts", async () => {
  for (const [index, server] of servers.entries())
    await server.run(`ip address add 203.0.113.${index + 1}/24 dev eth0`);
  assert.match(await laptop.run(`${ADD} --dry-run`), /three +admin@three +manager +10\.63\.42\.\d+ \(private\)/);
  await third.run(`ip route add blackhole ${second.address}`);
  if (hasKernelFeature("wireguard")) assert.match(await laptop.run(`${ADD} --dry-run`), /encrypted with WireGuard/);
  else await refused(`${ADD} --dry-run`, /the kernel of one lacks WireGuard.*--encryption none/s);
  const plan = await laptop.run(`${ADD} --dry-run --encryption none`);
  assert.match(
    plan,
    /203\.0\.113\.3 \(public\).*is unencrypted.*for host in 203\.0\.113\.1 203\.0\.113\.2 203\.0\.113\.3;/s,
  );
  await third.run(`ip route delete blackhole ${second.address}`);
  await onAll("ip address flush dev eth0 to 203.0.113.0/24");
});

const rulesFor = (host: string, firewall: string, output: string) =>
  new RegExp(`^On ${host}, with ${firewall}:\\n((?: .*\\n)+)`, "m").exec(output)?.[1] ?? assert.fail(output);

test("it leaves Tailscale's interface alone unless nothing else connects the hosts, and then encrypts only once", async () => {
  // A macvlan stands in for the tunnel. Each interface must respond to ARP only for its own address.
  for (const [index, server] of servers.entries())
    await server.run(`set -e; sysctl -qw net.ipv4.conf.all.arp_ignore=1
      ip link add tailscale0 link eth0 mtu 1280 up type macvlan mode bridge
      ip address add 100.64.0.${index + 1}/24 dev tailscale0`);
  assert.doesNotMatch(await laptop.run(`${ADD} --dry-run`), /100\.64|VPN/);
  await third.run(`ip route add blackhole ${second.address}`);
  assert.match(await laptop.run(`${ADD} --dry-run`), /100\.64\.0\.3 \(tailscale0\).*uses a VPN.*not encrypt it again/s);
  await third.run(`ip route delete blackhole ${second.address}`);
  await onAll("ip link delete tailscale0; sysctl -qw net.ipv4.conf.all.arp_ignore=0");
});

test("the printed rules open the ports in an INPUT chain that ends in a rejection", async () => {
  await third.run(`set -e; iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT
    iptables -A INPUT -p tcp --dport 22 -j ACCEPT; iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited`);
  const output = await refused(`${ADD} --dry-run`, /one cannot reach three/);
  await third.run(`set -e\n${rulesFor("three", "iptables", output)}`);
  await laptop.run(`${ADD} --dry-run`);
  await third.run("iptables -F INPUT; ip6tables -F INPUT");
});

test("a blocked port stops it, and the printed rules open it to the swarm only", async () => {
  await third.run(
    "sed -i s/IPV6=yes/IPV6=no/ /etc/default/ufw; ufw logging off; ufw allow 22/tcp && ufw allow 7946/udp && ufw --force enable",
  );
  const output = await refused(`${ADD} --yes`, /one cannot reach three at \S+ on 2377\/tcp, 7946\/tcp, 4789\/udp/);
  await assertBlank();
  await third.run(`set -e\n${rulesFor("three", "ufw", output)}`);
  await laptop.run(`${ADD} --dry-run`);
  assert.equal((await laptop.attempt("timeout 2 bash -c 'true >/dev/tcp/three/2377'")).code, 124);
});

test("a damaged upload is not installed", async () => {
  await first.run(
    `printf '#!/bin/sh\\n/bin/cat "$@"; [ "$PWD" = / ] || [ "$USER" = admin ] || echo\\n' >/usr/local/sbin/cat && chmod +x /usr/local/sbin/cat`,
  );
  await refused(`${ADD} --yes`, /uploaded 100 %.*the uploaded file has another checksum/s);
  await first.run("rm /usr/local/sbin/cat");
  await assertBlank();
  await first.run("mkdir /var/tmp/skein-package.left");
  await refused(`head -c 9999 /srv/old/* >skein_0.6.0_amd64.deb && ${ADD} --yes --package .`, /the package is damaged/);
  assert.doesNotMatch(await first.run("ls /var/tmp"), /skein-package/);
});

test("it does not begin while another run installs", async () => {
  await second.run("systemd-run --unit other flock /run/skein-package.lock sleep 9999");
  await refused(`${ADD} --yes`, /another run is still installing on root@two/);
  await second.run("systemctl stop other");
});

test("a second run completes an interrupted one, and a third changes nothing", async () => {
  await second.run(`mkdir /etc/docker && echo '{ "log-driver": "local" }' >/etc/docker/daemon.json`);
  await laptop.run("docker context create skein --docker host=unix:///nonexistent");
  await laptop.attempt(
    `${ADD} --yes >log 2>&1 & until grep -q 'two: joining' log || ! kill -0 $!; do sleep 0.05; done; kill $!; cat log`,
  );
  await eventually("the join has ended", async () => !/pending/.test(await second.run("docker info")));
  assert.match(await roles(), /^one manager( two worker)?$/);
  const output = await laptop.run(`${ADD} --yes`);
  assert.match(output, /Checked the swarm.*DOCKER_CONTEXT=skein-2/s);
  assert.doesNotMatch(output + (await onAll("journalctl")), /SWMTKN/);
  assert.equal(await roles(), "one manager three manager two manager");
  assert.equal(
    await laptop.run("docker context show && docker -c skein-2 info -f '{{.Name}}'; ls /tmp | grep skein; true"),
    "default\none",
  );

  await first.run("docker node demote three");
  await eventually("three is a worker", async () => /Is Manager: false/.test(await third.run("docker info")));
  const before = await daemons();
  assert.match(await laptop.run(ADD), /skein-2 \(exists\)/);
  assert.deepEqual([await daemons(), await roles()], [before, "one manager three worker two manager"]);
  await laptop.run("skein hosts add --yes --manager three admin@three");
  assert.equal(await roles(), "one manager three manager two manager");
});

test("an upgrade does not begin without a manager, and stops at a host that fails", async () => {
  await onAll(`${boxImage} && docker run -d --init --name box box:1 sleep 9999`);
  await third.run("systemctl stop skeind");
  await eventually("three is unreachable", async () =>
    /Unreachable/.test((await first.attempt("docker node ls")).stdout),
  );
  await refused(UPGRADE, /no host was changed.*the manager three is not Reachable/s);
  await third.run("systemctl start skeind");
  await eventually("three is back", async () => !/Unreachable|Down|Unknown/.test(await first.run("docker node ls")));
  await first.run("docker swarm update --autolock");

  repacked("9.0.0", (files) => [join(files, "bin/skeind"), '#!/bin/sh\n[ "$1" = --version ] || exit 78\n']);
  laptop.machine.copy(packageOf("9.0.0"), "srv/broken/skein_9.0.0_amd64.deb");
  const before = await daemons();
  await refused(
    `${UPGRADE} --package /srv/broken`,
    /the previous version was restored.*stopped at \w+, before \w+, \w+/s,
  );
  await eventually("it is back", async () => !/Unreachable|Down|Unknown/.test(await first.run("docker node ls")));
  await refused(`${UPGRADE} --package /srv/broken`, /the previous version was restored/);
  assert.equal((await daemons()).filter((pid, index) => pid !== before[index]).length, 1);
  assert.deepEqual(await onAll("docker info -f '{{.Swarm.LocalNodeState}}'"), ["active", "active", "active"]);
});

test("a 0.7 swarm with autolock is upgraded while its containers run, also from another client", async () => {
  await eventually(
    "all nodes are back",
    async () => !/Unreachable|Down|Unknown/.test(await first.run("docker node ls")),
  );
  const asBefore = JSON.stringify({ "default-runtime": "runc", "log-opts": { "max-file": "1" } });
  await third.run(`echo '${asBefore}' >/etc/skein/skeind.json`);
  const kept = () => onAll("docker inspect -f '{{.State.Pid}}' box; cat /etc/skein/skeind.json");
  const before = await kept();
  assert.match(
    await laptop.run(`XDG_CONFIG_HOME=~/other ${UPGRADE} root@two`),
    /Upgraded 1 host.*No login is known for (three, one|one, three)/s,
  );
  const output = await laptop.run(UPGRADE);
  assert.match(output, /two .*it has this package.*Upgraded 2 hosts/s);
  assert.doesNotMatch(output + (await onAll("journalctl")), /SWMKEY/);
  assert.deepEqual(await kept(), before);
  for (const node of await onAll("docker node inspect self")) assert.match(node, /"Name": "database-check"/);
  const [, keeper, file] = /^(\w+): saved the swarm's state in (\S+)/m.exec(output) ?? [];
  const check = `tar -tf ${file} swarm/etcd/data/member/snap/db >/dev/null && stat -c '%U %a' ${file}`;
  assert.equal(await servers.find(({ name }) => name === keeper)?.run(check), "root 600");
  assert.match(await laptop.run(UPGRADE), /Upgraded 0 hosts/);
  const backups = await onAll("ls /var/backups/skein 2>/dev/null | wc -l");
  assert.equal(Number(backups[0]) + Number(backups[1]) + Number(backups[2]), 3, "of four");
});

test("an upgraded host gives new containers runc and rotated logs, unless its settings say otherwise", async () => {
  const settings = await onAll("docker inspect -f '{{json .HostConfig}}' $(docker create box:1 sh)");
  const configs = settings.map((text) => JSON.parse(text));
  assert.deepEqual(
    configs.map(({ Runtime }) => Runtime),
    ["runc", "runc", "runc"],
  );
  const [rotated, own, unlimited] = configs.map(({ LogConfig }) => LogConfig);
  assert.deepEqual(rotated, { Type: "json-file", Config: { "max-size": "20m", "max-file": "5" } });
  assert.deepEqual(own, { Type: "local", Config: {} });
  assert.deepEqual(unlimited, { Type: "json-file", Config: { "max-file": "1" } });
});

test("only a named swarm is extended, here with a tarball and a sudo password", async () => {
  const fourth = await laptop.rent("four");
  laptop.machine.copy(builtPackage("tar"), "srv/broken");
  const add = `skein hosts add --package /srv/broken/skein-${version}-linux-amd64.tar.gz admin@four`;
  assert.match(await laptop.run(`DOCKER_CONTEXT=skein-2 ${add} --dry-run`), /Swarm: a new one/);
  await refused(`${add} --context skein-2 --yes`, /four cannot reach three/);
  await third.run("ufw disable");
  await fourth.run("echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin && echo 'admin:open sesame' | chpasswd");
  const typist = "until grep -qs 'sudo password' typescript; do sleep 0.2; done; echo open sesame";
  assert.doesNotMatch(await laptop.run(`(${typist}) | script -qfec '${add} --context skein-2 --yes'`), /sesame/);
  assert.equal(await roles(), "four worker one manager three manager two manager");
  await fourth.run("docker swarm leave && docker swarm init");
  await refused("skein hosts add --yes admin@one root@four", /root@four belongs to another swarm/);
});

test("a manager is removed through its own context, which then leads to another", async () => {
  const remove = "skein hosts remove --context skein-2";
  await laptop.run(`${remove} --yes four`);
  await refused(`${remove} one`, /point the Docker context skein-2 to \w+.*confirm with --yes/s);
  const output = await laptop.run(`${remove} --yes admin@one`);
  assert.match(output, /Rotating the CA.*saved the swarm's state.*docker swarm unlock-key --rotate/s);
  assert.equal(await first.run("docker info -f '{{.Swarm.LocalNodeState}}'"), "inactive");
  assert.equal(await laptop.run("docker -c skein-2 node ls --format '{{.Hostname}}' | xargs"), "three two");
  assert.doesNotMatch(await laptop.run("cat .config/skein/logins.json"), /@one/);
});
