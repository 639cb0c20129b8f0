import assert from "node:assert/strict";
import { test } from "node:test";
import {
  hostState,
  meshEntries,
  meshHost,
  meshPorts,
  meshSandbox,
  meshTask,
  vipsOf,
} from "../../../../src/network/datapath/balancer-state.ts";
import type { EntryNode } from "../../../../src/network/discovery/mesh-record.ts";
import { decodeEntryNode, encodeEntryNode } from "../../../../src/network/discovery/mesh-record.ts";
import type { Participant } from "../../../../src/network/discovery/records.ts";
import { tunnelTable } from "../../../../src/network/plan/vxlan-filter.ts";
import { INGRESS_SANDBOX_ID } from "../../../../src/network/state.ts";
import { endpoint, ipam, network, sandbox, world } from "../fixtures.ts";

const ingress = network({
  id: "ing",
  name: "ingress",
  driver: "overlay",
  ingress: true,
  ipam: ipam({ subnet: "10.0.0.0/24", gateway: "10.0.0.1" }),
});
const gwbridge = network({
  id: "gw",
  name: "docker_gwbridge",
  driver: "bridge",
  options: { "com.docker.network.bridge.name": "docker_gwbridge" },
  ipam: ipam({ subnet: "172.18.0.0/16", gateway: "172.18.0.1" }),
});
const door = sandbox(
  INGRESS_SANDBOX_ID,
  [
    endpoint({ networkId: "ing", role: "lb", ipv4: "10.0.0.2/24", mac: "02:42:00:00:00:02" }),
    endpoint({ networkId: "gw", role: "gateway", ifName: "eth1", ipv4: "172.18.0.2/16" }),
  ],
  { kind: "ingress" },
);
const port = (publishedPort: number, targetPort = 80, protocol: "tcp" | "udp" = "tcp") => ({
  name: "",
  protocol,
  targetPort,
  publishedPort,
});
const task = (n: number, owner: string, ports = [port(8080)], partial: Partial<Participant> = {}): Participant => ({
  endpointId: `e${n}`,
  name: `web.${n}`,
  aliases: [],
  address: `10.0.0.${n}`,
  address6: "",
  service: { id: "s1", name: "web", vip: "10.0.0.200", aliases: [], ingressPorts: ports },
  draining: false,
  hostAddress: "192.0.2.1",
  owner,
  local: owner === "",
  ...partial,
});
const doors = new Map<string, EntryNode>([
  ["skein2", { address: "10.0.0.3", mac: "02:42:00:00:00:03", returns: true, leg: "06:42:00:00:00:03" }],
  ["skein3", { address: "10.0.0.4", mac: "02:42:00:00:00:04", returns: false }],
]);

test("mesh: the client address is preserved for nodes that can reply through the entry node, and masqueraded for others", () => {
  const ports = meshPorts([task(11, ""), task(12, "skein2"), task(13, "skein3"), task(14, "docker")], doors, true);
  assert.deepEqual(ports, [
    {
      protocol: "tcp",
      publishedPort: 8080,
      backends: [
        { address: "10.0.0.11", returnsToEntry: true, returnsToLeg: true },
        { address: "10.0.0.12", returnsToEntry: true, returnsToLeg: true },
        { address: "10.0.0.13", returnsToEntry: false },
        { address: "10.0.0.14", returnsToEntry: false },
      ],
    },
  ]);
});

test("mesh: one bound task binds the port, to the addresses of all bound tasks; it is closed if they list none", () => {
  const bound = (...places: string[]) => [{ ...port(8080), bound: places }];
  const binding = (...tasks: Participant[]) => meshPorts(tasks, doors, true)[0]?.bound;
  assert.equal(binding(task(11, "")), undefined);
  assert.deepEqual(binding(task(11, ""), task(12, "skein2", bound("127.0.0.1/32"))), ["127.0.0.1/32"]);
  assert.deepEqual(
    binding(task(11, "skein2", bound("127.0.0.1/32")), task(12, "skein2", bound("10.1.0.0/16", "127.0.0.1/32"))),
    ["10.1.0.0/16", "127.0.0.1/32"],
  );
  assert.deepEqual(binding(task(11, ""), task(12, "skein2", bound(), { draining: true })), []);
  const w = world([ingress, gwbridge], [door]);
  const host = (...places: string[]) => meshHost(w, meshPorts([task(11, "", bound(...places))], doors, true))?.ports;
  assert.deepEqual(host("127.0.0.1/32", "::1/128"), [
    { protocol: "tcp", publishedPort: 8080, bound: ["127.0.0.1/32"] },
  ]);
  assert.deepEqual(host("::1/128"), [{ protocol: "tcp", publishedPort: 8080, bound: [] }], "at no IPv4 address");
});

test("mesh: a local port uses only this node's tasks, and is unpublished without one", () => {
  const local = [{ ...port(8080), local: true }, port(9090)];
  const shown = (...tasks: Participant[]) =>
    meshPorts(tasks, doors, true).map((p) => [p.publishedPort, p.backends.map((b) => b.address)]);
  assert.deepEqual(shown(task(11, "", local), task(12, "skein2", local)), [
    [8080, ["10.0.0.11"]],
    [9090, ["10.0.0.11", "10.0.0.12"]],
  ]);
  assert.deepEqual(shown(task(12, "skein2", local)), [[9090, ["10.0.0.12"]]]);
  assert.deepEqual(shown(task(11, "", local, { draining: true }), task(12, "skein2", local)), [[9090, ["10.0.0.12"]]]);
  assert.deepEqual(shown(task(11, ""), task(12, "skein2", local)).length, 2, "one local task makes the port local");
});

test("mesh: draining tasks serve no port, but keep it; an update with two sets of ports serves both", () => {
  const ports = meshPorts(
    [task(11, "", [port(8080)], { draining: true }), task(12, "", [port(8080), port(9053, 53, "udp")])],
    doors,
    true,
  );
  assert.deepEqual(
    ports.map((p) => [p.protocol, p.publishedPort, p.backends.map((b) => b.address)]),
    [
      ["tcp", 8080, ["10.0.0.12"]],
      ["udp", 9053, ["10.0.0.12"]],
    ],
  );
  const last = meshPorts([task(11, "", [port(8080)], { draining: true })], doors, true);
  assert.deepEqual(last, [{ protocol: "tcp", publishedPort: 8080, backends: [] }]);
});

test("mesh: the host forwards to ingress_sbox, which forwards to tasks; entry nodes are sorted", () => {
  const w = world([ingress, gwbridge], [door]);
  const ports = meshPorts([task(11, "")], doors, true);
  assert.deepEqual(meshHost({ ...w, withoutIngressVeth: true }, ports), {
    bridge: "docker_gwbridge",
    bridgeSubnet: "172.18.0.0/16",
    sandbox: "172.18.0.2",
    ingressSubnet: "10.0.0.0/24",
    ports: [{ protocol: "tcp", publishedPort: 8080 }],
  });
  assert.equal(meshHost({ ...w, withoutIngressVeth: true }, []), undefined, "nothing published, nothing there");
  assert.deepEqual(meshHost(w, [])?.leg?.ports, [], "the table stays for connections through the ingress veth");
  assert.equal(meshHost(world([ingress, gwbridge], []), ports), undefined, "no ingress_sbox yet");
  const { ports: _, ...devices } = meshSandbox(w, ports) ?? { ports: [] };
  assert.deepEqual(devices, {
    ingressDevice: "eth0",
    ingressAddress: "10.0.0.2",
    gatewayDevice: "eth1",
    gatewaySubnet: "172.18.0.0/16",
  });
  assert.deepEqual(
    meshEntries(w, doors).map((entry) => entry.address),
    ["10.0.0.2", "10.0.0.3", "10.0.0.4"],
  );
});

test("mesh: a port uses the ingress veth if all its tasks can reply to it", () => {
  const w = world([ingress, gwbridge], [door]);
  const old = new Map<string, EntryNode>([...doors, ["old", { address: "10.0.0.5", mac: "02:42:5", returns: true }]]);
  const byLeg = (...tasks: Participant[]) =>
    meshHost(w, meshPorts(tasks, old, true))?.leg?.ports.map(({ publishedPort, tasks: to }) => [publishedPort, to]);
  assert.deepEqual(byLeg(task(11, ""), task(12, "skein2")), [[8080, ["10.0.0.11", "10.0.0.12"]]]);
  for (const owner of ["docker", "skein3", "old"]) {
    assert.deepEqual(byLeg(task(11, ""), task(12, owner, [port(8080), port(9090)]), task(13, "", [port(81)])), [
      [81, ["10.0.0.13"]],
    ]);
  }
  assert.deepEqual(byLeg(task(11, "", [port(8080)], { draining: true })), [], "without a task ingress_sbox refuses");
  // Clients whose address is meaningless or ambiguous in a task's namespace.
  assert.deepEqual(meshHost(w, meshPorts([task(11, "")], old, true))?.leg?.near, [
    "10.0.0.0/24",
    "127.0.0.0/8",
    "172.18.0.0/16",
  ]);
  const two = { ...ingress.spec, ipam: ipam({ subnet: "10.0.0.0/24" }, { subnet: "10.9.0.0/24" }) };
  const wide = meshHost(world([{ ...ingress, spec: two }, gwbridge], [door]), meshPorts([task(11, "")], old, true));
  assert.equal(wide?.leg, undefined, "a network with two bridges has no ingress veth");
  assert.deepEqual(
    meshEntries(w, old).map(({ address, leg }) => [address, leg]),
    [
      ["10.0.0.2", "06:42:00:00:00:02"],
      ["10.0.0.3", "06:42:00:00:00:03"],
      ["10.0.0.4", undefined],
      ["10.0.0.5", undefined],
    ],
  );
});

test("mesh: a node that rejoined under another name has one entry, the latest", () => {
  const [, first] = [...doors][0] ?? [];
  assert.ok(first);
  const returned = new Map([...doors, ["again", { ...first, mac: "02:42:0a:00:00:99" }]]);
  const w = world([ingress, gwbridge], [door]);
  const entries = meshEntries(w, returned);
  assert.equal(new Set(entries.map(({ address }) => address)).size, entries.length);
  assert.equal(entries.find(({ address }) => address === first.address)?.mac, "02:42:0a:00:00:99");
  // The local entry takes precedence over another node's claim to its address.
  const own = meshEntries(w, new Map([["me", { ...first, address: "10.0.0.2" }]]));
  assert.deepEqual(
    own.map(({ address, mac }) => [address, mac === first.mac]),
    [["10.0.0.2", false]],
  );
});

test("mesh: a task has mesh tables only if it publishes ports", () => {
  const service = { id: "s1", name: "web", vip: "", aliases: [], ingressPorts: [port(8080)] };
  const served = sandbox("t1", [
    endpoint({ networkId: "ing", ifName: "eth1", ipv4: "10.0.0.11/24", service }),
    endpoint({ networkId: "gw", role: "gateway", ifName: "eth2", ipv4: "172.18.0.9/16" }),
  ]);
  const plain = sandbox("t2", [endpoint({ networkId: "gw", role: "gateway" })]);
  const w = world([ingress, gwbridge], [door, served, plain]);
  const none = () => undefined;
  const kernel = { egressHook: true, socketLookup: true };
  assert.equal(meshTask(w, plain, [], kernel, none), undefined);
  assert.deepEqual(meshTask(w, served, [], kernel, none), {
    ingressDevice: "eth1",
    ingressAddress: "10.0.0.11",
    ingressSubnet: "10.0.0.0/24",
    defaultSource: "172.18.0.9",
    defaultDevice: "eth2",
    ports: [{ protocol: "tcp", publishedPort: 8080, targetPort: 80 }],
    acceptProxyPorts: [],
    entries: [],
    ...kernel,
  });
  const proxied = [{ ...port(8080), proxy: true }, port(8081), { ...port(53, 53, "udp"), proxy: true }];
  const asked = sandbox("t3", [
    endpoint({ networkId: "ing", ipv4: "10.0.0.12/24", service: { ...service, ingressPorts: proxied } }),
  ]);
  const leads = (proxyOf: (port: number) => number | undefined) =>
    meshTask(w, asked, [], kernel, proxyOf)?.ports.map((p) => [p.publishedPort, p.targetPort]);
  assert.deepEqual(
    leads(() => 40000),
    [
      [8080, 40000],
      [8081, 80],
    ],
    "the proxy is the only way to the port",
  );
  assert.deepEqual(leads(none), [[8081, 80]], "and without it the port is closed");
});

test("VIPs in IPv6: of services with tasks that are reached over it, and these alone", () => {
  const six = (n: number) => ({ address6: `fd00::${n}`, vip6: "fd00::200" });
  const list = [task(11, "", [], six(11)), task(12, "x", [], { ...six(12), draining: true }), task(13, "docker", [])];
  const [service, ...others] = vipsOf("net1aaaaaaaaaaaaaaaaaaaaa", list, 6);
  assert.deepEqual([service?.vip, service?.backends, others], ["fd00::200", ["fd00::11"], []]);
  assert.deepEqual(vipsOf("net1aaaaaaaaaaaaaaaaaaaaa", [task(13, "docker", [])], 6), []);
});

test("VIPs: one per service, its tasks without the draining ones", () => {
  const list = [task(11, ""), task(12, "x"), task(13, "x", [], { draining: true })];
  assert.deepEqual(vipsOf("net1aaaaaaaaaaaaaaaaaaaaa", list), [
    { id: "s1.net1aaaaaaaa", vip: "10.0.0.200", backends: ["10.0.0.11", "10.0.0.12"] },
  ]);
  const dnsrr = task(11, "");
  assert.deepEqual(vipsOf("n", [{ ...dnsrr, service: dnsrr.service && { ...dnsrr.service, vip: "" } }]), []);
});

test("published ports lead to the address by which the host reaches the container", () => {
  const published = sandbox("p1", [endpoint({ networkId: "gw", ipv4: "172.18.0.7/16" })], {
    ports: [
      { protocol: "tcp", containerPort: 80, hostIp: "0.0.0.0", hostPort: 8000 },
      { protocol: "tcp", containerPort: 80, hostIp: "::", hostPort: 8000 },
    ],
  });
  assert.deepEqual(hostState(world([gwbridge], [published]))?.ports, [
    { protocol: "tcp", hostIp: "0.0.0.0", hostPort: 8000, address: "172.18.0.7", containerPort: 80 },
  ]);
});

test("invalid entry records of other nodes are rejected", () => {
  const good: EntryNode = { address: "10.0.0.3", mac: "02:42:00:00:00:03", returns: true };
  assert.deepEqual(decodeEntryNode(encodeEntryNode(good)), good);
  const legged = { ...good, leg: "06:42:00:00:00:03" };
  assert.deepEqual(decodeEntryNode(encodeEntryNode(legged)), legged);
  for (const bad of [
    "",
    "{}",
    "null",
    JSON.stringify({ ...good, mac: "x" }),
    JSON.stringify({ ...good, leg: "x" }),
    JSON.stringify({ ...good, address: "1.2.3.4 } drop" }),
  ]) {
    assert.equal(decodeEntryNode(Buffer.from(bad)), undefined, bad);
  }
});

const place = { advertiseAddress: "192.0.2.1", dataPathAddress: "192.0.2.1", dataPathPort: 4789 };

test("tunnels: only swarm hosts are accepted, on the data path address; other senders are counted", () => {
  const end = { address: "192.0.2.1", wired: true, device: "eth0" };
  const table = tunnelTable(place, ["192.0.2.3", "192.0.2.2", "192.0.2.3"], end, []);
  assert.equal(
    table.body,
    `  set hosts4 {
    type ipv4_addr
    elements = { 192.0.2.1, 192.0.2.2, 192.0.2.3 }
  }
  set hosts6 {
    type ipv6_addr
  }
  set inner {
    type ifname
  }
  counter strangers {
  }
  counter elsewhere {
  }
  set strangers4 {
    type ipv4_addr
    size 1024
    flags dynamic,timeout
    timeout 1h
  }
  set strangers6 {
    type ipv6_addr
    size 1024
    flags dynamic,timeout
    timeout 1h
  }
  chain prerouting {
    type filter hook prerouting priority -300; policy accept;
    ip daddr 192.0.2.1 ip protocol udp udp dport 4789 notrack accept
    ip protocol udp udp dport 4789 iifname @inner ip saddr @hosts4 fib saddr . iif oif missing drop
  }
  chain output {
    type filter hook output priority -300; policy accept;
    ip saddr 192.0.2.1 ip protocol udp udp dport 4789 notrack accept
  }
  chain forward {
    type filter hook forward priority 0; policy accept;
    ip protocol udp udp dport 4789 ip daddr @hosts4 iifname @inner ip saddr != @hosts4 drop
    udp sport 4789 ip daddr @hosts4 iifname @inner ip saddr != @hosts4 drop
    ip protocol udp udp dport 4789 ip saddr { 192.0.2.1 } ip daddr @hosts4 drop
  }
  chain translated {
    udp sport 61440-62463 drop
    ct original ip saddr != @hosts4 drop
  }
  chain postrouting {
    type filter hook postrouting priority 101; policy accept;
    ct status snat,dnat ip protocol udp udp dport 4789 ip saddr { 192.0.2.1 } ip daddr @hosts4 goto translated
  }
  chain input {
    type filter hook input priority 0; policy accept;
    iifname "eth0" ip daddr 192.0.2.1 ip saddr @hosts4 accept
    meta l4proto != udp accept
    udp dport != 4789 accept
    fib daddr . iif type != local counter name elsewhere drop
    ip daddr 192.0.2.1 ip saddr @hosts4 accept
    @th,64,32 0x534b4549 accept
    counter name strangers
    update @strangers4 { ip saddr counter }
    update @strangers6 { ip6 saddr counter }
    drop
  }`,
  );
});

test("tunnels: behind NAT the local address is used; an address without a link accepts all interfaces except containers'", () => {
  const { body } = tunnelTable(place, ["192.0.2.2"], { address: "10.0.0.4", wired: false }, ["docker0", "br-1"]);
  assert.match(body, /^ {4}ip daddr 10\.0\.0\.4 ip saddr @hosts4 accept$/m);
  assert.match(body, /^ {4}ip daddr 10\.0\.0\.4 ip protocol udp udp dport 4789 notrack accept$/m);
  assert.match(body, /^ {4}iifname @inner counter name elsewhere drop$/m);
  assert.doesNotMatch(body, /fib daddr/);
});

test("skein.balance applies while any task has it, and local falls back when the own task drains", () => {
  const withMode = (one: Participant, balance: "local" | "client"): Participant =>
    one.service ? { ...one, service: { ...one.service, balance } } : one;
  const chosen = (...tasks: Participant[]) => {
    const [vip, mesh] = [vipsOf("net", tasks)[0], meshPorts(tasks, doors, true)[0]];
    assert.deepEqual(mesh?.backends.map(({ address }) => address).sort(), vip?.backends.toSorted());
    assert.equal(mesh?.sticky?.length, vip?.sticky?.length);
    return [vip?.backends.toSorted().join(" "), vip?.sticky !== undefined];
  };
  const [own, remote] = [task(5, ""), task(6, "b", [port(8080), port(9090)])];
  assert.deepEqual(chosen(own, remote), ["10.0.0.5 10.0.0.6", false]);
  assert.deepEqual(chosen(own, withMode(remote, "local")), ["10.0.0.5", false]);
  assert.deepEqual(chosen({ ...own, draining: true }, withMode(remote, "local")), ["10.0.0.6", false]);
  assert.deepEqual(chosen(withMode(own, "local"), withMode(remote, "client")), ["10.0.0.5 10.0.0.6", true]);
});
