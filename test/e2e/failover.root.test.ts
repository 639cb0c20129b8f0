/**
 * Hosts that fail without notice: their tasks stop getting new connections and are replaced, and no task is duplicated when the host
 * returns. The dispatcher's unit tests check the timeouts on virtual time, and bench/failover.ts measures them.
 */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { after, before, test } from "node:test";
import { signal } from "../../src/base/process/process.ts";
import { openNetNs } from "../../src/kernel/netns.ts";
import { tcpConnectIn } from "../../src/kernel/sockets/socket.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { setLink } from "../../src/lab/switch.ts";
import { dnatTargets } from "../support/consistency.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { longOnly } from "../support/long-form.ts";
import { Talk } from "../support/open-connections.ts";
import { consistently, eventually, HANG_TIMEOUT_MS, hold } from "../support/wait.ts";

/** More than the two heartbeat periods after which a host that does not respond is down. */
const FAST_FAILOVER_MS = 3_000;
/** Enough for a random load balancer to give each of three tasks one. */
const CONNECTIONS = 48;
let lab: TestLab;
const hosts = ["manager", "worker-1", "worker-2"];

before(async () => {
  lab = await TestLab.up("fov", "10.69.0.0/24", { images: ["basic", "web"] });
  await lab.swarm();
  await lab.ok("manager", "network", "create", "--driver", "overlay", "--attachable", "net");
  const options = ["--network", "net", "--publish", "8080:80", "--stop-grace-period", "2s", ...soonStable];
  await lab.ok("manager", "service", "create", "--quiet", "--name", "web", "--replicas", "3", ...options, "nginx");
  await lab.ok("manager", "run", "--detach", "--name", "box", "--network", "net", "skein/box", "sleep", "1000");
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
});

/** Returns the backends of a host's routing mesh load balancer. */
async function backends(host: string): Promise<string[]> {
  const sandbox = "--net=/run/docker/netns/ingress_sbox";
  const { stdout } = await lab.in(host, "nsenter", sandbox, "nft", "list", "chain", "ip", "skein-mesh", "tcp-8080");
  return dnatTargets(stdout);
}

/** Returns the nodes of the running tasks. */
async function running(): Promise<string[]> {
  const format = "{{.Node}} {{.CurrentState}}";
  const text = await lab.ok("manager", "service", "ps", "web", "--filter", "desired-state=running", "--format", format);
  return text.split("\n").flatMap((line) => (line.includes(" Running ") ? [line.split(" ")[0] ?? ""] : []));
}

async function resolved(): Promise<string[]> {
  const { stdout } = await lab.try("manager", "exec", "box", "nslookup", "tasks.web");
  return stdout.match(/(?<=^Address(?: \d+)?:\s+)\d+\.\d+\.\d+\.\d+(?=\s*$)/gm) ?? [];
}

const statuses = () => lab.ok("manager", "node", "ls", "--format", "{{.Status}}");
const areNodesReady = async () => (await statuses()) === "Ready\nReady\nReady";
const taskIds = () => lab.ok("manager", "service", "ps", "web", "--quiet", "--filter", "desired-state=running");

/** Waits until each host has a task and balances across all three. */
async function ready(): Promise<void> {
  await eventually("all nodes are ready", areNodesReady);
  await eventually("three tasks run", async () => (await running()).length === 3);
  if (new Set(await running()).size < 3) await lab.ok("manager", "service", "update", "--quiet", "--force", "web");
  await eventually("three tasks on three hosts", async () => new Set(await running()).size === 3);
  await eventually("three DNS records", async () => (await resolved()).length === 3);
  for (const host of hosts) await eventually("balanced", async () => (await backends(host)).length === 3);
}

async function taskAddress(host: string, network: string): Promise<string> {
  const task = await lab.ok(host, "ps", "--quiet", "--filter", "ancestor=nginx");
  return await lab.ok(host, "inspect", "--format", `{{.NetworkSettings.Networks.${network}.IPAddress}}`, task);
}

async function assertServes(host: string): Promise<void> {
  for (let i = 0; i < 30; i++) {
    using talk = new Talk(connect(8080, lab.host(host).address));
    assert.equal(await talk.ask(HANG_TIMEOUT_MS), "answered");
  }
}

/** Fails a host with `how`, and waits for the failover. */
async function lose(victim: string, how: () => void): Promise<void> {
  await ready();
  const [backend, record] = [await taskAddress(victim, "ingress"), await taskAddress(victim, "net")];
  assert.ok((await backends("manager")).includes(backend) && (await resolved()).includes(record));
  how();
  const isReplaced = (addresses: string[], lost: string) => addresses.length === 3 && !addresses.includes(lost);
  await eventually("replaced in the load balancer", async () => isReplaced(await backends("manager"), backend));
  await eventually("replaced in DNS", async () => isReplaced(await resolved(), record));
  await eventually("three tasks run elsewhere", async () => isReplaced(await running(), victim));
  assert.equal(await lab.ok("manager", "node", "inspect", "--format", "{{.Status.State}}", victim), "down");
  await assertServes("manager");
}

/** Waits until all hosts agree on three tasks and exactly three containers run. */
async function assertNoDuplicates(): Promise<void> {
  await eventually("three containers", async () => {
    const lists = await Promise.all(hosts.map((host) => lab.ok(host, "ps", "--quiet", "--filter", "ancestor=nginx")));
    return lists.join("\n").split("\n").filter(Boolean).length === 3;
  });
  await eventually("all hosts agree", async () => {
    const views = await Promise.all(hosts.map(backends));
    return (
      views.every((view) => view.length === 3 && view.join() === views[0]?.join()) && (await resolved()).length === 3
    );
  });
  await assertServes("worker-1");
}

/** Opens connections to all tasks: through the VIP from a container, and through the routing mesh from outside. */
async function openConnections(): Promise<{ vip: Talk[]; mesh: Talk[] }> {
  const { init } = hostOf(lab.lab, "manager").state;
  const pin = await lab.ok("manager", "inspect", "--format", "{{.NetworkSettings.SandboxKey}}", "box");
  const addresses = await lab.ok("manager", "service", "inspect", "--format", "{{json .Endpoint.VirtualIPs}}", "web");
  const vip = /"(10\.0\.1\.\d+)\/\d+"/.exec(addresses)?.[1] ?? "";
  using box = openNetNs(`/proc/${init.pid}/root${pin}`);
  const both = {
    vip: Array.from({ length: CONNECTIONS }, () => new Talk(tcpConnectIn(box, vip, 80))),
    mesh: Array.from(
      { length: CONNECTIONS },
      () => new Talk(connect({ host: lab.host("manager").address, port: 8080 })),
    ),
  };
  for (const [name, all] of Object.entries(both)) {
    const answers = await Promise.all(all.map((talk) => talk.ask(HANG_TIMEOUT_MS)));
    assert.deepEqual(new Set(answers), new Set(["answered"]), name);
  }
  return both;
}

test("a link goes down and comes back: connections to the lost task are closed, and the others stay open", async (t) => {
  const host = lab.host("worker-2");
  await ready();
  const open = await openConnections();
  await lose("worker-2", () => setLink(host, false));
  await eventually("idle clients see their connections close", () =>
    open.vip.some((talk) => talk.ended === "ECONNABORTED"),
  );
  for (const [name, all] of Object.entries(open)) {
    const answers = await Promise.all(all.map((talk) => talk.ask(HANG_TIMEOUT_MS)));
    const ends = Map.groupBy(answers, (answer) => answer);
    t.diagnostic(`${name}: ${[...ends].map(([end, list]) => `${list.length} ${end}`).join(", ")}`);
    assert.equal(ends.get("silent"), undefined, `${name}: none hangs`);
    assert.ok(ends.has("answered"), `${name}: tasks on other nodes keep responding`);
    assert.ok(
      answers.some((answer) => answer !== "answered"),
      `${name}: the lost task's connections are closed`,
    );
    for (const talk of all) talk[Symbol.dispose]();
  }
  setLink(host, true);
  await assertNoDuplicates();
});

test("a host that is cut off resolves a container's name for as long as it has a route to it", async () => {
  const host = lab.host("worker-2");
  await lab.ok("worker-2", "run", "--detach", "--name=cut", "--network=net", "skein/box", "sleep", "1000");
  const mac = await lab.ok("manager", "inspect", "--format={{.NetworkSettings.Networks.net.MacAddress}}", "box");
  const id = await lab.ok("manager", "network", "inspect", "--format={{.Id}}", "net");
  const overlay = `--net=/run/docker/netns/1-${id.slice(0, 10)}`;
  const hasRoute = async () =>
    (await lab.in("worker-2", "nsenter", overlay, "bridge", "fdb")).stdout.includes(`${mac} dev vxlan0 dst`);
  const resolves = async () =>
    /^Name:/m.test((await lab.try("worker-2", "exec", "cut", "timeout", "3", "nslookup", "-type=a", "box.")).stdout);
  await eventually("the name and the route are known", async () => (await resolves()) && (await hasRoute()));
  setLink(host, false);
  try {
    await consistently("the name resolves while its host is only suspected", resolves, 4_000);
    await eventually("the name is gone", async () => !(await resolves()));
    await eventually("the route is gone", async () => !(await hasRoute()));
  } finally {
    setLink(host, true);
  }
  await eventually(
    "it is reached by name",
    async () => (await lab.try("worker-2", "exec", "cut", "ping", "-c1", "-W1", "box")).code === 0,
  );
  await eventually("all nodes are ready", areNodesReady);
  await lab.ok("worker-2", "rm", "--force", "cut");
});

test("a host that is silent for 5 s keeps a task whose replacement is still starting", async () => {
  const ok = (...args: string[]) => lab.ok("manager", ...args);
  const where = "node.hostname==worker-1";
  const health = ["--env=NODE={{.Node.Hostname}}", "--health-cmd=test $NODE = worker-1", "--health-start-period=1h"];
  const options = ["--network=net", "--stop-signal=SIGKILL", "--health-interval=1s", ...health, ...soonStable];
  await ok(
    "service",
    "create",
    "--quiet",
    "--name=slow",
    "--constraint",
    where,
    ...options,
    "skein/box",
    "sleep",
    "1000",
  );
  await ok("service", "update", "--detach", "--constraint-rm", where, "slow");
  const tasks = () => ok("service", "ps", "--format={{.ID}} {{.DesiredState}}", "slow");
  const before = await tasks();
  setLink(lab.host("worker-1"), false);
  await hold("the length of the fault", 5_000).finally(() => setLink(lab.host("worker-1"), true));
  await eventually("all nodes are ready", areNodesReady);
  await eventually("only the old task is left", async () => (await tasks()) === before);
  const ping = () => lab.try("manager", "exec", "box", "ping", "-c1", "-W1", "tasks.slow");
  await eventually("it is reached by name", async () => (await ping()).code === 0);
  await ok("service", "rm", "slow");
});

test("conntrack keeps an idle connection for days in every namespace", async () => {
  const key = "/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established";
  const pin = await lab.ok("manager", "inspect", "--format", "{{.NetworkSettings.SandboxKey}}", "box");
  const filter = ["--quiet", "--filter", "label=com.docker.swarm.service.name=web"];
  const [task = ""] = (await lab.ok("manager", "ps", ...filter)).split("\n");
  const served = await lab.ok("manager", "inspect", "--format", "{{.NetworkSettings.SandboxKey}}", task);
  for (const place of [
    [],
    ...[pin, served, "/run/docker/netns/ingress_sbox"].map((at) => ["nsenter", `--net=${at}`]),
  ]) {
    const { stdout } = await lab.in("manager", ...place, "cat", key);
    assert.ok(Number(stdout) > 24 * 3600, `${place.join(" ")}: ${stdout}`);
  }
});

test("a frozen engine's task is replaced, and is stopped when the engine thaws", longOnly, async () => {
  const { daemon } = hostOf(lab.lab, "worker-1").state;
  assert.ok(daemon);
  await lose("worker-1", () => signal(daemon, "SIGSTOP"));
  signal(daemon, "SIGCONT");
  await assertNoDuplicates();
});

test("a short freeze withdraws the task while its node is still ready, and restarts nothing", async () => {
  await ready();
  const before = await taskIds();
  const { daemon } = hostOf(lab.lab, "worker-2").state;
  assert.ok(daemon);
  signal(daemon, "SIGSTOP");
  try {
    await eventually(
      "withdrawn",
      async () => (await backends("manager")).length === 2 && (await resolved()).length === 2,
    );
    await consistently("a host whose kernel responds is not down", areNodesReady, FAST_FAILOVER_MS);
  } finally {
    signal(daemon, "SIGCONT");
  }
  await ready();
  assert.equal(await taskIds(), before);
  await eventually("the stall is logged", () =>
    /this daemon stalled.* lateMs=\d{4}/.test(readFileSync(lab.host("worker-2").logFile, "utf8")),
  );
});

test("the manager's link is down for seconds: no task of the other nodes moves", async () => {
  await ready();
  const before = await taskIds();
  setLink(lab.host("manager"), false);
  try {
    await consistently("no node is down", areNodesReady, FAST_FAILOVER_MS + 1_000);
  } finally {
    setLink(lab.host("manager"), true);
  }
  await ready();
  assert.equal(await taskIds(), before);
});

test("etcd and containerd stall, as on a busy disk: the only manager stays leader, and healthy tasks stay", async () => {
  const ok = (...args: string[]) => lab.ok("manager", ...args);
  const checked = ["--health-cmd=true", "--health-interval=500ms", "--health-timeout=3s", "--health-retries=2"];
  const quick = ["--mode", "global", "--stop-signal", "SIGKILL", "--restart-condition", "none", ...soonStable];
  await ok("service", "create", "--quiet", "--name", "checked", ...checked, ...quick, "skein/box", "sleep", "1000");
  const taskOn = (host: string) => lab.ok(host, "ps", "--quiet", "--filter", "name=checked");
  const logs = () => hosts.map((host) => readFileSync(lab.host(host).logFile, "utf8"));
  const [before, task] = [logs(), await taskOn("manager")];
  // The first `info` queries containerd for its version.
  await ok("info");
  await lab.in("manager", "pkill", "-STOP", "-x", "etcd|containerd");
  const made = lab.try("manager", "secret", "create", "meanwhile", import.meta.filename);
  try {
    // The task's status report blocks on the store.
    await lab.ok("worker-1", "kill", await taskOn("worker-1"));
    const isHealthy = async () => (await ok("inspect", "--format", "{{.State.Health.Status}}", task)) === "healthy";
    await consistently("the task is healthy", isHealthy, 8_500);
    assert.equal(await statuses(), "Ready\nReady\nReady");
  } finally {
    await lab.in("manager", "pkill", "-CONT", "-x", "etcd|containerd");
  }
  assert.equal((await made).code, 0);
  await eventually("the killed task is known", async () => (await ok("service", "ps", "checked")).includes("Failed"));
  for (const [index, log] of logs().entries()) {
    assert.doesNotMatch(log.slice(before[index]?.length), /is no longer the leader|manager session closed/);
  }
  await ok("service", "rm", "checked");
  for (const host of hosts)
    await eventually(`its task on ${host} has stopped`, async () => (await taskOn(host)) === "");
});

test("an engine is killed and down for seconds: its tasks stay in place and remain reachable", async () => {
  await ready();
  const before = await lab.ok("worker-2", "ps", "--quiet", "--no-trunc");
  const address = await taskAddress("worker-2", "net");
  await killDaemon(lab, "worker-2");
  await eventually("withdrawn", async () => (await backends("manager")).length === 2);
  await consistently("a host whose kernel responds is not down", areNodesReady, FAST_FAILOVER_MS);
  // Keep the task from being replaced, however long the daemon takes to start.
  await lab.ok("manager", "service", "update", "--detach", "--label-add=skein.failover.delay=1h", "web");
  const ping = await lab.try("manager", "exec", "box", "ping", "-c", "3", "-i", "0.2", "-W", "2", address);
  assert.match(ping.stdout, / 0% packet loss/);
  await ensureDaemon(lab, "worker-2");
  await ready();
  await lab.ok("manager", "service", "update", "--detach", "--label-rm=skein.failover.delay", "web");
  assert.ok((await running()).includes("worker-2"), "its task was not replaced");
  assert.equal(await lab.ok("worker-2", "ps", "--quiet", "--no-trunc"), before);
});

test("a host dies", longOnly, async () => {
  const { host, state } = hostOf(lab.lab, "worker-2");
  const die = () => {
    signal(state.init, "SIGKILL");
    // The network namespace outlives the processes. Take the link down, because a dead host would not send resets.
    setLink(host, false);
  };
  await lose("worker-2", die);
});

test("the heartbeat period is configurable", async () => {
  const period = () => lab.ok("manager", "info", "--format", "{{.Swarm.Cluster.Spec.Dispatcher.HeartbeatPeriod}}");
  assert.equal(await period(), "1s");
  await lab.ok("manager", "swarm", "update", "--dispatcher-heartbeat", "5s");
  assert.equal(await period(), "5s");
});
