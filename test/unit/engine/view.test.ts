import assert from "node:assert/strict";
import { test } from "node:test";
import { VERSION } from "../../../src/engine/version.ts";
import type { StatusView } from "../../../src/engine/inspect/types.ts";
import { type GossipStatus, nodeWarnings, problemsOf } from "../../../src/engine/inspect/warnings.ts";
import { testHost } from "./fakes.ts";

const well: Omit<StatusView, "warnings" | "problems"> = {
  host: {
    name: "h",
    version: "1",
    kernel: "6",
    startedAt: "2026-01-01T00:00:00.000Z",
    containers: { running: 0, total: 0 },
  },
  swarm: {
    state: "active",
    role: "leader",
    nodeId: "n",
    address: "192.0.2.1",
    dataPath: "192.0.2.1:4789",
    error: "",
    managers: [],
  },
  networks: { overlay: 0, local: 3, endpoints: 0 },
  kernel: { namespaces: 1, differences: [], repairs: { total: 0, byKind: {} } },
  paths: [{ host: "192.0.2.2", mtu: 1500, expected: 1500 }],
};
const node = {
  id: "n2",
  hostname: "worker-1",
  address: "192.0.2.2",
  role: "worker",
  state: "ready",
  availability: "active",
  engine: "1",
} as const;
const warningsOf = (status: typeof well, gossip: GossipStatus | undefined) => [
  ...nodeWarnings(status.swarm.nodes),
  ...problemsOf(status, gossip).map(({ text }) => text),
];
const quiet: GossipStatus = {
  members: [],
  dropped: {},
  counters: {},
  keys: [{}],
  health: 0,
};
const member = (address: string, state: string) => ({ address, state, sinceMs: 1 });

test("a healthy host has no warnings", () => {
  assert.deepEqual(warningsOf(well, quiet), []);
  assert.deepEqual(warningsOf({ ...well, swarm: { ...well.swarm, state: "inactive" } }, undefined), []);
  assert.deepEqual(
    warningsOf({ ...well, swarm: { ...well.swarm, nodes: [{ ...node, role: "leader" }, node] } }, quiet),
    [],
  );
});

test("each problem produces a warning", () => {
  const nodes = [
    { ...node, role: "leader" },
    { ...node, role: "manager", reachable: false },
    { ...node, state: "down" },
    { ...node, availability: "drain" },
  ] as const;
  const cases: [RegExp, Omit<StatusView, "warnings" | "problems">, typeof quiet | undefined][] = [
    [/^swarm: no quorum$/, { ...well, swarm: { ...well.swarm, error: "no quorum" } }, quiet],
    [/swarm state is locked/, { ...well, swarm: { ...well.swarm, state: "locked" } }, quiet],
    [/manager worker-1 \(192.0.2.2\) is not reachable/, { ...well, swarm: { ...well.swarm, nodes } }, quiet],
    [/node worker-1 \(192.0.2.2\) is down/, { ...well, swarm: { ...well.swarm, nodes } }, quiet],
    [/node worker-1 is set to drain/, { ...well, swarm: { ...well.swarm, nodes } }, quiet],
    [/2 managers tolerate no more failures than 1/, { ...well, swarm: { ...well.swarm, nodes } }, quiet],
    [/waiting for its keys/, well, { ...quiet, keys: [] }],
    [/192.0.2.9 is not responding to gossip/, well, { ...quiet, members: [member("192.0.2.9", "suspect")] }],
    [/declared 192.0.2.9 dead/, well, { ...quiet, members: [member("192.0.2.9", "dead")] }],
    [/health score 3/, well, { ...quiet, health: 3 }],
    [/whether UDP is blocked/, well, { ...quiet, counters: { udpBlocked: 1 } }],
    [/4 packets could not be decrypted/, well, { ...quiet, dropped: { undecryptable: 4 } }],
    [
      /192.0.2.3 does not respond to echo requests/,
      { ...well, paths: [{ host: "192.0.2.3", mtu: null, expected: 1500 }] },
      quiet,
    ],
    [
      /5 VXLAN packets came from hosts outside of the swarm and were dropped: 192.0.2.9 \(5\)/,
      { ...well, refusedTunnels: { strangers: 5, elsewhere: 0, from: [{ host: "192.0.2.9", packets: 5 }] } },
      quiet,
    ],
    [
      /7 VXLAN packets were dropped: they arrived on an interface without the data path address/,
      { ...well, refusedTunnels: { strangers: 0, elsewhere: 7, from: [] } },
      quiet,
    ],
    [/more than 1400 bytes/, { ...well, paths: [{ host: "192.0.2.3", mtu: 1400, expected: 1500 }] }, quiet],
    [
      /overlay\/x differs from the desired state: set fdb a/,
      { ...well, kernel: { ...well.kernel, differences: [{ namespace: "overlay/x", differences: ["set fdb a"] }] } },
      quiet,
    ],
  ];
  for (const [expected, status, gossip] of cases) {
    const found = warningsOf(status, gossip);
    assert.ok(
      found.some((text) => expected.test(text)),
      `${expected} in ${JSON.stringify(found)}`,
    );
  }
});

test("a restarted daemon's former gossip name produces no warning", () => {
  const members = [member("192.0.2.9", "dead"), member("192.0.2.9", "alive")];
  assert.deepEqual(warningsOf(well, { ...quiet, members }), []);
});

test("a host outside a swarm has a status, no gossip, no ports, and clear not-found errors", async () => {
  await using host = await testHost();
  const { views } = host.engine;
  const status = await views.status();
  assert.deepEqual([status.swarm.state, status.swarm.role, status.gossip], ["inactive", "none", undefined]);
  assert.deepEqual(status.warnings, []);
  assert.throws(() => views.gossip(), /not in a swarm/);
  assert.throws(() => views.service("web"), /service web not found on any network of this node/);
  await assert.rejects(views.network("nix"), /network nix not found/);
  assert.deepEqual(views.ports("8080"), []);
  for (const bad of ["0", "65536", "http", "80/icmp", "80/", "-1", "8080x"]) {
    assert.throws(() => views.ports(bad), /invalid port/, bad);
  }
});

test("clients get the Docker release of this API version, and Skein's own version", async () => {
  await using host = await testHost();
  const version = (await host.engine.system.version()) as {
    Version: string;
    Platform: { Name: string };
    Components: { Name: string; Version: string }[];
  };
  const info = await host.engine.system.info();
  assert.deepEqual([version.Version, info.ServerVersion], ["29.7.2", "29.7.2"]);
  assert.equal(version.Platform.Name, `Skein ${VERSION}`);
  const components = Object.fromEntries(version.Components.map(({ Name, Version }) => [Name, Version]));
  assert.deepEqual([components.Engine, components.Skein], ["29.7.2", VERSION]);
});
