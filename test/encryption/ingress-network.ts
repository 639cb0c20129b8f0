/** An encrypted ingress network between the network modules of two hosts: its replacement, and the hosts' own clients. */
// @user-mode
import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import net from "node:net";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { destroyNetNs, openNetNs } from "../../src/kernel/netns.ts";
import { listeningSocketIn } from "../../src/kernel/sockets/socket.ts";
import type { NetworkSpec } from "../../src/network/types.ts";
import { type TestHost, type TestLab, testLab } from "../kernel/network/lab.ts";
import { eventually } from "../support/wait.ts";
import { ipam, spec } from "../unit/network/fixtures.ts";

const keys = [0, 1, 2].map((n) => ({ key: `${n}`.padStart(32, "0"), lamportTime: String(100 + n) }));
const TASK = "a".repeat(64);
const ingressPorts = [{ name: "", protocol: "tcp", targetPort: 80, publishedPort: 8080 }];

let lab: TestLab;
let h1: TestHost;
let h2: TestHost;
let networks = 0;

async function joinSwarm(host: TestHost): Promise<void> {
  const { address } = host;
  const addresses = { bindAddress: address, advertiseAddress: address, dataPathAddress: address };
  await host.call("startCluster", { ...addresses, dataPathPort: 4789 });
  await host.call("setKeys", keys, keys);
  await host.call(
    "setManagers",
    lab.hosts.map((manager) => manager.address),
  );
}

before(async () => {
  lab = await testLab(["h1", "h2"], "ingress");
  const [first, second] = lab.hosts;
  assert.ok(first && second);
  h1 = first;
  h2 = second;
  const peers = [];
  for (const host of lab.hosts)
    peers.push({ ...(await host.call<object>("wireguard")), address: host.address, seen: host.address });
  for (const host of lab.hosts) {
    await host.call("restore", []);
    await joinSwarm(host);
    await host.call("setWireguardHosts", peers);
  }
});
after(() => lab?.[Symbol.asyncDispose]());

const newNetwork = (encrypted: string, ingress = true) =>
  spec({
    id: `${++networks}`.padEnd(25, "n"),
    name: `net${networks}`,
    driver: "overlay",
    ingress,
    options: { "com.docker.network.driver.overlay.vxlanid_list": `${4096 + networks}`, encrypted },
    ipam: ipam({ subnet: "10.0.0.0/24", gateway: "10.0.0.1" }),
  });
const creation = (host: TestHost, network: NetworkSpec) =>
  ["create", network, { lbAddress: `10.0.0.${lab.hosts.indexOf(host) + 2}/24` }] as const;
const hasDevice = (host: TestHost) => existsSync(join(host.netnsDir, "wireguard"));

/** Starts a task on h2, which programs on h1 must reach through the mesh. */
async function assertServes({ id }: NetworkSpec): Promise<void> {
  const dns = { servers: [], search: [], options: [] };
  const request = { id: TASK, mode: "private", hostname: "web", domainname: "", extraHosts: [], ports: [], dns };
  await h2.call("createSandbox", request);
  const service = { id: "web", name: "web", vip: "10.0.0.200", aliases: [], ingressPorts };
  await h2.call("connect", TASK, { networkId: id, name: "web.1.x", aliases: [], ipv4: "10.0.0.10/24", service });
  {
    using ns = openNetNs(join(h2.netnsDir, TASK.slice(0, 12)));
    await using server = net.createServer((socket) => socket.on("error", () => {}).end("served"));
    server.listen({ fd: listeningSocketIn(ns, "0.0.0.0", 80).fd });
    await h2.call("setActivity", TASK, "active");
    for (const address of ["127.0.0.1", h1.address]) {
      const ask = `timeout 3 bash -c 'cat </dev/tcp/${address}/8080'`;
      await eventually(`${address} serves`, async () => (await h1.run(ask)).out === "served");
    }
  }
  await h2.call("removeSandbox", TASK);
}

test("a WireGuard network works that is created while the last one's device is being removed", async () => {
  let network = newNetwork("wireguard");
  for (const host of lab.hosts) await host.call(...creation(host, network));
  await assertServes(network);
  const removal = ["remove", network.id];
  network = newNetwork("wireguard");
  await Promise.all([
    h1.call("duringRemoval", "wireguard", "before", removal, creation(h1, network)),
    h2.call("duringRemoval", "wireguard", "after", removal, creation(h2, network), ["reconcile"]),
  ]);
  await assertServes(network);
  for (const host of lab.hosts) await host.call("remove", network.id);
  assert.deepEqual(lab.hosts.map(hasDevice), [false, false]);
});

test("a WireGuard namespace that is missing at a start is restored by the first pass", async () => {
  const network = newNetwork("wireguard", false);
  await h1.call(...creation(h1, network));
  await h1.kill();
  await h1.run("ip link delete wg0", "wireguard");
  await h1.run("ip link delete vxlan0", `1-${network.id.slice(0, 10)}`);
  destroyNetNs(join(h1.netnsDir, "wireguard"));
  await h1.start();
  await h1.call("restore", []);
  assert.equal((await h1.run("ip link show wg0", "wireguard")).code, 0);
  assert.equal((await h1.run("ip link show vxlan0", `1-${network.id.slice(0, 10)}`)).code, 0);
  await joinSwarm(h1);
  await h1.call("remove", network.id);
});

test("the host's own programs reach the mesh of an IPsec network, created while the last one is being removed", async () => {
  const former = newNetwork("");
  for (const host of lab.hosts) await host.call(...creation(host, former));
  const network = newNetwork("");
  await Promise.all(
    lab.hosts.map((host) => {
      const [, , { lbAddress }] = creation(host, network);
      const withdrawal = ["setLoadBalancers", [[network.id, lbAddress]]];
      return host.call("duringRemoval", "vxlan", "before", withdrawal, creation(host, network));
    }),
  );
  await assertServes(network);
});
