/**
 * A swarm that encrypts by default: who may join, what crosses the link, and the features that depend on `ingress`. User-mode
 * Linux lacks the hook that keeps the client's address; `default-encryption-mesh.ts` tests that.
 */
// @user-mode
// @slowed-clock
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { runCommand } from "../../../src/lab/process.ts";
import { doctorReport, dropOnInput, pathWarnings } from "../../support/doctor.ts";
import { cable, ensureDaemon, killDaemon } from "../../support/faults.ts";
import { TestLab } from "../../support/lab.ts";
import { eventually } from "../../support/wait.ts";
import { boxes, boxOf, flood, marker, reaches } from "../traffic.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const PORT = 8080;
const pair = ["manager", "worker-1"];
const flow = { net: "app", from: "manager", to: "worker-1" };
const dir = mkdtempSync(join(tmpdir(), "wire-"));
let lab: TestLab;
let wire: Wire;

const docker = (...args: string[]) => lab.ok("manager", ...args);
const address = (host: string) => lab.host(host).address;
const skein = (...args: string[]) => runCommand(["bin/skein", ...args, "-H", `unix://${lab.host("manager").socket}`]);
const optionOf = (network: string) => docker("network", "inspect", "-f", '{{index .Options "encrypted"}}', network);
const tasks = () => docker("service", "ps", "-q", "--filter", "desired-state=running", "web");

async function tryJoin(host: string) {
  const token = await docker("swarm", "join-token", "-q", "worker");
  return await lab.try(host, "swarm", "join", "--token", token, `${address("manager")}:2377`);
}

/** Requests the published port from a host's own namespace, so that only the mesh's traffic crosses the link. */
async function isServed(host: string): Promise<boolean> {
  const url = `http://${address(host)}:${PORT}/`;
  return (
    (await lab.in(host, "curl", "-sf", "-m", "5", "-H", `Cookie: ${marker.toString().repeat(100)}`, url)).code === 0
  );
}

before(async () => {
  const settings = { "swarm-default-encryption": "wireguard" };
  lab = await TestLab.up("encdef", "10.81.1.0/24", { hosts: 2, settings });
  const run = async (line: string) => ({ out: (await runCommand(["sh", "-c", line])).stdout });
  wire = new Wire({ dir, device: lab.lab.spec.bridge, run }, marker);
  await docker("swarm", "init", "--advertise-addr", address("manager"));
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

test("a host is refused while the port is blocked at either end, and leaves no node", async () => {
  for (const [host, rule, ends] of [
    ["worker-1", "udp dport 51872", /from the manager \(\S+\) to this host \(\S+\)\. Allow/],
    ["manager", "udp dport 51872 ct state new", /blocked from this host \(\S+\) to the manager \(\S+\)\. Allow/],
  ] as const) {
    await using _ = await dropOnInput(lab, host, rule);
    const { code, stderr } = await tryJoin("worker-1");
    assert.notEqual(code, 0);
    assert.match(stderr, /UDP port 51872 is blocked/);
    assert.match(stderr, ends);
  }
  assert.equal(await docker("node", "ls", "--format", "{{.Hostname}}"), "manager");
});

test("a host whose firewall passes only replies joins as a node behind NAT", async () => {
  await using _ = await dropOnInput(lab, "worker-1", "ct state new");
  assert.equal((await tryJoin("worker-1")).stderr, "");
  await eventually("gossip passes", async () =>
    (await docker("network", "inspect", "-f", "{{.Peers}}", "ingress")).includes(
      await docker("node", "inspect", "-f", "{{.Status.Addr}}", "worker-1"),
    ),
  );
  assert.match((await lab.try("manager", "node", "promote", "worker-1")).stderr, /behind NAT or a firewall/);
});

test("a host that has left can join again at once", async () => {
  await lab.ok("worker-1", "swarm", "leave");
  await docker("node", "rm", "--force", "worker-1");
  assert.equal((await tryJoin("worker-1")).stderr, "");
});

test("ingress and new networks carry no plaintext, and the doctor finds nothing", async () => {
  await using capture = await wire.capture();
  await docker("network", "create", "-d", "overlay", "--attachable", "app");
  assert.deepEqual([await optionOf("ingress"), await optionOf("app")], ["wireguard", "wireguard"]);
  await boxes(lab, "app", pair);
  await docker(
    ...["service", "create", "--detach", "--no-resolve-image", "--name=web", "--network=app", `--publish=${PORT}:80`],
    ...["--placement-pref=spread=node.id", "--constraint=node.role==worker", "skein/hello"],
  );
  await eventually("the mesh reaches the other host", () => isServed("manager"));
  await eventually("full packets pass", () => reaches(lab, flow, 1370));
  const { checks, texts } = await doctorReport(lab, "manager");
  assert.deepEqual(
    texts.filter((text) => /^(data-path|gossip|mtu|host|forwarding)/.test(text)),
    [],
  );
  const path = checks.find(({ check }) => check === "data-path");
  assert.match(`${path?.status} ${path?.detail}`, /^ok 2 paths probed through WireGuard on UDP port 51872/);
  assertEncrypted("mesh and overlay", await capture.count(), ["wireguard"]);
});

test("a port that is blocked later is a problem that trace explains, and no task moves", async () => {
  const trace = () => skein("trace", boxOf("app", "manager"), "web:80");
  const working = await trace();
  assert.equal(working.code, 0, working.stdout + working.stderr);
  const before = await tasks();
  {
    await using _ = await dropOnInput(lab, "worker-1", "udp dport 51872");
    await eventually("the block is reported", async () =>
      (await pathWarnings(lab, "manager")).some((warning) => warning.includes("UDP port 51872")),
    );
    assert.match((await trace()).stdout, /UDP port 51872/);
    const refused = await skein("swarm", "encryption", "wireguard");
    assert.match(refused.stderr, /UDP port 51872 of worker-1 is not reachable from manager/);
  }
  await eventually("the mesh works again", () => isServed("manager"));
  assert.equal(await tasks(), before);
});

test("traffic continues while a daemon restarts", async () => {
  const before = await tasks();
  await using capture = await wire.capture();
  const stop = await flood(lab, [flow]);
  for (const host of pair) {
    await killDaemon(lab, host);
    assert.ok(await isServed("manager"), `without the daemon of ${host}`);
    await ensureDaemon(lab, host);
    assert.ok(await isServed("manager"), `after the restart of ${host}`);
  }
  assert.equal((await stop())[0]?.lost, 0);
  await eventually("the task is the same", async () => (await tasks()) === before);
  assertEncrypted("restarts", await capture.count(), ["wireguard"]);
});

test("a policy applies across the tunnel", async () => {
  const connects = async () =>
    (await lab.try("manager", "exec", boxOf("app", "manager"), "wget", "-qO-", "-T3", "http://web/")).code === 0;
  await eventually("the container connects", connects);
  await docker("service", "update", "--detach", "--label-add", "skein.policy.80.from=nobody", "web");
  await eventually("the policy refuses it", async () => !(await connects()));
  await docker("service", "update", "--detach", "--label-rm", "skein.policy.80.from", "web");
  await eventually("the container connects again", connects);
});

test("the mesh follows a drain, and a host that is lost and returns", async () => {
  const runsOn = (host: string) =>
    eventually(`web runs on ${host}`, async () => {
      const format = ["--filter", "desired-state=running", "--format", "{{.Node}} {{.CurrentState}}"];
      return (await docker("service", "ps", ...format, "web")).startsWith(`${host} Running`);
    });
  await using capture = await wire.capture();
  await docker("node", "update", "--availability", "pause", "manager");
  await docker("service", "update", "--detach", "--constraint-rm", "node.role==worker", "web");
  await runsOn("worker-1");
  await docker("node", "update", "--availability", "active", "manager");
  cable(lab, "worker-1", false);
  await runsOn("manager");
  await eventually("the remaining host serves", () => isServed("manager"));
  cable(lab, "worker-1", true);
  await eventually("the host is back", async () => !(await docker("node", "ls")).includes("Down"));
  await eventually("the host that returned forwards", () => isServed("worker-1"));
  await docker("node", "update", "--availability", "drain", "manager");
  await runsOn("worker-1");
  await eventually("the drained host forwards", () => isServed("manager"));
  await docker("node", "update", "--availability", "active", "manager");
  assertEncrypted("a lost host and a drain", await capture.count(), ["wireguard"]);
});

test("a lower path MTU is discovered", async () => {
  await using _ = await dropOnInput(lab, "worker-1", "meta length > 1400");
  // A daemon probes the paths when it starts, and otherwise every two minutes.
  await killDaemon(lab, "manager");
  await ensureDaemon(lab, "manager");
  await eventually("the container's MTU has fallen", async () => {
    return (await docker("exec", boxOf("app", "manager"), "cat", "/sys/class/net/eth0/mtu")) === "1270";
  });
  await eventually("full packets pass", () => reaches(lab, flow, 1270));
});

test("a network can opt out, and the default can be changed", async () => {
  const create = (name: string, ...args: string[]) => docker("network", "create", "-d", "overlay", ...args, name);
  await create("open", "--attachable", "--opt", "skein.encrypted=false");
  await using capture = await wire.capture();
  await boxes(lab, "open", pair);
  await eventually("the open network works", () => reaches(lab, { ...flow, net: "open" }));
  assert.ok((await capture.count()).marked > 0, "the capture finds plaintext");
  assert.match((await skein("swarm", "encryption", "none")).stdout, /are not encrypted by default/);
  await create("between");
  const { stdout, stderr } = await skein("swarm", "encryption", "wireguard");
  assert.match(stdout, /encrypted with WireGuard by default.*unencrypted:\n {2}between\n {2}open\n/s, stderr);
  await create("later");
  assert.deepEqual([await optionOf("between"), await optionOf("later")], ["", "wireguard"]);
});
