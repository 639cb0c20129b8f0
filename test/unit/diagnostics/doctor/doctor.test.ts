/** The doctor's checks, as functions of the facts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { NetworkSchema, NodeSchema, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  Mount_Type,
  NodeStatus_State,
  RaftMemberStatus_Reachability,
  TaskState,
} from "#proto/docker/swarmkit/types_pb.js";
import { probeChannels } from "../../../../src/base/net/port-probe.ts";
import { doctorText, exitStatusOf } from "../../../../src/cli/doctor/text.ts";
import type { DoctorFacts, NodeFacts, SwarmFacts } from "../../../../src/diagnostics/doctor/facts.ts";
import { reportOf } from "../../../../src/diagnostics/doctor/report.ts";
import { reportWithoutDaemon } from "../../../../src/diagnostics/doctor/without-daemon.ts";
import { aboutHost } from "../../../../src/diagnostics/health/findings.ts";
import { pathFindings } from "../../../../src/diagnostics/health/path-findings.ts";
import { compareListeners } from "../../../../src/network/inspect/probes.ts";
import type { SandboxState } from "../../../../src/network/state.ts";
import { SCHEMA_VERSION } from "../../../../src/swarm/specs/schema-version.ts";

const DAY = 86_400_000;
const NOW = 1_000 * DAY;
const names = ["a", "b", "c"];

const debian = { ids: ["debian"], isContainer: false };
const node = (id: string, more: MessageInitShape<typeof NodeSchema> = {}, engineVersion = "1.0") =>
  create(NodeSchema, {
    id,
    status: { state: NodeStatus_State.READY, addr: `ip-${id}` },
    description: { hostname: id, engine: { engineVersion, plugins: [{ type: "Manager", name: "skein" }] } },
    ...(id === "a" && { managerStatus: { leader: true, reachability: RaftMemberStatus_Reachability.REACHABLE } }),
    ...more,
  } as MessageInitShape<typeof NodeSchema>);

const pathTo = (id: string) =>
  ({
    host: `ip-${id}`,
    nodeAddress: `ip-${id}`,
    network: "ingress",
    encryption: "none",
    state: "ok",
    mtu: 1450,
  }) as const;

const healthy = (id: string): NodeFacts => ({
  version: "1.0",
  receivedAt: NOW,
  sentAt: NOW,
  isManager: id === "a",
  address: `ip-${id}`,
  problems: [],
  host: { kernel: "6.1", distribution: debian, features: { vxlan: "" }, packages: {} },
  certificate: { notBefore: NOW - 70 * DAY, notAfter: NOW + 20 * DAY },
  disks: [{ path: "/data", free: 2 ** 33, total: 2 ** 40 }],
  managers: id === "a" ? [] : [{ nodeId: "a", addr: "ip-a:2377", tcp: "accepted" }],
  gossip: { members: 3, peers: [{ address: "ip-c", tcp: "accepted", udp: true }] },
  dataPaths: { total: 2, paths: names.filter((other) => other !== id).map(pathTo) },
  listeners: { published: 1, failing: [] },
});

type Change = Partial<Record<"a" | "b" | "c", Partial<NodeFacts>>> & {
  swarm?: Partial<SwarmFacts>;
  rest?: Partial<DoctorFacts>;
};

function report(change: Change = {}) {
  const nodes = names.map((id) => node(id));
  const swarm = {
    nodes,
    services: [],
    tasks: [],
    networks: [],
    schemaVersion: SCHEMA_VERSION,
    rootExpiresAt: NOW + 900 * DAY,
    certificates: new Map(),
    ...change.swarm,
  };
  const checked = (["a", "b", "c"] as const)
    .filter((id) => swarm.nodes.some((one) => one.id === id && one.status?.state === NodeStatus_State.READY))
    .map((id) => ({
      subject: { kind: "node", about: id, name: id } as const,
      facts: { ...healthy(id), ...change[id] },
      askedAt: NOW,
      answeredAt: NOW,
    }));
  return reportOf({
    scope: "swarm",
    host: "a",
    at: NOW,
    dataPathPort: 4789,
    checked,
    unchecked: [],
    swarm,
    manager: { warnings: [] },
    ...change.rest,
  });
}

const texts = (change: Change) =>
  report(change).findings.map(({ level, check, name, what }) => `${level} ${check} ${name}: ${what}`);

function database(labels = {}, constraints: string[] = [], options = {}, volumesWithOptions: string[] = []): Change {
  const mounts = [
    { type: Mount_Type.VOLUME, source: "data", target: "/d", volumeOptions: { driverConfig: { options } } },
  ];
  const task = { runtime: { case: "container", value: { mounts } }, placement: { constraints } } as const;
  const spec = {
    annotations: { name: "db", labels },
    task,
    mode: { case: "replicated", value: { replicas: 1n } },
  } as const;
  const running = { desiredState: TaskState.RUNNING, status: { state: TaskState.RUNNING } };
  const tasks = [create(TaskSchema, { id: "task1", serviceId: "s", nodeId: "a", slot: 1n, spec: task, ...running })];
  return { swarm: { services: [create(ServiceSchema, { id: "s", spec, volumesWithOptions })], tasks } };
}

const onDisk = { type: "none", o: "bind", device: "/mnt/disk" };
const down = { status: { state: NodeStatus_State.DOWN, addr: "ip-c" } };
const silent = { members: 2, peers: [{ address: "ip-c", tcp: "nothing" as const }] };
const at = (ms: number) => ({ receivedAt: NOW + ms, sentAt: NOW + ms });

test("a healthy swarm has no finding, and a check that observed nothing is skipped", () => {
  const result = report();
  assert.deepEqual([result.findings, exitStatusOf(result)], [[], 0]);
  assert.deepEqual(
    result.checks.filter(({ status }) => status !== "ok").map(({ check, status }) => `${check} ${status}`),
    ["forwarding skipped", "dns skipped", "services skipped", "volumes skipped"],
  );
});

const cases: [Change, ...string[]][] = [
  [{ b: at(90_000) }, "warn clocks b: its clock is 90 s ahead of that of c"],
  [{ b: at(DAY), c: at(DAY) }, "bad clocks a: its clock is 24 h behind that of b"],
  [
    { b: { certificate: { notBefore: NOW - 88 * DAY, notAfter: NOW + 2 * DAY } } },
    "warn certificates b: its certificate expires in 2 days and should have been renewed",
  ],
  [
    { swarm: { rootExpiresAt: NOW + 30 * DAY } },
    "warn certificates swarm: the root CA's certificate expires in 30 days",
  ],
  [
    { c: { disks: [{ path: "/data", free: 2 ** 30, total: 2 ** 35 }] } },
    "warn disks c: /data is nearly full: 1 GiB of 32 GiB free",
  ],
  [
    {
      a: { oldCopies: { count: 0, bytes: 0 } },
      b: { oldCopies: { count: 2, bytes: 2 ** 30 } },
      c: { oldCopies: { count: 1 } },
    },
    "warn disks b: it keeps 2 old volume copies (1 GiB)",
    "warn disks c: it keeps 1 old volume copy (not measured yet)",
  ],
  [
    { swarm: { nodes: [node("a"), node("b", {}, "0.9"), node("c")] } },
    "warn versions swarm: nodes run 2 versions of Skein",
  ],
  [
    {
      b: {
        host: {
          kernel: "6.1",
          distribution: debian,
          features: { vxlan: "no", esp: "no" },
          packages: { "etcd-server": "no" },
        },
      },
    },
    "bad kernel b: the kernel lacks VXLAN, which overlay networks need",
    "warn packages b: package etcd-server is missing or unusable: this host cannot be a manager",
  ],
  [{ b: { gossip: { members: 1, peers: [] } } }, "bad gossip b: gossip knows only 1 of the 3 ready nodes"],
  [
    {
      swarm: {
        nodes: [node("a"), node("b"), node("c", down)],
        certificates: new Map([["c", { notBefore: 0, notAfter: NOW - 3 * DAY }]]),
      },
      a: { gossip: silent },
      b: { gossip: silent },
    },
    "bad nodes c: node is down",
    "bad certificates c: its certificate expired 3 days ago",
  ],
  [
    { swarm: { nodes: [node("a"), node("b"), node("c", down)] } },
    "bad manager-port c: its daemon responds to gossip, but has no session with a manager",
    "bad nodes c: node is down",
  ],
  [
    {
      swarm: {
        nodes: [
          node("a"),
          node("b", { managerStatus: { reachability: RaftMemberStatus_Reachability.UNREACHABLE } }),
          node("c"),
        ],
      },
    },
    "bad quorum b: manager is not reachable",
    "warn quorum swarm: 2 managers tolerate no more failures than 1",
  ],
  [
    { rest: { scope: "node", swarm: undefined, manager: { error: "no leader", warnings: [] } } },
    "bad quorum swarm: no quorum: nothing can be changed or rescheduled",
  ],
  [
    { rest: { unchecked: [{ subject: aboutHost("d"), reason: "failed", message: "timeout" }] } },
    "warn nodes d: is ready, but could not be checked",
  ],
  [
    { b: { problems: [{ code: "any", check: "host", level: "bad", text: "full", remedy: "Raise it." }] } },
    "bad host b: full",
  ],
  [database({}, [], onDisk), "warn volumes db: its tasks may move away from local volume data"],
];
for (const [change, ...expected] of cases) {
  test(`finding: ${expected.join(", ")}`, () => {
    assert.deepEqual(texts(change), expected);
    const result = report(change);
    for (const { remedy } of result.findings) assert.ok(remedy && doctorText(result).includes(`Remedy: ${remedy}`));
    assert.equal(exitStatusOf(result), expected[0]?.startsWith("bad") ? 3 : 2);
  });
}

test("a new cluster is advised only if this manager's own store works", () => {
  const advice = (error: string, free = 2 ** 33) => {
    const rest = { scope: "node", swarm: undefined, manager: { error, warnings: [] } } as const;
    const { findings } = report({ rest, a: { disks: [{ path: "/data", free, total: 2 ** 40 }] } });
    return findings.flatMap(({ check, remedy }) => (check === "quorum" ? remedy : [])).join();
  };
  assert.match(advice("no leader"), /force-new-cluster/);
  assert.match(advice("no leader", 0), /^Free up space/);
  assert.match(advice("no leader. Cause: manager b: etcd exits: no space left on device"), /^Free up space/);
  assert.match(
    advice("This manager cannot use the swarm's store: etcd exits: permission denied"),
    /^Follow the message/,
  );
});

test("these are not findings", () => {
  const slow = {
    subject: { kind: "node", about: "b", name: "b" } as const,
    facts: healthy("b"),
    askedAt: NOW - 20_000,
    answeredAt: NOW,
  };
  const own = { ...slow, subject: { kind: "node", about: "a", name: "a" } as const, facts: healthy("a"), askedAt: NOW };
  const docker = node("c", { description: { hostname: "c", engine: { engineVersion: "28.0" } } });
  const harmless: Record<string, Change> = {
    "a slow request": { rest: { checked: [own, slow] } },
    "a missed gossip response": {
      b: { problems: [{ code: "any", check: "gossip", level: "info", text: "late", remedy: "" }] },
    },
    "a Docker node": { swarm: { nodes: [node("a"), node("b"), docker] } },
    "a path without a verdict": { b: { dataPaths: { total: 1, paths: [{ ...pathTo("a"), state: "unknown" }] } } },
    "a plain volume": database(),
    "a pinned volume": database({ "skein.placement.stay": "true" }, [], onDisk),
    "a volume that may be left behind": database({ "skein.placement.stay": "false" }),
    "a constraint to one node": database({}, ["node.hostname==a"], onDisk),
    "an external volume with options": database({}, [], {}, ["data"]),
    "an NFS volume": database({}, [], { type: "nfs" }),
  };
  for (const [what, change] of Object.entries(harmless)) assert.deepEqual(texts(change), [], what);
});

test("one firewall gives one finding, with the ports of the path's encryption", () => {
  const peers = Array.from({ length: 8 }, (_, index) => aboutHost(`n${index}`));
  const common = { network: "safe", encryption: "esp" };
  const paths = peers.flatMap((peer) => [
    { ...common, reporter: peer, peer: aboutHost("z"), direction: "outbound" },
    { ...common, reporter: aboutHost("z"), peer, direction: "inbound" },
  ]);
  const [only, ...more] = pathFindings(paths, 7777);
  assert.deepEqual(
    [only?.what, more],
    ["encrypted overlay traffic from n0, n1, n2, n3, n4, 3 more to z is blocked", []],
  );
  assert.match(only?.remedy ?? "", /^Allow ESP \(IP protocol 50\) and UDP port 7777 /);
});

test("a published port needs a listener at the address where its traffic arrives", () => {
  const ingressPorts = [80, 81, 82, 83].map((port) => ({
    protocol: "tcp",
    targetPort: port,
    publishedPort: port + 8000,
  }));
  const sandbox = { id: "s", ports: [], endpoints: [{ ipv4: "10.0.0.5/24", service: { ingressPorts } }] };
  const bound = Object.entries({
    "::": 80,
    "::ffff:10.0.0.5": 81,
    "127.0.0.1": 82,
    "10.0.9.9": 83,
    "127.0.0.11": 4000,
  });
  const [found] = compareListeners(sandbox as unknown as SandboxState, () =>
    bound.map(([address, port]) => ({ address, port })),
  );
  assert.deepEqual(
    found?.unserved.map(({ target }) => target),
    [82, 83],
  );
  assert.equal(found?.sockets.length, 4);
});

test("without a daemon, the packages are still checked", async () => {
  const { findings, checks } = await reportWithoutDaemon("here", "it is not running");
  assert.deepEqual(
    checks.map(({ check }) => check),
    ["kernel", "packages", "host"],
  );
  assert.ok(findings.some(({ what, level }) => what === "the daemon does not respond" && level === "bad"));
});

test("remedies fit each node's distribution, and a module that the node reports itself is listed once", () => {
  const distribution = { ids: ["rocky", "rhel"], isContainer: false };
  const host = { kernel: "5.14", distribution, features: { vxlan: "no" }, packages: { procps: "no" } };
  const remedies = (facts: Partial<NodeFacts>) => report({ b: facts }).findings.map(({ remedy }) => remedy);
  assert.deepEqual(remedies({ host }), [
    "Run `modprobe vxlan` and restart the daemon. If the module is not found, run `dnf install kernel-modules-extra-5.14`.",
    "Install it with `dnf install procps-ng`.",
  ]);
  const text = "no overlays: the kernel lacks the module vxlan";
  const own = { code: "kernel-module", check: "kernel", level: "bad", text, remedy: "Load it." } as const;
  assert.deepEqual(remedies({ host: { ...host, packages: {} }, problems: [own] }), ["Load it."]);
  const unused = report({ b: { problems: [{ ...own, level: "info" }] } });
  assert.deepEqual([unused.findings, unused.notes], [[], [`b: ${text}. Load it.`]]);
});

test("a wrong address is not called a closed port", () => {
  const codes = (change: Change) => report(change).findings.map(({ code }) => code);
  const problems = [{ code: "address-wrong", check: "nodes", level: "bad", text: "", remedy: "" } as const];
  const unanswered = { members: 1, peers: [{ address: "ip-a", tcp: "accepted" as const, udp: false }] };
  assert.deepEqual(codes({ a: { gossip: silent }, c: { problems, gossip: unanswered } }), ["address-wrong"]);
  const managers = [{ nodeId: "a", addr: "ip-a:2377", tcp: "nothing" as const }];
  assert.deepEqual(codes({ b: { managers, sessionAddr: "public:2377" } }), ["manager-address"]);
  assert.deepEqual(codes({ b: { managers, sessionAddr: "ip-a:2377" } }), ["manager-port-closed"]);
  assert.deepEqual(codes({ a: { gossip: { members: 3, peers: [{ address: "private", tcp: "nothing" }] } } }), [
    "address-unknown",
  ]);
});

test("a missing route is blamed on the host that lacks it, and is not called a closed port", () => {
  const lost = { tcp: "nothing", udp: false } as const;
  const { findings } = report({
    b: { gossip: { members: 3, peers: [{ ...lost, address: "ip-c" }] } },
    c: { gossip: { members: 3, peers: [{ ...lost, address: "ip-b", noRoute: true }] } },
  });
  assert.deepEqual(
    findings.map(({ code, name, what }) => [code, name, what]),
    [["route-missing", "c", "it has no route to b (ip-b)"]],
  );
});

const overlay = (name: string, options: Record<string, string> = {}) =>
  create(NetworkSchema, { id: name, spec: { annotations: { name }, driverConfig: { name: "overlay", options } } });

test("plaintext to a public address is a warning that names the networks, unless they have opted out", () => {
  const optedOut = overlay("video", { "skein.encrypted": "false" });
  const outcome = (
    host: string,
    encryption: string,
    networks = [overlay("ingress"), overlay("safe", { encrypted: "" }), optedOut],
  ) => {
    const paths = [{ ...pathTo("b"), host, encryption }];
    const result = report({
      a: { dataPaths: { total: 1, paths } },
      swarm: { networks, nodes: names.map((id) => node(id, { description: { hostname: id } })) },
    });
    return [result.findings.map(({ why }) => why).join(), result.notes.join().includes("video"), exitStatusOf(result)];
  };
  assert.deepEqual(outcome("203.0.113.5", "none"), ["these networks are not encrypted: ingress", true, 2]);
  assert.deepEqual(outcome("203.0.113.5", "none", [optedOut]), ["", true, 0]);
  assert.deepEqual(outcome("203.0.113.5", "wireguard"), ["", false, 0]);
  assert.deepEqual(outcome("100.64.0.5", "none"), ["", false, 0]);
});

test("a node that gossip does not reach has all of its blocked ports named, and its paths are not called good", () => {
  const subject = (id: string) => ({ kind: "node", about: id, name: id }) as const;
  const nodes = names.map((id) => node(id, { attachments: [{ network: overlay("ingress") }] }));
  const only = (...peers: string[]) => ({ dataPaths: { total: peers.length, paths: peers.map(pathTo) } });
  const isolated = { a: only("b"), b: only("a"), c: only(), swarm: { nodes } };
  const dataPath = (change: Change) => report(change).checks.find(({ check }) => check === "data-path");
  assert.equal(dataPath({ swarm: { nodes } })?.status, "ok");
  assert.equal(dataPath(isolated)?.status, "warn");
  assert.match(report(isolated).notes.join(), /No verdict on the data path between a and c, b and c\./);
  assert.equal(
    dataPath({ b: { dataPaths: { total: 1, paths: [{ ...pathTo("a"), state: "unknown" }] } } })?.status,
    "warn",
  );
  const blockedPorts = probeChannels.flatMap((channel) =>
    ["a", "b"].map((id) => ({ from: subject(id), to: subject("c"), source: `ip-${id}`, address: "ip-c", channel })),
  );
  assert.deepEqual(
    report({ ...isolated, rest: { blockedPorts } })
      .findings.map(({ what }) => what)
      .sort(),
    ["ESP (IP protocol 50)", "TCP port 7946", "UDP port 4789", "UDP port 51872", "UDP port 7946"].map(
      (port) => `${port} is not reachable from a, b to c`,
    ),
  );
});

test("the warnings about a task's pinned data are a finding until the task ends", () => {
  const { swarm } = database({ "skein.placement.stay": "true" });
  const findings = (fields: MessageInitShape<typeof TaskSchema>) =>
    report({ swarm: { ...swarm, tasks: [create(TaskSchema, fields)] } })
      .findings.filter(({ code }) => code === "volume-start-warning")
      .map(({ why }) => why);
  for (const warning of [{ status: { warning: "text" } }, { startWarning: "text" }, { lateCopyWarning: "text" }]) {
    assert.deepEqual(findings({ ...warning, desiredState: TaskState.RUNNING }), ["text"]);
    assert.deepEqual(findings({ ...warning, desiredState: TaskState.SHUTDOWN }), []);
  }
});

test("the remedy of a blocked port has the commands of the receiving node's firewall", () => {
  const subject = (id: string) => ({ kind: "node", about: id, name: id }) as const;
  const sender: Partial<NodeFacts> = {
    address: "192.0.2.2",
    dataPathAddress: "10.0.0.2",
    firewalls: [{ kind: "ufw" }],
  };
  const remedy = (channel: "gossip-tcp" | "wireguard", firewalls: NodeFacts["firewalls"]) => {
    const blockedPorts = [{ from: subject("b"), to: subject("a"), source: "192.0.2.2", address: "ip-a", channel }];
    return report({ a: { firewalls }, b: sender, rest: { blockedPorts } }).findings[0]?.remedy ?? "";
  };
  assert.match(
    remedy("gossip-tcp", [{ kind: "iptables" }]),
    / On a: With iptables, run `sudo iptables -I INPUT -s 192.0.2.2 -p tcp .*7946 -j ACCEPT`/,
  );
  assert.match(
    remedy("wireguard", [{ kind: "firewalld" }]),
    /firewall-cmd .*address=10.0.0.2 port port=51872 protocol=udp/,
  );
  for (const firewalls of [[], undefined]) assert.match(remedy("gossip-tcp", firewalls), /^Allow TCP port 7946 [^`]*$/);
});

test("a task that has left its volume is advised to return only to a node that exists", () => {
  const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
  const remedyAfter = (nodeId: string) => {
    const spec = { runtime: { case: "container" as const, value: { mounts } } };
    const task = create(TaskSchema, { serviceId: "s", spec, volumeWarning: "data left", predecessor: { nodeId } });
    const { findings } = report({ swarm: { services: [create(ServiceSchema, { id: "s" })], tasks: [task] } });
    return findings.find(({ code }) => code === "volume-left")?.remedy ?? "";
  };
  assert.match(remedyAfter("b"), /^Constrain/);
  assert.match(remedyAfter("gone"), /has been removed/);
});
