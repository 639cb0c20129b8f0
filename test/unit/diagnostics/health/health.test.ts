import assert from "node:assert/strict";
import { once } from "node:events";
import type { AddressInfo } from "node:net";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, ServiceSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeSpec_Availability } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, RaftMemberStatus_Reachability } from "#proto/docker/swarmkit/types_pb.js";
import { createApi } from "../../../../src/api/index.ts";
import { call } from "../../../../src/base/engine-client.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { warningOf } from "../../../../src/diagnostics/health/findings.ts";
import { doctorKinds, trackedKinds } from "../../../../src/diagnostics/health/kinds.ts";
import { diskPressurePlugin } from "../../../../src/swarm/status/conditions.ts";
import { eventually } from "../../../support/wait.ts";
import { fakeBuilder, fakeBuildkit, testHost } from "../../engine/fakes.ts";

const quiet = {
  members: [],
  dropped: {},
  counters: {},
  keys: [{}],
  health: 0,
  queues: {},
};
const member = (address: string, state: string) => ({ address, state, sinceMs: 1 });
const node = (id: string, more = {}) =>
  create(NodeSchema, { id, description: { hostname: id }, status: { state: NodeStatus_State.READY }, ...more });
const manager = (id: string, reachability = RaftMemberStatus_Reachability.REACHABLE) =>
  node(id, { managerStatus: { reachability } });

/** A manager `m1` with these faults. */
async function hostWith(faults: Record<string, object>) {
  const { local = {}, gossip = {}, network = {}, view = {}, nodes = [], services = [], store = [], cluster } = faults;
  const host = await testHost();
  const all = [manager("m1"), ...(nodes as ReturnType<typeof node>[])];
  const control = {
    nodes: () => all,
    node: (id: string) => all.find((one) => one.id === id),
    services: () => services,
    service: (id: string) => (services as { id: string }[]).find((one) => one.id === id),
    tasks: () => [],
    networks: () => [],
    secrets: () => [],
    configs: () => [],
    cluster: () => ({ volumeMoves: [], ...cluster }),
    pins: () => [],
    warnings: () => store,
    internalSecrets: () => [],
    isLeader: () => true,
    catchUp: async () => {},
    onChange: () => () => {},
  };
  const state = {
    state: "active",
    isManager: true,
    nodeId: "m1",
    clusterId: "c",
    nodeAddr: "192.0.2.1",
    error: "",
    remoteManagers: [],
  };
  const swarm = { local: () => ({ ...state, ...local }), control: () => control, onChange: () => () => {} };
  host.engine.connectSwarm(swarm as never, { list: () => [] } as never);
  Object.assign(host.network, network);
  Object.assign(host.network.view, { gossip: () => ({ ...quiet, ...gossip }) }, view);
  return host;
}

const tunnels = (counts: object) => ({
  view: { refusedTunnels: () => ({ strangers: 0, elsewhere: 0, from: [], ...counts }) },
});
const pathOf = (mtu?: number) => ({ network: { paths: () => [{ host: "192.0.2.3", mtu, expected: 1500 }] } });
const bridgeOf = (mismatch: object) => ({
  network: { bridgeMismatch: () => ({ current: "172.17.0.1/16", ...mismatch }) },
});
const web = create(ServiceSchema, {
  id: "s1",
  spec: { annotations: { name: "web" }, mode: { case: "replicated", value: { replicas: 2n } } },
});

const problems: [string, RegExp, Record<string, object>][] = [
  ["swarm-error", /^node m1: swarm: no quorum\./, { local: { error: "no quorum" } }],
  ["swarm-locked", /swarm state is locked.*docker swarm unlock/, { local: { state: "locked" } }],
  ["swarm-warning", /: a copy\./, { local: { warning: "a copy" } }],
  ["manager-store", /^etcd is slow\./, { store: ["WARNING: etcd is slow"] }],
  [
    "managers-even",
    /4 managers tolerate no more failures than 3/,
    { nodes: ["m2", "m3", "m4"].map((id) => manager(id)) },
  ],
  [
    "manager-unreachable",
    /^node m3: manager is not reachable.*still reports to the leader/,
    { nodes: [manager("m2"), manager("m3", RaftMemberStatus_Reachability.UNREACHABLE)] },
  ],
  [
    "manager-unreachable",
    /^node m3: manager is not reachable.*skein hosts remove m3 --lost/,
    {
      nodes: [
        manager("m2"),
        { ...manager("m3", RaftMemberStatus_Reachability.UNREACHABLE), status: { state: NodeStatus_State.DOWN } },
      ],
    },
  ],
  ["node-down", /^node w1: node is down/, { nodes: [node("w1", { status: { state: NodeStatus_State.DOWN } })] }],
  [
    "node-inactive",
    /^node w1: set to drain/,
    { nodes: [node("w1", { spec: { availability: NodeSpec_Availability.DRAIN } })] },
  ],
  [
    "disk-full",
    /^node w1 has disk pressure/,
    { nodes: [node("w1", { description: { hostname: "w1", engine: { plugins: [diskPressurePlugin] } } })] },
  ],
  [
    "node-removed",
    /^w3 was removed from the swarm, but its host is running at 192.0.2.3.*docker swarm leave --force/,
    { cluster: { blacklistedCertificates: { a: { hostname: "w3", returnedAt: "192.0.2.3" }, b: { hostname: "w4" } } } },
  ],
  [
    "migration-waiting",
    /^node m1: the migration of the swarm's store waits for this manager.*docker node demote m1/,
    { cluster: { schemaVersion: 0 } },
  ],
  ["service-tasks", /^service web: is starting/, { services: [web] }],
  ["gossip-keys", /waiting for its keys/, { gossip: { keys: [] } }],
  ["gossip-dead", /declared 192.0.2.9 dead/, { gossip: { members: [member("192.0.2.9", "dead")] } }],
  ["path-mtu", /more than 1400 bytes.*MTU to 1400/, pathOf(1400)],
  [
    "vxlan-stranger",
    /5 VXLAN packets.*: 192.0.2.9 \(5\)/,
    tunnels({ strangers: 5, from: [{ host: "192.0.2.9", packets: 5 }] }),
  ],
  ["vxlan-interface", /7 VXLAN packets were dropped/, tunnels({ elsewhere: 7 })],
  [
    "bridge-in-use",
    /instead of 10.61.0.1\/24.*: a, .* j and 2 more\. Stop/,
    bridgeOf({ cause: "in use", desired: "10.61.0.1/24", containers: [..."abcdefghijkl"] }),
  ],
  ["bridge-change-failed", /failed: Pool overlaps/, bridgeOf({ cause: "failed", error: "Pool overlaps" })],
  ["bridge-outside-pools", /Set `bip` .* or to 172.17.0.1\/16 to keep it/, bridgeOf({ cause: "outside pools" })],
  ["resolver-failed", /resolver failed: it hangs/, { network: { resolverProblem: () => "it hangs" } }],
];

test("packets that a node sent just before its return are no problem", async () => {
  const early = tunnels({ strangers: 1, from: [{ host: "192.0.2.9", packets: 1 }] });
  await using host = await hostWith({ ...early, gossip: { members: [member("192.0.2.9", "alive")] } });
  assert.deepEqual(await host.diagnostics.findings(), []);
});

test("docker info, show, watch, the metrics and the doctor report the same problems", async () => {
  for (const [code, text, faults] of problems) {
    await using host = await hostWith(faults);
    const { engine, diagnostics } = host;
    const findings = await diagnostics.findings();
    assert.deepEqual(
      findings.map((one) => one.code),
      [code],
    );
    const warnings = findings.map(warningOf);
    assert.match(warnings.join(), text);
    assert.deepEqual((await diagnostics.views.status()).warnings, warnings);
    assert.match(await diagnostics.metrics(), new RegExp(`^skein_problems\\{code="${code}",level="\\w+"\\} 1$`, "m"));

    const parts = { engine, diagnostics, builder: fakeBuilder, buildkit: fakeBuildkit, log: nullLogger };
    const server = createApi({ ...parts, interfaces: () => [] });
    await once(server.listen(0, "127.0.0.1"), "listening");
    const { port } = server.address() as AddressInfo;
    const info = await call({ kind: "tcp", host: "127.0.0.1", port, certs: undefined }, { path: "/info" });
    server.close().closeAllConnections();
    assert.deepEqual((info as { Warnings: string[] }).Warnings, [`WARNING: ${warnings[0]}`]);

    const stop = new AbortController();
    let lines = "";
    const watching = (async () => {
      for await (const line of diagnostics.watch.open(["summary"], stop.signal)) lines += JSON.stringify(line);
    })();
    await eventually(`watch reports ${code}`, async () => {
      await host.clock.advanceAsync(1_000);
      return lines.includes(JSON.stringify(findings[0]));
    });
    stop.abort();
    await watching;

    // With the whole swarm in view, the doctor probes the gossip port instead.
    if (code.startsWith("gossip-")) continue;
    const report = await diagnostics.doctor.report(new AbortController().signal);
    assert.deepEqual(
      report.findings.filter((one) => one.code in trackedKinds && one.id === findings[0]?.id),
      findings,
    );
  }
});

test("passing states are only listed by skein show", async () => {
  const notes: [RegExp, Record<string, object>][] = [
    [/192.0.2.9 is not responding to gossip/, { gossip: { members: [member("192.0.2.9", "suspect")] } }],
    [/missing gossip responses/, { gossip: { health: 3 } }],
    [/whether UDP is blocked/, { gossip: { counters: { udpBlocked: 1 } } }],
    [/4 packets could not be decrypted/, { gossip: { dropped: { undecryptable: 4 } } }],
    [/192.0.2.3 does not respond to echo requests/, pathOf()],
    [/5 VXLAN packets/, tunnels({ strangers: 5 })],
    [
      /x differs from the desired state: a/,
      { view: { differences: async () => [{ namespace: "x", differences: ["a"] }] } },
    ],
    [/^$/, { gossip: { members: [member("192.0.2.9", "dead"), member("192.0.2.9", "alive")] } }],
  ];
  for (const [text, faults] of notes) {
    await using host = await hostWith(faults);
    assert.deepEqual(await host.diagnostics.findings(), []);
    assert.match((await host.diagnostics.views.status()).warnings.join(), text);
  }
});

test("every kind has one code, and a remedy unless it is only information", () => {
  assert.deepEqual(
    Object.keys(doctorKinds).filter((code) => code in trackedKinds),
    [],
  );
  for (const [code, { level, remedy }] of Object.entries({ ...trackedKinds, ...doctorKinds }))
    assert.ok(remedy !== "" || level === "info", code);
});

test("the daemon warns if its data root is inside Docker's", async () => {
  await using host = await testHost();
  await host.restart({ dockerRoot: host.root });
  assert.match((await host.diagnostics.findings()).map(warningOf).join(), /data is inside .*deletes every volume/);
  await host.restart({ dockerRoot: `${host.root}/dat` });
  assert.deepEqual(await host.diagnostics.findings(), []);
});
