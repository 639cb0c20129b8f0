/** Follows docs/reference/layouts.md: joins through NAT, new addresses, a VPN, keepalived and HAProxy. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { after, before, test } from "node:test";
import type { NetNs } from "../../src/kernel/types.ts";
import { debianLatest } from "../support/debian-latest.ts";
import { doctorReport, dropOnInput } from "../support/doctor.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { enter, Internet, publicIp, shellIn } from "../support/internet.ts";
import { TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

const packages = `keepalived libnl-3-200 libnl-genl-3-200 libsnmp40 libsensors5 libpci3 libwrap0 libnftnl11 libglib2.0-0
  haproxy liblua5.3-0 libopentracing-c-wrapper0 libopentracing1 openvpn liblzo2-2 libpkcs11-helper1`.split(/\s+/);
const programs = debianLatest("layouts", packages, "bookworm");
const scratch = mkdtempSync(`${tmpdir()}/layouts-`);
const PRIVATE = "10.239.11.2";
let lab: TestLab;
let net: Internet;
let a: NetNs;
let b: NetNs;
let cloud: NetNs;

const info = (host: string, field: string) => lab.ok(host, "info", "--format", `{{${field}}}`);
const joinAt = async (manager: string, ...args: string[]) =>
  lab.ok("b", "swarm", "join", "--token", await lab.ok("a", "swarm", "join-token", "-q", "worker"), ...args, manager);
const join = (...args: string[]) => joinAt(publicIp(11), ...args);
/** The only task is on b, so a response from a has crossed the overlay. */
const serves = (url = `${publicIp(11)}:8080`) =>
  eventually(`${url} responds`, () => shellIn(net.core, `curl --noproxy '*' -fsm2 ${url}`));

const waitsForProbe = () =>
  eventually("the task waits", async () =>
    (await lab.ok("a", "service", "ps", "--no-trunc", "web")).includes("no manager has reached 1 node"),
  );

async function leave() {
  const id = await info("b", ".Swarm.NodeID");
  await lab.ok("b", "swarm", "leave");
  await lab.ok("a", "node", "rm", "--force", id);
}

async function assertFinding(code: string, expected: RegExp) {
  const { findings } = await doctorReport(lab, "a");
  const text = findings.map((one) => `${one.code}: ${one.what}. ${one.why} ${one.remedy}`).join("\n");
  assert.match(text, new RegExp(`^${code}: .*${expected.source}`, "m"));
  assert.doesNotMatch(text, /port-closed|gossip-incomplete/);
}

function start(ns: NetNs, program: string, ...args: string[]): AsyncDisposable {
  const triplet = `${process.arch === "arm64" ? "aarch64" : "x86_64"}-linux-gnu`;
  const libraries = `LD_LIBRARY_PATH=${programs}/usr/lib/${triplet}:${programs}/lib/${triplet}`;
  const child = spawn("env", [libraries, ...enter(ns), `${programs}/usr/sbin/${program}`, ...args], {
    stdio: ["ignore", "ignore", "inherit"],
  });
  const exited = once(child, "exit");
  return {
    async [Symbol.asyncDispose]() {
      child.kill();
      await exited;
    },
  };
}

function documented(program: string): string {
  const text = readFileSync("docs/reference/layouts.md", "utf8").split(`\`\`\`${program}\n`)[1]?.split("```")[0];
  assert.ok(text);
  writeFileSync(`${scratch}/${program}`, text);
  return `${scratch}/${program}`;
}

before(async () => {
  lab = await TestLab.up("layout", "10.239.10.0/24", { names: ["a", "b"] });
  net = new Internet(lab);
  [a, b] = [net.host("a"), net.host("b")];
  cloud = await net.site("10.239.11.1", publicIp(2), { [publicIp(12)]: PRIVATE });
  await net.connect(a, "10.239.12.2", await net.site("10.239.12.1", publicIp(3), { [publicIp(11)]: "10.239.12.2" }));
  await net.connect(b, PRIVATE, cloud);
  await lab.ok("a", "swarm", "init");
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  net?.[Symbol.dispose]();
  rmSync(scratch, { recursive: true });
});

test("a node that reaches another on a private network keeps its private address", async () => {
  await shellIn(
    a,
    `ip link add side up type veth peer name side netns ${lab.host("b").netns}; ip route add 10.239.13.2 dev side`,
  );
  await shellIn(b, "ip link set side up; ip addr add 10.239.13.2/32 dev side; ip route add 10.239.12.2 dev side");
  await assert.rejects(join(), /joined the swarm, but gets no task on an overlay network/);
  assert.equal(await info("b", ".Swarm.NodeAddr"), PRIVATE);
  await shellIn(a, "ip link del side");
});

test("a manager that advertises its private address is named", async () => {
  await assertFinding("manager-address", /10\.239\.12\.2.*203\.0\.113\.11.*--force-new-cluster/);
  await leave();
  await lab.ok("a", "swarm", "init", "--force-new-cluster", "--advertise-addr", publicIp(11));
  const web = ["--name", "web", "--constraint", "node.hostname==b", "--stop-grace-period", "0s", "-p", "8080:80"];
  await lab.ok("a", "service", "create", "--detach", ...web, "skein/hello");
});

test("an explicit address is reported and kept, until a join with a valid token gives one that works", async () => {
  await assert.rejects(join("--advertise-addr", PRIVATE), /repeat this command with --advertise-addr 203\.0\.113\.12/);
  const expected = /10\.239\.11\.2, but does at 203\.0\.113\.12.*--advertise-addr 203\.0\.113\.12/;
  await eventually("docker info warns", async () => assert.match(await info("b", ".Warnings"), expected) ?? true);
  await assertFinding("address-wrong", expected);
  await waitsForProbe();
  const id = await info("b", ".Swarm.NodeID");
  const wrong = (await lab.ok("a", "swarm", "join-token", "-q", "worker")).replace(/.$/, (last) =>
    last === "a" ? "b" : "a",
  );
  for (const args of [[""], [PRIVATE], ["nonsense"], ["10.239.12.2"], [publicIp(12), "--token", wrong]])
    await assert.rejects(join("--advertise-addr", ...args), /already part of a swarm/);
  await join("--advertise-addr", publicIp(12));
  await serves();
  assert.equal(await info("b", ".Swarm.NodeID"), id);
  assert.doesNotMatch(await info("b", ".Warnings"), /advertised/);
  await leave();
});

test("the printed join command works between two clouds, on a host with several addresses", async () => {
  await shellIn(b, "ip addr add 10.239.11.3/24 dev eth0");
  await join();
  assert.equal(await info("b", ".Swarm.NodeAddr"), publicIp(12));
  await serves();
  await eventually("the doctor reports NAT and plaintext", async () => {
    const { notes, texts } = await doctorReport(lab, "a");
    assert.match(notes.join("\n"), /b: it advertises 203\.0\.113\.12, which NAT/);
    assert.match(texts.join("\n"), /unencrypted overlay traffic goes to public addresses/);
    return true;
  });
});

test("HAProxy serves while one node's port is unreachable", async () => {
  await using _ = start(net.core, "haproxy", "-f", documented("haproxy"));
  await serves(publicIp(1));
  await shellIn(net.core, `ip route add unreachable ${publicIp(12)}`);
  await shellIn(net.core, `for i in 1 2 3 4; do curl --noproxy '*' -fs ${publicIp(1)}; done`);
  await shellIn(net.core, `ip route del ${publicIp(12)}`);
  await leave();
});

test("behind a masquerading router the node reports both addresses, and works over a VPN", async () => {
  await net.connect(b, PRIVATE, await net.site("10.239.11.1", publicIp(4)));
  await assert.rejects(
    join(),
    /come from 203\.0\.113\.4, so it seems to be behind NAT.*skein swarm encryption wireguard/,
  );
  await waitsForProbe();
  await assertFinding("address-unreachable", /10\.239\.11\.2, nor at 203\.0\.113\.4.*VPN/);
  const tunnel = ["--dev", "vpn0", "--dev-type", "tun", "--tun-mtu", "1380", "--topology", "subnet", "--ping", "1"];
  await using _a = start(a, "openvpn", ...tunnel, "--ifconfig", "10.239.14.1", "255.255.255.0");
  await using _b = start(
    b,
    "openvpn",
    ...tunnel,
    "--ifconfig",
    "10.239.14.2",
    "255.255.255.0",
    "--remote",
    publicIp(11),
  );
  await eventually("the VPN is up", () => shellIn(b, "busybox ping -c1 -W1 10.239.14.1"));
  await lab.ok("a", "swarm", "init", "--force-new-cluster", "--advertise-addr", "vpn0");
  await joinAt("10.239.14.1", "--advertise-addr", "vpn0");
  await serves();
  await leave();
});

test("a new node gets its tasks once a firewall lets the probe pass, and keeps them when it closes again", async () => {
  await net.connect(a, publicIp(21));
  await net.connect(b, publicIp(22));
  await lab.ok("a", "swarm", "init", "--force-new-cluster");
  {
    await using _ = await dropOnInput(lab, "b", "tcp dport 7946");
    await assert.rejects(joinAt(publicIp(21)), /Allow TCP and UDP port 7946/);
    await killDaemon(lab, "b");
    await ensureDaemon(lab, "b");
    await eventually("docker info warns", async () => /gets no task on an overlay/.test(await info("b", ".Warnings")));
    await waitsForProbe();
  }
  await serves(`${publicIp(21)}:8080`);
  const task = await lab.ok("b", "ps", "-q");
  await using _ = await dropOnInput(lab, "b", "tcp dport 7946");
  await killDaemon(lab, "b");
  await ensureDaemon(lab, "b");
  await lab.ok("a", "service", "scale", "web=2");
  assert.ok((await lab.ok("b", "ps", "-q")).includes(task));
  await lab.ok("a", "service", "scale", "--detach", "web=1");
  await leave();
});

test("keepalived's address serves the mesh from either node", async () => {
  await joinAt(publicIp(21));
  const keepalived = (ns: NetNs) =>
    start(
      ns,
      "keepalived",
      "-nP",
      "-f",
      documented("keepalived"),
      "-p",
      `${scratch}/${ns.fd}.pid`,
      "-r",
      `${scratch}/${ns.fd}-vrrp.pid`,
    );
  await using first = keepalived(a);
  await serves(`${publicIp(100)}:8080`);
  await using _ = keepalived(b);
  await first[Symbol.asyncDispose]();
  await serves(`${publicIp(100)}:8080`);
  assert.match(await shellIn(b, "ip -4 addr show eth0"), /113\.100/);
});

test("a worker follows the only manager to a new address", async () => {
  await net.connect(a, publicIp(31));
  await eventually(
    "it has a session",
    async () => (await info("b", ".Swarm.RemoteManagers")).match(/[\d.]+(?=:2377)/g)?.join() === publicIp(31),
  );
  await serves(`${publicIp(31)}:8080`);
});

test("one of two managers takes a new address while it still has the old one", async () => {
  const status = () =>
    lab.try("a", "node", "inspect", "-f", "{{.ManagerStatus.Addr}} {{.ManagerStatus.Reachability}}", "b");
  await lab.ok("a", "node", "promote", "b");
  await eventually("b is a manager", async () => (await lab.try("b", "node", "ls")).code === 0);
  await shellIn(b, `ip addr add ${publicIp(32)}/24 dev eth0`);
  const token = await lab.ok("b", "swarm", "join-token", "-q", "manager");
  await lab.ok("b", "swarm", "join", "--token", token, "--advertise-addr", publicIp(32), publicIp(22));
  await eventually("it has moved", async () => (await status()).stdout.trim() === `${publicIp(32)}:2377 reachable`);
  await serves(`${publicIp(31)}:8080`);
});
