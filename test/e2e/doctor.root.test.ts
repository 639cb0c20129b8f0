/**
 * The data path check, `skein doctor` and the reasons of failed tasks, in a swarm of two Skein nodes and a Docker node.
 * `--long` lengthens the run under load and adds the slower faults.
 */
import assert from "node:assert/strict";
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { engineRequest, call } from "../../src/base/engine-client.ts";
import type { StoredEvent } from "../../src/engine/event-types.ts";
import type { Finding } from "../../src/diagnostics/health/types.ts";
import type { NodeRow, ServiceRow } from "../../src/diagnostics/rows/types.ts";
import { setClock } from "../../src/lab/clock.ts";
import { runCommand } from "../../src/lab/process.ts";
import { doctorReport, dropOnInput, pathWarnings, skeinDoctor, watchRows } from "../support/doctor.ts";
import { cable, ensureDaemon, killDaemon } from "../support/faults.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { roundCount } from "../support/long-form.ts";
import { consistently, eventually } from "../support/wait.ts";
import { markedSpec } from "../support/marked-spec.ts";
import { random } from "../support/random.ts";
import { openNetNs } from "../../src/kernel/netns.ts";
import { brokenOffload, filterIn, namespaceOf } from "../support/trace.ts";

const minutes = roundCount(0, 10);
const long = { skip: minutes === 0 && "runs with --long" };
const dir = mkdtempSync(join(tmpdir(), "doctor-"));
let lab: TestLab;

before(async () => {
  const settings = { "metrics-addr": "127.0.0.1:9323" };
  lab = await TestLab.up("drpath", "10.159.0.0/24", { dockerd: ["worker-2"], settings });
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
  rmSync(dir, { recursive: true, force: true });
});

const manager = (...args: string[]) => lab.ok("manager", ...args);
const create = (name: string, ...args: string[]) =>
  manager("service", "create", "--detach", "--no-resolve-image", "--stop-grace-period", "0s", "--name", name, ...args);
const on = (host: string) => ["--constraint", `node.hostname==${host}`];
const address = (host: string) => lab.host(host).address;
const errorOf = (service: string, pattern: RegExp) =>
  eventually(`${service} shows ${pattern}`, async () => {
    const errors = await manager("service", "ps", "--no-trunc", "--format", "{{.Error}}", service);
    return errors.split("\n").find((error) => pattern.test(error));
  });
const metrics = async (host: string) => (await lab.in(host, "curl", "-sf", "http://127.0.0.1:9323/metrics")).stdout;

async function pathEvents(host: string): Promise<string[]> {
  const events = await engineRequest({ kind: "unix", path: lab.host(host).socket }, "/skein/v1/events?about=path_");
  return (events as StoredEvent[]).map(({ type, action, attributes: { name, peer = "", direction = "" } }) =>
    [type, action, name, peer, direction].filter(Boolean).join(" "),
  );
}

const allPathsChecked = () =>
  eventually("both Skein nodes check two paths", async () => {
    const pages = [await metrics("manager"), await metrics("worker-1")];
    return pages.every((page) => page.includes("\nskein_data_paths 2\n"));
  });

test("outside a swarm, it checks the host", async () => {
  const { code, stdout } = await skeinDoctor(lab, "manager");
  assert.match(stdout, /^Checked host manager\.\n/);
  assert.match(stdout, /\nKernel +ok +Linux \d/);
  assert.match(stdout, /\nPackages +ok /);
  assert.doesNotMatch(stdout, /Quorum/);
  assert.match(stdout, /\nNo findings\.\n$/);
  assert.equal(code, 0);
});

test("a healthy swarm under load gives no finding, also across a daemon restart", async () => {
  await lab.swarm();
  await manager("network", "create", "-d", "overlay", "--attachable", "app");
  const web = ["--name", "web", "--network", "app", "--publish", "8080:80", ...on("worker-1"), "skein/hello"];
  await manager("service", "create", "--quiet", "--no-resolve-image", ...soonStable, ...web);
  const requests = "while :; do wget -qO /dev/null http://web/ && echo ok; sleep 0.1; done";
  await manager("run", "-d", "--name", "load", "--network", "app", "skein/box", "sh", "-c", requests);
  await allPathsChecked();
  await killDaemon(lab, "worker-1");
  await ensureDaemon(lab, "worker-1");
  await allPathsChecked();
  await eventually("the restarted node has joined", async () => (await doctorReport(lab, "manager")).code === 0);
  const hasNoFinding = async () => {
    const { texts, code, checks, notes } = await doctorReport(lab, "manager");
    assert.deepEqual([texts, code], [[], 0]);
    assert.deepEqual(
      checks.filter(({ status }) => status !== "ok").map(({ check }) => check),
      ["volumes"],
    );
    assert.match(checks.find(({ check }) => check === "data-path")?.detail ?? "", /^4 paths probed/);
    assert.ok(notes.includes("Checked only from other nodes, because they run Docker: worker-2."));
    assert.deepEqual(
      (await watchRows<Finding>(lab, "manager", "summary")).map(({ id }) => id),
      ["summary"],
    );
  };
  await consistently("there is no finding", hasNoFinding, minutes * 60_000);
  assert.deepEqual([...(await pathEvents("manager")), ...(await pathEvents("worker-1"))], []);
  assert.match(await manager("logs", "--tail", "1", "load"), /ok/);
  await manager("rm", "--force", "load");
});

test("forwarding, TCP, loss and DNS are exercised, and each fault is named with its evidence", async () => {
  using worker = openNetNs(lab.host("worker-1").netnsPath);
  const found = async (check: string) => {
    const { findings } = await doctorReport(lab, "manager");
    return findings
      .filter((one) => one.check === check)
      .map(({ code, name, level, what, why }) => `${level} ${code} ${name}: ${what}: ${why}`)
      .join("\n");
  };
  using task = await namespaceOf(lab, "worker-1", "web");
  const segments = () =>
    /^Tcp:(?: -?\d+){9} (\d+)/m.exec(task.run(() => readFileSync("/proc/thread-self/net/snmp", "utf8")))?.[1];
  const before = segments();
  assert.deepEqual([await found("forwarding"), segments()], ["", before], "no probe reaches the application");
  {
    using _ = filterIn(worker, "forward", "policy drop");
    assert.match(
      await found("forwarding"),
      /^bad forwarding-blocked worker-1: .* to published port 8080, nor from its containers to the outside: in table inet broken, chain forward has the policy drop$/,
    );
  }
  {
    using _ = await brokenOffload(lab, "worker-1", ["manager"]);
    assert.match(
      await found("data-path"),
      /^bad overlay-checksum worker-1: .*manager discards them for wrong checksums \(UdpInCsumErrors rose/,
    );
  }
  {
    using _ = filterIn(worker, "input", `ip saddr ${address("manager")} udp dport 4789 numgen inc mod 3 0 drop`);
    assert.match(await found("data-path"), /^bad packet-loss \S+ packets are lost between .*: \d+ of 160 pings/);
  }
  using _ = filterIn(task, "output", "udp dport 53 drop");
  assert.match(await found("dns"), /^bad resolver-silent worker-1: .* does not respond in web\.1/);
});

test("one-way blocks appear in info, events, metrics, the console's data and the doctor, and clear", async () => {
  // A Docker node is judged only after it has replied once.
  await eventually("the Docker node has replied", async () => {
    const { checks } = await doctorReport(lab, "worker-1");
    return checks.some(({ detail }) => detail.startsWith("2 paths probed through"));
  });
  const oneWay = "overlay traffic from manager to worker-1 is blocked";
  const withDocker = "overlay traffic between worker-1 and worker-2 is blocked";
  {
    await using _ = await dropOnInput(lab, "worker-1", "udp dport 4789");
    const bothReported = async () => {
      const events = await pathEvents("manager");
      return events.filter((event) => event.startsWith("node ")).length === 3 && events;
    };
    assert.deepEqual((await eventually("the blocks are reported", bothReported)).sort(), [
      `network path_blocked ${address("worker-1")} outbound`,
      "node path_blocked manager worker-1 outbound",
      "node path_blocked worker-1 manager inbound",
      "node path_blocked worker-1 worker-2 unknown",
    ]);
    const report = doctorReport(lab, "manager");
    const warnings = (await pathWarnings(lab, "manager")).sort();
    assert.deepEqual(
      warnings.map((text) => text.split(". ")[0]),
      [`WARNING: ${withDocker}`, `WARNING: ${oneWay}`],
    );
    assert.match(warnings[1] ?? "", /Allow UDP port 4789 from manager to worker-1/);
    assert.ok(
      (await pathWarnings(lab, "worker-1")).some((text) => text.includes(`from ${address("manager")} to worker-1`)),
    );
    const page = await metrics("manager");
    assert.ok(
      page.includes(`skein_data_path_blocked{host="${address("worker-1")}",encryption="none",direction="outbound"} 1`),
    );
    assert.match(page, /\nskein_swarm_data_paths_blocked 2\n/);
    const rows = (await watchRows<Finding>(lab, "manager", "summary")).filter(({ check }) => check === "data-path");
    assert.deepEqual(rows.map(({ what }) => what).sort(), [withDocker, oneWay]);
    const nodes = await watchRows<NodeRow>(lab, "manager", "nodes");
    assert.deepEqual(nodes.find(({ name }) => name === "manager")?.blockedPaths, [
      { from: "manager", to: "worker-1", isDirected: true, encryption: "none" },
    ]);
    const { code, findings } = await report;
    assert.deepEqual(findings.map(({ id }) => id).sort(), rows.map(({ id }) => id).sort());
    assert.equal(code, 3);
  }
  await eventually("the warnings clear", async () => (await pathWarnings(lab, "manager")).length === 0);
  assert.ok((await pathEvents("manager")).includes("node path_cleared worker-1 worker-2"));
  assert.match(await metrics("manager"), /\nskein_swarm_data_paths_blocked 0\n/);
});

test("closed ports and an MTU black hole are named", async () => {
  const from = `ip saddr ${address("worker-1")}`;
  // Only new connections are dropped, so that the session through which the node is asked survives.
  const ports = [`${from} tcp dport { 2377, 7946 } tcp flags syn`, `${from} udp dport 4789 udp length > 1200`];
  await using _ = await dropOnInput(lab, "manager", ...ports);
  await using _udp = await dropOnInput(lab, "worker-2", `${from} udp dport 7946`);
  const { texts, findings } = await doctorReport(lab, "manager");
  assert.deepEqual(texts, [
    "gossip manager: TCP port 7946 is not reachable from worker-1 to manager",
    "gossip worker-1: UDP port 7946 is not reachable between worker-1 and worker-2",
    "manager-port manager: TCP port 2377 is not reachable from worker-1 to manager",
    "mtu manager: large packets on network ingress are lost between manager and worker-1",
  ]);
  assert.match(
    findings.find(({ code }) => code === "manager-port-closed")?.remedy ?? "",
    new RegExp(`On manager: With nftables, run .sudo nft "insert rule .* ${from} tcp dport \\{ 2377 \\} accept"`),
  );
  // The inner packet has 30 bytes less than the UDP datagram.
  assert.match(findings.find(({ check }) => check === "mtu")?.why ?? "", /MTU is 1450, but only 11(6[2-9]|70) bytes/);
});

test("a node that joins behind a firewall has all of its blocked ports named in one run", async () => {
  const token = await manager("swarm", "join-token", "-q", "worker");
  await lab.ok("worker-1", "swarm", "leave");
  await manager("node", "rm", "--force", "worker-1");
  {
    await using _ = await dropOnInput(lab, "worker-1", "th dport { 7946, 4789 }", "tcp sport 7946");
    await assert.rejects(
      lab.joinSwarm("worker-1", "--token", token, `${address("manager")}:2377`),
      /joined the swarm, but gets no task on an overlay network.*Allow TCP and UDP port 7946/,
    );
    const { texts, checks } = await doctorReport(lab, "manager");
    for (const port of ["TCP port 7946", "UDP port 7946", "UDP port 4789"])
      assert.match(texts.join("\n"), new RegExp(`${port} is not reachable .*worker-1`));
    assert.equal(checks.find(({ check }) => check === "data-path")?.status, "bad");
  }
  await eventually("the doctor finds nothing", async () => (await doctorReport(lab, "manager")).code === 0, 120_000);
});

const planted = {
  secret: "planted-secret-1",
  config: "planted-config-2",
  env: "planted-env-3",
  logOption: "planted-log-option-4",
  label: "planted-label-5",
  argument: "planted-argument-6",
  mount: "planted-mount-7",
  registry: "planted-registry-8",
  output: "planted-output-9",
  container: "planted-container-10",
};

test("failures carry their reason, and are counted beyond the task history", async () => {
  await manager("swarm", "update", "--task-history-limit", "2");
  for (const kind of ["secret", "config"] as const) {
    writeFileSync(join(dir, kind), planted[kind]);
    await manager(kind, "create", `a-${kind}`, join(dir, kind));
  }
  const once = ["--restart-condition", "none", ...on("worker-1")];
  const crash = `echo ${planted.output}; printf '\\033[31mbad login\\033[0m '; cat /run/secrets/a-secret; exit 3`;
  const quick = ["--restart-delay", "100ms", "--restart-max-attempts", "4", ...on("manager")];
  await create("crash", ...quick, "--secret", "a-secret", "--config", "a-config", "skein/box", "sh", "-c", crash);
  await create(
    "greedy",
    ...once,
    "--limit-memory",
    "16M",
    "skein/box",
    "dd",
    "if=/dev/zero",
    "of=/dev/null",
    "bs=4000M",
    "count=1",
  );
  const health = ["--health-cmd", `echo no database ${planted.argument}; exit 1`, "--health-interval", "100ms"];
  await create("sick", ...once, ...health, "skein/box", "sleep", "1000");
  await create("huge", ...on("worker-1"), "--reserve-memory", "1024G", "skein/box");
  assert.equal(
    await errorOf("crash", /exit/),
    `"task: non-zero exit (3); last log lines: "${planted.output}" "bad login [redacted]""`,
  );
  await errorOf("greedy", /^"task: non-zero exit \(137\): killed: out of memory \(limit 16 MiB\)/);
  await errorOf("sick", /^"task: non-zero exit \(\d+\): unhealthy container; health check exited with 1: "no database/);
  await errorOf(
    "huge",
    /^"no suitable node \(insufficient resources on 3 nodes\); closest is worker-1: memory short by [\d.]+ GiB \(1 TiB requested/,
  );
  const row = await eventually("five failures are counted", async () =>
    (await watchRows<ServiceRow>(lab, "manager", "services")).find(
      ({ name, failures }) => name === "crash" && failures === 5,
    ),
  );
  assert.match(row.why, /last log lines: .*bad login/);
});

test("a port without a listener and a volume at risk are found, and the bundle has no secrets", async () => {
  const login = Buffer.from(JSON.stringify({ username: "me", password: planted.registry })).toString("base64");
  const spec = {
    Name: "private",
    TaskTemplate: { ContainerSpec: { Image: "skein/box" } },
    Mode: { Replicated: { Replicas: 0 } },
  };
  const post = ["-H", `X-Registry-Auth: ${login}`, "-H", "Content-Type: application/json", "-d", JSON.stringify(spec)];
  const created = await runCommand([
    "curl",
    "-sf",
    "--unix-socket",
    lab.host("manager").socket,
    ...post,
    "http://localhost/services/create",
  ]);
  assert.equal(created.code, 0);
  await create(
    ...[
      "db",
      "--mount",
      "source=data,target=/data",
      "--env",
      `SETTING=${planted.env}`,
      "--label",
      `note=${planted.label}`,
    ],
    ...[
      "--container-label",
      `note=${planted.label}`,
      "--log-driver",
      "json-file",
      "--log-opt",
      `tag=${planted.logOption}`,
    ],
    ...["--constraint", "node.hostname!=worker-2", "skein/box", "sh", "-c", `sleep 1000 # ${planted.argument}`],
  );
  const mount = `source=bad,target=/bad,volume-opt=type=tmpfs,volume-opt=device=tmpfs,volume-opt=o=password=${planted.mount}`;
  await create("unmountable", "--restart-condition", "none", ...on("manager"), "--mount", mount, "skein/box", "true");
  await lab.ok(
    "worker-1",
    "run",
    "-d",
    "--name",
    "plain",
    "-p",
    "8081:81",
    "-e",
    `X=${planted.container}`,
    "skein/hello",
  );
  await errorOf("unmountable", /mount/);
  // One field at a time, so that each has its own error. The API refuses some, which is as good.
  const { TaskTemplate, ...rest } = markedSpec(random(68));
  const { Image, ...fields } = TaskTemplate.ContainerSpec;
  const marked: string[] = [];
  for (const [field, value] of Object.entries(fields)) {
    const Placement = { Constraints: ["node.hostname==manager", ...TaskTemplate.Placement.Constraints] };
    const task = {
      RestartPolicy: TaskTemplate.RestartPolicy,
      Placement,
      ContainerSpec: { Image, Command: ["true"], [field]: value },
    };
    const body = { Name: `marked-${field}`, Labels: rest.Labels, TaskTemplate: task };
    const target = { kind: "unix", path: lab.host("manager").socket } as const;
    await call(target, { method: "POST", path: "/services/create", body }).then(
      () => marked.push(body.Name),
      () => {},
    );
  }
  assert.ok(marked.length > 10, `${marked}`);
  await eventually("the marked tasks have ended", async () => {
    const states = (await manager("service", "ps", "--format", "{{.CurrentState}}", ...marked)).split("\n");
    return states.length === marked.length && states.every((state) => /^(Failed|Rejected|Complete)/.test(state));
  });
  await manager("swarm", "update", "--autolock");
  const keys = [
    await manager("swarm", "unlock-key", "-q"),
    await manager("swarm", "join-token", "-q", "worker"),
    await manager("swarm", "join-token", "-q", "manager"),
  ];
  const file = join(dir, "bundle.tar.gz");
  const { texts, findings } = await doctorReport(lab, "manager", "--bundle", file);
  assert.deepEqual(
    texts.filter((text) => !text.startsWith("services ")),
    ["listeners worker-1: nothing receives connections to port 81/tcp (published as 8081) in container plain"],
  );
  assert.match(findings.find(({ check }) => check === "listeners")?.why ?? "", /^it listens on \S+:80\b/);
  assert.ok(findings.every(({ remedy }) => remedy !== ""));

  assert.equal(statSync(file).mode & 0o777, 0o600);
  assert.match((await runCommand(["tar", "-tzf", file])).stdout, /hosts\/worker-1-\w+\/status\.json/);
  const { stdout: contents } = await runCommand(["tar", "-xzOf", file]);
  for (const kept of ["SETTING=[redacted]", '"tag": "[redacted]"', "a-secret", "limit 16 MiB", "/plain"]) {
    assert.ok(contents.includes(kept), kept);
  }
  const encoded = Object.values(planted).map((text) => Buffer.from(text).toString("base64"));
  const tokenParts = keys.map((key) => key.slice(-20));
  for (const text of ["planted", ...encoded, ...tokenParts, login, "PRIVATE KEY"])
    assert.ok(!contents.includes(text), text);
  await manager("swarm", "update", "--autolock=false");
  await manager("service", "rm", "crash", "greedy", "sick", "huge", "private", "db", "unmountable", "web", ...marked);
  await lab.ok("worker-1", "rm", "--force", "plain");
});

test("a node that is down has no blocked path", long, async () => {
  const before = await pathEvents("manager");
  const isUnchanged = async () => assert.deepEqual(await pathEvents("manager"), before);
  cable(lab, "worker-1", false);
  await consistently("no path is reported", isUnchanged, 35_000);
  assert.deepEqual((await doctorReport(lab, "manager")).texts, ["nodes worker-1: node is down"]);
  cable(lab, "worker-1", true);
  await allPathsChecked();
  await consistently("no path is reported", isUnchanged, 25_000);
});

test("without an ingress network, paths are checked on the other networks", long, async () => {
  await runCommand(["docker", "-H", `unix://${lab.host("manager").socket}`, "network", "rm", "ingress"], {
    input: Buffer.from("y\n"),
  });
  await eventually("no path is left", async () => (await metrics("manager")).includes("\nskein_data_paths 0\n"));
  await create(
    "spread",
    "--mode",
    "global",
    "--network",
    "app",
    "--endpoint-mode",
    "dnsrr",
    "skein/box",
    "sleep",
    "1000",
  );
  await allPathsChecked();
  await consistently("no warning", async () => assert.deepEqual(await pathWarnings(lab, "manager"), []), 20_000);
  await using _ = await dropOnInput(lab, "worker-2", "udp dport 4789");
  const expected = "overlay traffic between worker-2 and manager, worker-1 is blocked";
  await eventually(expected, async () => (await pathWarnings(lab, "manager")).join().includes(expected));
});

test("a manager without quorum says so, and names the manager that it cannot reach", long, async () => {
  await manager("node", "promote", "worker-1");
  const isReachable = async () => (await lab.try("worker-1", "node", "ls")).stdout.includes("Reachable");
  await eventually("worker-1 is a manager", isReachable);
  // A new manager is a learner at first, which the quorum does not need and the API does not show.
  const log = lab.host("manager").logFile;
  await eventually("worker-1 votes", () => readFileSync(log, "utf8").includes("promoted an etcd learner"));
  cable(lab, "worker-1", false);
  const { scope, texts, code } = await doctorReport(lab, "manager");
  assert.deepEqual([scope, code], ["node", 3]);
  assert.ok(texts.includes("quorum swarm: no quorum: nothing can be changed or rescheduled"), texts.join());
  assert.ok(
    texts.some((text) => text.startsWith("manager-port") && text.includes(address("worker-1"))),
    texts.join(),
  );
  cable(lab, "worker-1", true);
  await eventually(
    "worker-1 is demoted",
    async () => (await lab.try("manager", "node", "demote", "worker-1")).code === 0,
  );
});

test("a wrong clock is found", long, async () => {
  setClock(lab.host("worker-1"), "+10m");
  await killDaemon(lab, "worker-1");
  await ensureDaemon(lab, "worker-1");
  const expected = "clocks worker-1: its clock is 10 min ahead of that of manager";
  await eventually(expected, async () => (await doctorReport(lab, "manager")).texts.includes(expected));
});
