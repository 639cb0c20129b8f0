/** Per-peer traffic counters, with real packets. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import type { NetNs } from "../../../src/kernel/types.ts";
import { renderVips } from "../../../src/network/balancer/vip.ts";
import { replaceScript } from "../../../src/network/plan/nft-table.ts";
import { conntrackPinTable } from "../../../src/network/plan/conntrack-pin.ts";
import { countedIn, TRAFFIC_TABLE, trafficTable } from "../../../src/network/traffic/table.ts";
import type { PeerTraffic } from "../../../src/network/types.ts";
import { openNft } from "../../../src/kernel/netfilter/nft.ts";
import { eventually } from "../../support/wait.ts";
import { askTcp, askUdp, Lab } from "./balancer/topology.ts";
import { ipam, spec } from "../../unit/network/fixtures.ts";
import { testLab } from "./lab.ts";

const subnets = ["10.0.1.0/24", "fd00:1::/64"];

function counted(ns: NetNs) {
  using nft = openNft(ns);
  const all = countedIn(nft.list(TRAFFIC_TABLE) ?? []);
  return new Map(all.filter(({ opened }) => opened > 0).map((one) => [`${one.way} ${one.peer}`, one]));
}

test("each connection is counted once, by its original destination; both sides agree on the bytes", async () => {
  await using lab = new Lab();
  const overlay = lab.namespace();
  lab.bridge(overlay, "br0");
  const [caller, task] = [lab.namespace(), lab.namespace()];
  lab.plug(caller, "eth0", ["10.0.1.3/24", "fd00:1::3/64", "192.0.2.3/24"], overlay, "br0");
  lab.plug(task, "eth0", ["10.0.1.4/24", "fd00:1::4/64", "192.0.2.4/24"], overlay, "br0");
  await lab.serve(task, 80, "a");
  await lab.serve(task, 80, "a", "fd00:1::4");
  for (const ns of [caller, task]) {
    lab.nft(ns, replaceScript(conntrackPinTable));
    lab.nft(ns, replaceScript(trafficTable(subnets)));
  }
  lab.nft(caller, renderVips([{ id: "web", vip: "10.0.1.2", backends: ["10.0.1.4"] }]));
  for (let n = 0; n < 5; n++) await askTcp(caller, "10.0.1.2", 80);
  await askUdp(caller, "10.0.1.2", 80);
  await askTcp(caller, "10.0.1.4", 80);
  await askTcp(caller, "fd00:1::4", 80);
  for (const one of ["192.0.2.4", "127.0.0.1"]) caller.run(() => execFileSync("ping", ["-c2", "-i0.2", one]));
  const [out, into] = [counted(caller), counted(task)];
  const opened = (found: ReturnType<typeof counted>) =>
    Object.fromEntries([...found].map(([key, one]) => [key, one.opened]));
  assert.deepEqual(opened(out), { "calls 10.0.1.2": 6, "calls 10.0.1.4": 1, "calls fd00:1::4": 1, "calls ": 1 });
  assert.deepEqual(opened(into), { "called 10.0.1.3": 7, "called fd00:1::3": 1, "called ": 1 });
  const sum = (what: "sent" | "received") => ["10.0.1.2", "10.0.1.4"].map((ip) => out.get(`calls ${ip}`)?.[what] ?? 0);
  assert.ok(sum("sent").every((bytes) => bytes > 0));
  assert.equal(
    sum("sent").reduce((a, b) => a + b),
    into.get("called 10.0.1.3")?.received,
  );
  assert.equal(
    sum("received").reduce((a, b) => a + b),
    into.get("called 10.0.1.3")?.sent,
  );
});

test("peers are named by service, and traffic is counted only while requested", async () => {
  await using lab = await testLab(["h1"], "traffic");
  const [host] = lab.hosts;
  assert.ok(host);
  await host.call("restore", []);
  const { address } = host;
  await host.call("startCluster", {
    bindAddress: address,
    advertiseAddress: address,
    dataPathAddress: address,
    dataPathPort: 4789,
  });
  await host.call("setKeys", [{ key: "1".repeat(32), lamportTime: "101" }]);
  const net = spec({
    id: "net1aaaaaaaaaaaaaaaaaaaaa",
    name: "net1",
    driver: "overlay",
    options: { "com.docker.network.driver.overlay.vxlanid_list": "4097" },
    ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
  });
  await host.call("create", net, { lbAddress: "10.0.1.2/24" });
  const made = [
    ["a".repeat(64), "web", "10.0.1.10", "10.0.1.20"],
    ["b".repeat(64), "api", "10.0.1.11", "10.0.1.21"],
  ] as const;
  for (const [id, name, ipv4, vip] of made) {
    await host.call("createSandbox", {
      id,
      mode: "private",
      hostname: name,
      domainname: "",
      extraHosts: [],
      ports: [],
      dns: { servers: [], search: [], options: [] },
    });
    const service = { id: `${name}-id`, name, vip, aliases: [], ingressPorts: [] };
    await host.call("connect", id, { networkId: net.id, name: `${name}.1`, aliases: [], ipv4: `${ipv4}/24`, service });
    await host.call("setActivity", id, "active");
  }
  const [[web], [api]] = made;
  const ask = async () => (await host.run("ping -c1 -W1 10.0.1.21", web.slice(0, 12))).code === 0;
  const tables = async (id: string) => (await host.run("nft list tables", id.slice(0, 12))).out;
  await eventually("the server answers", ask);
  assert.equal(await host.call("traffic", web), null);
  await host.call("countTraffic", "one", [web]);
  await host.call("countTraffic", "another", [web, api]);
  assert.ok(await ask());
  const reported = async (id: string) =>
    (await host.call<PeerTraffic[]>("traffic", id))
      .filter(({ opened }) => opened > 0)
      .map(({ way, network, service, opened }) => [way, network, service, opened]);
  assert.deepEqual(await reported(web), [["calls", "net1", "api", 1]]);
  assert.deepEqual(await reported(api), [["called", "net1", "web", 1]]);
  assert.deepEqual(await host.call("reconcile"), [], "it is planned");
  await host.call("countTraffic", "another", []);
  assert.match(await tables(web), /skein-traffic/);
  assert.doesNotMatch(await tables(api), /skein-traffic/);
  await host.call("countTraffic", "one", []);
  assert.doesNotMatch(await tables(web), /skein-traffic/);
  assert.ok(await ask(), "connections are translated as before");
});
