/** A daemon next to Debian's firewalld and ufw, which are unpacked and run only inside the lab's host. */
import assert from "node:assert/strict";
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { firewallCommands } from "../../src/base/net/firewall-advice.ts";
import { startDetached } from "../../src/base/process/process.ts";
import { inside } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { debianLatest } from "../support/debian-latest.ts";
import { flags } from "../support/flags.ts";
import { TestLab } from "../support/lab.ts";
import { copyUfw, DEFINE_UFW } from "../support/ufw.ts";
import { eventually } from "../support/wait.ts";

const packages = `firewalld python3-firewall python3-nftables python3-dbus python3-gi gir1.2-glib-2.0
  libgirepository-1.0-1 libglib2.0-0 dbus-daemon libdbus-1-3`;
const release = /^VERSION_CODENAME=(\w+)/m.exec(readFileSync("/etc/os-release", "utf8"))?.[1];
const tree = debianLatest("firewalld", packages.split(/\s+/), release);
const dir = mkdtempSync(join(tmpdir(), "firewalld-"));
const BUS = `unix:path=${dir}/bus`;
let lab: TestLab;

async function sh(script: string): Promise<string> {
  const { code, stdout, stderr } = await lab.in("host", "sh", "-ec", `PATH=${dir}:$PATH\n${DEFINE_UFW}\n${script}`);
  assert.equal(code, 0, `${script}: ${stdout}${stderr}`);
  return stdout;
}

const startInHost = (program: string, ...args: string[]) =>
  startDetached(inside(hostOf(lab.lab, "host").state, [join(dir, program), ...args]), join(dir, "log"));

/** Waits until `docker info` warns that exactly these ports are open over IPv6. */
const warnsOf = (ports: string | undefined) =>
  eventually(`the warning names ${ports}`, async () => {
    const warnings = await lab.ok("host", "info", "--format", "{{.Warnings}}");
    assert.doesNotMatch(warnings, /failed to (list|read)/);
    assert.equal(/restricts ports? (.*?) of the routing mesh only over IPv4/.exec(warnings)?.[1], ports);
    return true;
  });

before(async () => {
  const libraries = globSync(`${tree}/{usr/,}lib/*-linux-gnu`);
  const environment = [
    `DBUS_SYSTEM_BUS_ADDRESS=${BUS} PYTHONPATH=${tree}/usr/lib/python3/dist-packages`,
    `LD_LIBRARY_PATH=${libraries.join(":")} GI_TYPELIB_PATH=${globSync(`${tree}/usr/lib/*/girepository-1.0`)}`,
  ].join(" ");
  for (const [name, folder] of Object.entries({ firewalld: "sbin", "firewall-cmd": "bin", "dbus-daemon": "bin" })) {
    writeFileSync(join(dir, name), `#!/bin/sh\n${environment} exec ${tree}/usr/${folder}/${name} "$@"\n`, {
      mode: 0o755,
    });
  }
  process.env.PATH = `${dir}:${process.env.PATH}`;
  lab = await TestLab.up("fwd", "10.193.4.0/24", { names: ["host"] });
  await sh("ip addr add 2001:db8::1/64 dev eth0 nodad");
  await lab.swarm();
  await lab.ok("host", "service", "create", "-d", "--no-resolve-image", "-p", "443:80", "-p", "5432:80", "skein/hello");
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true });
});

test("a port that ufw allows is reported as open over IPv6, unless it is allowed only for some clients", async () => {
  await sh("iptables -A DOCKER-USER -i eth0 -p tcp -j DROP");
  await warnsOf("443/tcp, 5432/tcp");
  await sh(`${copyUfw()}\nufw allow from 2001:db8:7::/48 to any port 5432; ufw --force enable`);
  await warnsOf(undefined);
  await sh("ufw allow 443");
  await warnsOf("443/tcp");
});

test("the chain and the jump return after a flush", async () => {
  await sh("nft flush ruleset");
  await eventually("the jumps are back", () =>
    sh("iptables -C FORWARD -j DOCKER-USER; ip6tables -C FORWARD -j DOCKER-USER"),
  );
});

test("firewalld's reloads succeed, and keep the operator's rule in DOCKER-USER", async () => {
  await sh(
    `cp -a ${tree}/etc/firewalld ${dir}/etc; sed -i 's/^IPv6_rpfilter=.*/IPv6_rpfilter=no/' ${dir}/etc/firewalld.conf`,
  );
  writeFileSync(
    join(dir, "etc/direct.xml"),
    `<direct><chain ipv="ipv4" table="filter" chain="DOCKER-USER"/>
    <rule ipv="ipv4" table="filter" chain="DOCKER-USER" priority="0">-i eth0 -p tcp -j DROP</rule></direct>`,
  );
  writeFileSync(
    join(dir, "bus.conf"),
    `<busconfig><listen>${BUS}</listen><policy context="default">
    <allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/></policy></busconfig>`,
  );
  startInHost("dbus-daemon", "--nofork", `--config-file=${dir}/bus.conf`);
  await eventually("the bus listens", () => sh(`test -S ${dir}/bus`));
  const folders = [`--system-config=${dir}/etc`, `--default-config=${tree}/usr/lib/firewalld`];
  startInHost("firewalld", "--nofork", "--nopid", "--log-target=console", ...folders);
  await eventually("the bridge is in its zone", () =>
    sh(`cat ${dir}/log; firewall-cmd --zone=docker --query-interface=docker0`),
  );
  for (let round = 0; round < (flags.rounds ?? 72); round++) {
    await sh("firewall-cmd --reload; iptables -C DOCKER-USER -i eth0 -p tcp -j DROP");
    await eventually("the jump is back", () => sh("iptables -C FORWARD -j DOCKER-USER"));
  }
  assert.doesNotMatch(readFileSync(join(dir, "log"), "utf8"), /already exists/);
});

test("a port that firewalld allows is reported as open over IPv6", async () => {
  await warnsOf(undefined);
  await sh("firewall-cmd --add-service=https");
  await warnsOf("443/tcp");
});

test("a rich rule of firewalld restricts the published port that it names", async () => {
  await sh("iptables -F DOCKER-USER");
  const answers = (port: number) =>
    fetch(`http://${lab.host("host").address}:${port}/`, { signal: AbortSignal.timeout(2000) }).then(
      ({ ok }) => ok,
      () => false,
    );
  const allow = (source: string) =>
    sh(`firewall-cmd --add-rich-rule='rule family=ipv4 source address=${source} port port=5432 protocol=tcp accept'`);
  await eventually("the port is open while no rule names it", () => answers(5432));
  await allow("192.0.2.7");
  await eventually("the port is closed", async () => !(await answers(5432)));
  await eventually("the allowed service is open", () => answers(443));
  await allow("10.193.4.0/24");
  await eventually("the port is open to this client", () => answers(5432));
  assert.doesNotMatch(await lab.ok("host", "info", "--format", "{{.Warnings}}"), /cannot be evaluated|failed to apply/);
});

test("firewalld accepts the commands that open the swarm's ports, and admits the nodes before it denies others", async () => {
  const opening = { tcp: [2377], udp: [4789], esp: true, sources: ["192.0.2.1", "192.0.2.2"], isExclusive: true };
  await sh(`sudo() { "$@"; }\n${firewallCommands({ kind: "firewalld" }, opening).join("\n")}`);
  assert.match(
    await sh("nft list table inet firewalld"),
    /saddr 192\.0\.2\.2 tcp dport 2377 .*accept.*\ttcp dport 2377 drop/s,
  );
});
