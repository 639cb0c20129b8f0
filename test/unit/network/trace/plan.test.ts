import assert from "node:assert/strict";
import { test } from "node:test";
import { taskForClient } from "../../../../src/network/balancer/affinity.ts";
import type { BackendView, NetworkInfo, RemoteEndpoint, ServiceInfo } from "../../../../src/network/inspect/types.ts";
import { planWays, type TraceInputs } from "../../../../src/network/trace/plan.ts";
import { endpoint, sandbox } from "../fixtures.ts";

const far: RemoteEndpoint = {
  endpointId: "far",
  name: "web.2.bbb",
  service: "web",
  address: "10.0.1.5",
  address6: "fd00::5",
  mac: "02:42:00:00:00:05",
  host: "192.0.2.2",
  announcedBy: { node: "aabbccddeeff", address: "192.0.2.2", state: "alive" },
  state: "active",
  doubted: false,
  unused: "",
  neighbour: "ok",
  fdb: "ok",
};
const net: NetworkInfo = {
  id: "net",
  name: "net",
  driver: "overlay",
  scope: "swarm",
  ingress: false,
  internal: false,
  subnets: [
    { subnet: "10.0.1.0/24", gateway: "10.0.1.1", vni: 4097 },
    { subnet: "fd00::/64", gateway: "fd00::1" },
  ],
  mtu: 1450,
  namespace: "/run/skein/netns/1-net",
  here: [
    {
      endpointId: "near",
      name: "web.1.aaa",
      sandbox: "c2",
      kind: "container",
      address: "10.0.1.4",
      address6: "fd00::4",
      mac: "02:42:00:00:00:04",
      link: "veth2",
      state: "active",
      service: "web",
    },
  ],
  elsewhere: [
    far,
    { ...far, endpointId: "stale", address: "10.0.1.6", unused: "a later record has its address or MAC" },
  ],
  hosts: [
    {
      address: "192.0.2.2",
      node: "aabbccddeeff",
      state: "alive",
      self: false,
      skein: true,
      synced: true,
      endpoints: 1,
      pathMtu: 1500,
      expectedMtu: 1500,
    },
  ],
  links: [{ name: "veth1", kind: "veth", purpose: "", mtu: 1450, state: "up" }],
  differences: [],
  repairs: [],
};
const backend = (address: string, state: BackendView["state"], share: number): BackendView => ({
  task: `web ${address}`,
  endpointId: address,
  address,
  address6: address.replace("10.0.1.", "fd00::"),
  host: "192.0.2.2",
  here: false,
  state,
  share,
});
const service = (backends: BackendView[]): ServiceInfo => ({
  id: "svc",
  name: "web",
  networks: [{ network: "net", networkId: "net", ingress: false, vip: "10.0.1.2", vip6: "fd00::2", backends }],
  ports: [],
});
const box = sandbox("c1", [endpoint({ networkId: "net", ifName: "eth0", outerName: "veth1", ipv4: "10.0.1.9/24" })]);
const inputs: TraceInputs = {
  sandbox: box,
  from: "box",
  networks: [net],
  services: [
    service([
      backend("10.0.1.4", "serving", 0.5),
      backend("10.0.1.5", "serving", 0.5),
      backend("10.0.1.7", "draining", 0),
    ]),
  ],
  hostname: "alpha",
  hosts: { "192.0.2.2": "beta" },
  wayOut: { gateway: "172.18.0.1", ifName: "eth1", network: "docker_gwbridge" },
};
const plan = (address: string, more: Partial<TraceInputs> = {}) => planWays([address], { ...inputs, ...more });
const text = (address: string, more: Partial<TraceInputs> = {}) => {
  const { steps, ways } = plan(address, more);
  const lines = (some: typeof steps) => some.map(({ where, what, ok }) => `${ok ? "" : "! "}${where}: ${what}`);
  return [...lines(steps), ...ways.flatMap((way) => [`= ${way.address}`, ...lines(way.steps)])];
};

test("a VIP leads to each task, here and behind the tunnel, and the plan claims no arrival", () => {
  assert.deepEqual(text("10.0.1.2"), [
    "box: nft ip skein-vips: 10.0.1.2 is the VIP of web, DNAT to one of 2, chosen at random",
    "= 10.0.1.4",
    "box: eth0 on network net, to veth1",
    "alpha: bridge, to veth2 of web.1.aaa",
    "= 10.0.1.5",
    "box: eth0 on network net, to veth1",
    "alpha: vxlan0 resolves 10.0.1.5 to 02:42:00:00:00:05",
    "alpha: vxlan0 sends 02:42:00:00:00:05 to beta (192.0.2.2)",
    "alpha: UDP to beta, VNI 4097",
  ]);
  assert.deepEqual(
    plan("fd00::2").ways.map(({ address, place, host }) => [address, place, host]),
    [
      ["fd00::4", "c2", ""],
      ["fd00::5", "net/fd00::5", "192.0.2.2"],
    ],
  );
});

test("skein.balance decides which tasks are followed", () => {
  const balanced = (balance: "local" | "client", backends: BackendView[]) => {
    const { networks, ...rest } = service(backends);
    return plan("10.0.1.2", { services: [{ ...rest, networks: networks.map((one) => ({ ...one, balance })) }] });
  };
  const local = balanced("local", [backend("10.0.1.4", "serving", 1), backend("10.0.1.5", "serving", 0)]);
  assert.deepEqual(
    local.ways.map(({ address }) => address),
    ["10.0.1.4"],
  );
  assert.match(local.steps[0]?.what ?? "", /skein\.balance=local/);
  const both = [backend("10.0.1.4", "serving", 0.5), backend("10.0.1.5", "serving", 0.5)];
  const sticky = balanced("client", both);
  assert.deepEqual(
    sticky.ways.map(({ address, share }) => [address, share]),
    [[taskForClient(both, "10.0.1.9")?.address, 1]],
  );
  assert.match(sticky.steps[0]?.what ?? "", /skein\.balance=client/);
});

test("a fault is marked at the step where it occurs", () => {
  const broken = (change: Partial<RemoteEndpoint>) => ({ networks: [{ ...net, elsewhere: [{ ...far, ...change }] }] });
  const hosts = (change: Partial<NetworkInfo["hosts"][number]>) => ({
    networks: [{ ...net, hosts: net.hosts.map((host) => ({ ...host, ...change })) }],
  });
  const down = {
    networks: [{ ...net, links: [{ name: "veth1", kind: "veth", purpose: "", state: "down" as const }] }],
  };
  const cases: [string, Partial<TraceInputs>, RegExp][] = [
    ["10.0.1.5", broken({ fdb: "203.0.113.1" }), /vxlan0 sends .* \(the kernel's fdb: 203\.0\.113\.1\)/],
    ["10.0.1.5", broken({ neighbour: "missing" }), /vxlan0 resolves .* \(the kernel's neighbour: missing\)/],
    ["10.0.1.5", hosts({ state: "suspect" }), /gossip reports it as suspect/],
    ["10.0.1.5", hosts({ keys: { sends: "", receives: "" } }), /no key to encrypt it/],
    ["10.0.1.4", down, /veth1, which is down/],
    ["10.0.1.6", {}, /10\.0\.1\.6 is unknown on network net: its record is not used: a later record/],
    ["10.0.1.77", {}, /unknown on network net: no container has it/],
    ["10.0.1.2", { services: [service([backend("10.0.1.7", "draining", 0)])] }, /no task is available: refused/],
    ["198.51.100.1", { wayOut: undefined }, /no route to 198\.51\.100\.1/],
  ];
  for (const [address, more, expected] of cases) {
    const [fault = "", ...others] = text(address, more).filter((line) => line.startsWith("! "));
    assert.match(fault, expected);
    assert.deepEqual(others, []);
  }
});

test("to itself, to the gateway, to another network, to the outside", () => {
  assert.deepEqual(text("10.0.1.9"), ["= 10.0.1.9", "box: 10.0.1.9 is its own address: lo"]);
  assert.match(text("10.0.1.1").at(-1) ?? "", /the network's gateway/);
  assert.equal(plan("10.0.1.5", { sandbox: sandbox("c1", []) }).ways[0]?.otherNetwork, "net");
  assert.deepEqual(text("198.51.100.1"), [
    "= 198.51.100.1",
    "box: eth1 on network docker_gwbridge, default route via 172.18.0.1",
    "alpha: masqueraded, then the host's routes",
  ]);
});
