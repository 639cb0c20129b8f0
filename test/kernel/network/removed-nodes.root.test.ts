/** Two hosts and one overlay network, after the managers have removed a node. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { eventually } from "../../support/wait.ts";
import { ipam, spec } from "../../unit/network/fixtures.ts";
import { type TestHost, testLab } from "./lab.ts";

const keys = [1, 2, 3].map((n) => ({ key: `${n}`.repeat(32), lamportTime: String(100 + n) }));
const net = spec({
  id: "net1aaaaaaaaaaaaaaaaaaaaa",
  name: "net1",
  driver: "overlay",
  attachable: true,
  options: { "com.docker.network.driver.overlay.vxlanid_list": "4097" },
  ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
});
const idOf = (index: number) => `${index}`.repeat(64);

/** A node without an ID gossips like Docker's. */
async function gossip(host: TestHost, nodeId: string) {
  const place = { bindAddress: host.address, advertiseAddress: host.address, dataPathAddress: host.address };
  await host.call("startCluster", { ...place, dataPathPort: 4789 }, nodeId);
  await host.call("setKeys", keys);
  await host.call("setManagers", ["10.98.0.1", "10.98.0.2"]);
}

async function restart(host: TestHost, index: number) {
  await host.kill();
  await host.start();
  await host.call("restore", [idOf(index)]);
}

test("a removed node's records and packets are ignored", async (t) => {
  await using lab = await testLab(["h1", "h2"], "removed");
  const [h1, h2] = lab.hosts;
  assert.ok(h1 && h2);
  for (const [at, host] of [h1, h2].entries()) {
    const id = idOf(at + 1);
    await host.call("restore", []);
    await gossip(host, `n${at + 1}`);
    await host.call("create", net, { lbAddress: `10.0.1.${at + 2}/24` });
    const dns = { servers: [], search: [], options: [] };
    await host.call("createSandbox", {
      id,
      mode: "private",
      hostname: "c",
      domainname: "",
      dns,
      extraHosts: [],
      ports: [],
    });
    await host.call("connect", id, {
      networkId: net.id,
      name: `c${at + 1}`,
      aliases: [],
      ipv4: `10.0.1.1${at + 1}/24`,
    });
    await host.call("setActivity", id, "active");
  }
  const remove = (nodeId: string, addr: string) => h1.call("setRemovedNodes", [{ nodeId, addr, expiresAt: 0 }]);
  const sandbox = idOf(1).slice(0, 12);
  const observe = async () => [
    (await h1.run("dig +short +time=1 +tries=1 @127.0.0.11 c2", sandbox)).out.includes("10.0.1.12"),
    (await h1.run("bridge fdb show dev vxlan0", "1-net1aaaaaa")).out.includes(h2.address),
    (await h1.run("nft list set inet skein-tunnels hosts4")).out.includes(h2.address),
  ];
  const isIgnored = () => eventually("h2 is ignored", async () => !(await observe()).includes(true));
  const isAdmitted = async () => {
    await eventually("h2 is admitted", async () => !(await observe()).includes(false));
    await eventually("c2 responds", async () => (await h1.run("ping -c1 -W1 10.0.1.12", sandbox)).code === 0);
  };
  await isAdmitted();

  await t.test("by its ID, until it is listed again", async () => {
    await remove("n2", "");
    await isIgnored();
    await h1.call("setRemovedNodes", []);
    await isAdmitted();
  });

  await t.test("also by the doctor's probes and in a network's list of hosts", async () => {
    assert.deepEqual(await h1.call("knownHosts"), { probed: [h2.address], listed: [h1.address, h2.address] });
    await remove("n2", "");
    await isIgnored();
    assert.deepEqual(await h1.call("knownHosts"), { probed: [], listed: [h1.address] });
  });

  await t.test("through a restart without a manager", async () => {
    await remove("n2", h2.address);
    await isIgnored();
    await restart(h1, 1);
    await isIgnored();
    await gossip(h1, "n1");
    await eventually("they have synced", async () => {
      const { counters } = await h1.call<{ counters: Record<string, number> }>("gossip");
      return (counters.bulkSyncs ?? 0) > 0;
    });
    await h1.call("reconcile");
    assert.deepEqual(await observe(), [false, false, false]);
  });

  await t.test("a new member at its address is admitted", async () => {
    await restart(h2, 2);
    await gossip(h2, "n3");
    await isAdmitted();
  });

  await t.test("by its address, if it announces no ID", async () => {
    await restart(h2, 2);
    await gossip(h2, "");
    await isIgnored();
    await remove("n2", "");
    await isAdmitted();
  });

  await t.test("a node that was itself removed ignores the others", async () => {
    await remove("n1", "");
    await isIgnored();
  });

  await t.test("the cached records of a host whose daemon is down go too", async () => {
    await h1.call("setRemovedNodes", []);
    await isAdmitted();
    await h2.kill();
    await restart(h1, 1);
    await isAdmitted();
    await remove("n2", h2.address);
    await isIgnored();
  });
});
