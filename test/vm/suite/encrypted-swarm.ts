/**
 * ESP and WireGuard networks in a full swarm: separate control and data links, a custom data path port, custom subnets
 * and MTUs, a recreated ingress network, and a third host behind NAT. The link is searched for the containers'
 * plaintext during every fault.
 */
// @user-mode
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { signal } from "../../../src/base/process/process.ts";
import { hostOf } from "../../../src/lab/lab.ts";
import { runCommand } from "../../../src/lab/process.ts";
import { cable, ensureDaemon, killDaemon } from "../../support/faults.ts";
import { TestLab } from "../../support/lab.ts";
import { eventually, hold } from "../../support/wait.ts";
import { addressOf, boxes, boxOf, type Flow, flood, marker, reaches, printLosses } from "../traffic.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const hosts = ["manager", "worker-1", "worker-2"] as const;
type Host = (typeof hosts)[number];
const networks = ["sealed", "tunnel"] as const;
type Net = (typeof networks)[number];
const ways = ["esp", "wireguard"] as const;
const dataAddress = { manager: "10.189.0.11", "worker-1": "10.189.0.12", "worker-2": "10.189.0.50" };

const dir = mkdtempSync(join(tmpdir(), "wire-"));
let lab: TestLab;
/** The link between the hosts' second interfaces. */
let data: Wire;

async function sh(line: string): Promise<{ out: string }> {
  const { code, stdout, stderr } = await runCommand(["sh", "-ec", line]);
  assert.equal(code, 0, stderr);
  return { out: stdout };
}

/**
 * The third host is behind a NAT gateway that admits gossip and replies. On the data link, it is reachable only after
 * it has sent first.
 */
const wires = (netns: (host: Host) => string) => `
ip link add vmd-data type bridge
ip link set vmd-data up
ip netns add gate
ip link add gate-c type veth peer name control netns gate
ip link add gate-d type veth peer name data netns gate
ip link add vmd-1 type veth peer name eth1 netns ${netns("manager")}
ip link add vmd-2 type veth peer name eth1 netns ${netns("worker-1")}
ip link set gate-c master skein-vmd up
for port in gate-d vmd-1 vmd-2; do ip link set $port master vmd-data up; done
ip -n ${netns("manager")} addr add ${dataAddress.manager}/24 dev eth1
ip -n ${netns("worker-1")} addr add ${dataAddress["worker-1"]}/24 dev eth1
for host in ${netns("manager")} ${netns("worker-1")}; do ip -n $host link set eth1 up; done
ip -n gate addr add 10.188.0.50/24 dev control
ip -n gate addr add ${dataAddress["worker-2"]}/24 dev data
ip -n gate link add inner type veth peer name eth1 netns ${netns("worker-2")}
ip -n gate addr add 192.168.77.1/24 dev inner
for device in lo control data inner; do ip -n gate link set $device up; done
ip netns exec gate sysctl -qw net.ipv4.ip_forward=1
ip -n ${netns("worker-2")} link set eth0 down
ip -n ${netns("worker-2")} addr add 192.168.77.2/24 dev eth1
ip -n ${netns("worker-2")} link set eth1 up
ip -n ${netns("worker-2")} route replace default via 192.168.77.1
ip netns exec gate nft -f - <<END
table ip gate {
  chain in {
    type nat hook prerouting priority dstnat
    iifname control meta l4proto { tcp, udp } th dport 7946 dnat to 192.168.77.2
  }
  chain out {
    type nat hook postrouting priority srcnat
    iifname inner masquerade random
  }
  chain forward {
    type filter hook forward priority filter
    iifname data ct state new drop
  }
}
END
`;

before(async () => {
  lab = await TestLab.up("vmd", "10.188.0.0/24", { hosts: hosts.length });
  await sh(wires((host) => lab.host(host).netns));
  data = new Wire({ dir, device: "vmd-data", run: sh }, marker);
  const { address } = lab.host("manager");
  const places = ["--advertise-addr", address, "--data-path-addr", dataAddress.manager, "--data-path-port", "4791"];
  await lab.ok("manager", "swarm", "init", ...places);
  const token = await lab.ok("manager", "swarm", "join-token", "-q", "worker");
  for (const [host, at] of [
    ["worker-1", lab.host("worker-1").address],
    ["worker-2", "10.188.0.50"],
  ] as const) {
    const own = ["--advertise-addr", at, "--data-path-addr", dataAddress[host]];
    await lab.joinSwarm(host, "--token", token, ...own, `${address}:2377`);
  }
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  await runCommand(["sh", "-c", "ip netns delete gate; ip link delete vmd-data"]);
  rmSync(dir, { recursive: true, force: true });
});

const reaching = (net: Net, from: Host, to: Host, size?: number) => reaches(lab, { net, from, to }, size);
/** Both directions on both networks. */
const flows = networks.flatMap((net): Flow[] => [
  { net, from: "manager", to: "worker-1" },
  { net, from: "worker-1", to: "manager" },
]);

test("containers of both networks reach each other, with MTU-sized packets", async () => {
  await using capture = await data.capture();
  const create = ["network", "create", "-d", "overlay", "--attachable"];
  const mtu = ["--opt", "com.docker.network.driver.mtu=1400"];
  await lab.ok("manager", ...create, ...mtu, "--subnet", "10.60.0.0/24", "--opt", "encrypted", "sealed");
  await lab.ok("manager", ...create, "--subnet", "10.61.0.0/24", "--opt", "encrypted=wireguard", "tunnel");
  for (const net of networks) {
    await boxes(lab, net, net === "sealed" ? ["manager", "worker-1"] : hosts);
    const size = net === "sealed" ? 1324 : 1370;
    const device = ["exec", boxOf(net, "manager"), "cat", "/sys/class/net/eth0/mtu"];
    assert.equal(await lab.ok("manager", ...device), String(size), net);
    await eventually(`${net}: worker-1 reaches the manager`, () => reaching(net, "worker-1", "manager"));
    assert.ok(await reaching(net, "manager", "worker-1", size));
    const [{ Encryption }] = JSON.parse(await lab.ok("manager", "network", "inspect", net));
    const peer = Encryption.Peers.find(({ IP }: { IP: string }) => IP === dataAddress["worker-1"]);
    assert.ok(peer?.SendKey && peer.ReceiveKey, JSON.stringify(Encryption));
  }
  assertEncrypted("first packets", await capture.count(), ways);
});

test("behind NAT, ESP is refused with the reason and WireGuard works", async () => {
  const { stderr } = await lab.try("worker-2", "run", "--rm", "--network", "sealed", "skein/box", "true");
  assert.match(stderr, /ESP with AES-GCM missing on this node: .* behind NAT, .*encrypted=wireguard/);
  await using capture = await data.capture();
  await eventually("the host behind the gate reaches others", () => reaching("tunnel", "worker-2", "manager"));
  assert.ok(await reaching("tunnel", "manager", "worker-2"));
  await eventually("and the other one", () => reaching("tunnel", "worker-1", "worker-2"));
  assertEncrypted("behind a translation", await capture.count(), ["wireguard"]);
});

const faults: Record<string, () => Promise<unknown>> = {
  "an engine is killed and started again": async () => {
    await killDaemon(lab, "worker-1");
    await hold("the daemon is down", 2000);
    await ensureDaemon(lab, "worker-1");
  },
  "the manager is killed and started again": async () => {
    await killDaemon(lab, "manager");
    await ensureDaemon(lab, "manager");
  },
  "the firewall is flushed": () => lab.in("worker-1", "nft", "flush", "ruleset"),
  "the firewall is flushed while the engine is dead": async () => {
    await killDaemon(lab, "worker-1");
    await lab.in("worker-1", "nft", "flush", "ruleset");
    await hold("the daemon is down", 2000);
    await ensureDaemon(lab, "worker-1");
  },
  "a host comes and goes in gossip, and its data path stays": async () => {
    for (let turn = 0; turn < 3; turn++) {
      cable(lab, "worker-1", false);
      await hold("the link is down", 5000);
      cable(lab, "worker-1", true);
      await hold("the link is up", 3000);
    }
  },
  "a host has lost its keys": () => lab.in("worker-1", "ip", "xfrm", "state", "flush"),
  "a host has lost its policies": () => lab.in("worker-1", "ip", "xfrm", "policy", "flush"),
};
for (const [what, happens] of Object.entries(faults)) {
  test(`no plaintext: ${what}`, async () => {
    await using capture = await data.capture();
    const stop = await flood(lab, flows);
    await happens();
    await hold("traffic flows after the fault", 2000);
    for (const net of networks) await eventually(`${net} is back`, () => reaching(net, "manager", "worker-1"));
    printLosses(what, await stop());
    assertEncrypted(what, await capture.count(), ways);
  });
}

test("plain VXLAN is dropped on arrival and counted, and its sender is reported", async () => {
  const inspect = async () => JSON.parse(await lab.ok("manager", "network", "inspect", "sealed"))[0];
  const { Options, Encryption } = await inspect();
  const vni = Number(Options["com.docker.network.driver.overlay.vxlanid_list"]);
  const packet = `08000000${vni.toString(16).padStart(6, "0")}00`.padEnd(200, "0");
  // Send from a host that may send VXLAN but is not on this network.
  const send = `const s = require("dgram").createSocket("udp4");
    s.send(Buffer.from("${packet}", "hex"), 4791, "${dataAddress.manager}", () => s.close());`;
  const { code, stderr } = await lab.in("worker-2", process.execPath, "-e", send);
  assert.equal(code, 0, stderr);
  const refused = Encryption.PacketsRefused + 1;
  await eventually("it is counted", async () => (await inspect()).Encryption.PacketsRefused === refused);
  const skein = ["bin/skein", "show", "--host", `unix://${lab.host("manager").socket}`, "network", "sealed"];
  const { stdout } = await runCommand(skein);
  assert.match(
    stdout,
    new RegExp(`ESP; plaintext: .* ${refused} refused, recently from .*${dataAddress["worker-2"]} \\(1\\)`),
  );
});

test("a recreated ingress network encrypts mesh traffic between hosts", async () => {
  await runCommand(["sh", "-c", `echo y | docker -H unix://${lab.host("manager").socket} network rm ingress`]);
  const create = ["network", "create", "-d", "overlay", "--ingress", "--opt", "encrypted", "ingress"];
  await eventually("ingress is gone", async () => (await lab.try("manager", ...create)).code === 0);
  const there = ["--constraint", "node.hostname==worker-1", "--publish", "8080:80"];
  await lab.ok("manager", "service", "create", "-d", "--no-resolve-image", "--name", "web", ...there, "skein/hello");
  await using capture = await data.capture();
  const url = `http://${lab.host("manager").address}:8080/cgi-bin/index.cgi?${marker}`;
  const ask = async () => (await runCommand(["curl", "-s", "-m", "5", url])).stdout.startsWith("Hello from");
  await eventually("the service answers by the manager's host", ask);
  for (let i = 0; i < 5; i++) assert.ok(await ask());
  assertEncrypted("ingress", await capture.count());
  await lab.ok("manager", "service", "rm", "web");
});

test("a removed node is cut off from WireGuard immediately, and all keys of ESP change without a lost packet", async () => {
  await using capture = await data.capture();
  const stop = await flood(lab, flows);
  const keys = async () =>
    (await lab.in("manager", "sh", "-c", "ip xfrm state list | grep -o 'spi 0x[0-9a-f]*'")).stdout;
  const before = new Set((await keys()).split("\n").filter(Boolean));
  assert.ok(before.size > 0);
  // Freeze the node's engine, so that it does not react to its removal.
  const there = await addressOf(lab, "tunnel", "manager");
  const sandbox = ["inspect", "-f", "{{.NetworkSettings.SandboxKey}}", boxOf("tunnel", "worker-2")];
  const inside = await lab.ok("worker-2", ...sandbox);
  const heard = async () =>
    (await lab.in("worker-2", "nsenter", `--net=${inside}`, "ping", "-c1", "-W1", there)).code === 0;
  const { daemon } = hostOf(lab.lab, "worker-2").state;
  assert.ok(daemon);
  signal(daemon, "SIGSTOP");
  await hold("the daemon is frozen", 10_000);
  assert.ok(await heard(), "while it belongs to the swarm");
  await lab.ok("manager", "node", "rm", "--force", "worker-2");
  const removed = performance.now();
  await eventually("the removed node is cut off", async () => !(await heard()));
  console.log(`cut off from WireGuard ${Math.round(performance.now() - removed)} ms after the removal`);
  const isNew = async () => (await keys()).split("\n").every((spi) => !before.has(spi));
  await eventually("all keys have changed", isNew, 240_000);
  const counts = await stop();
  printLosses("a node is removed", counts);
  assert.deepEqual(
    counts.map(({ lost }) => lost),
    [0, 0, 0, 0],
  );
  assertEncrypted("a removed node", await capture.count(), ways);
});
