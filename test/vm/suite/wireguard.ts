/**
 * WireGuard overlay networks between the network modules of two hosts, one of them behind NAT. Containers reach each
 * other, a marker that they send never appears on the link, and a removed host is cut off immediately.
 */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { eventually } from "../../support/wait.ts";
import { ipam, spec } from "../../unit/network/fixtures.ts";
import { type TestHost, type TestLab, testLab } from "../../kernel/network/lab.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const keys = [0, 1, 2].map((n) => ({ key: `${n}`.padStart(32, "0"), lamportTime: String(100 + n) }));
const encryptedSpec = spec({
  id: "sealedaaaaaaaaaaaaaaaaaaa",
  name: "sealed",
  driver: "overlay",
  attachable: true,
  options: { "com.docker.network.driver.overlay.vxlanid_list": "4097", encrypted: "wireguard" },
  ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
});
const ids = { a: "a".repeat(64), b: "b".repeat(64) };
const pin = (id: string) => id.slice(0, 12);
/** `ping -p` fills packets with it. */
const marker = Buffer.from("skein marker 42!");

interface AnnouncedHost {
  readonly publicKey: string;
  readonly port: number;
  readonly address: string;
  readonly seen: string;
}

let lab: TestLab;
let h1: TestHost;
let h2: TestHost;
let peerList: AnnouncedHost[];
let wire: Wire;
before(async () => {
  lab = await testLab(["h1", "h2"], "wireguard");
  const [one, two] = lab.hosts;
  assert.ok(one && two);
  [h1, h2] = [one, two];
  wire = new Wire({ dir: lab.dir, device: "sw", run: (line) => lab.client(line) }, marker);
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
});

async function join(host: TestHost, first: string) {
  const { address } = host;
  await host.call("restore", Object.values(ids));
  await host.call("startCluster", {
    bindAddress: address,
    advertiseAddress: address,
    dataPathAddress: address,
    dataPathPort: 4789,
  });
  await host.call("setKeys", keys, keys);
  await host.call("setManagers", [first]);
}

/** Distributes the peer list, as the managers would. */
async function distribute(hosts: readonly AnnouncedHost[], ...to: readonly TestHost[]) {
  for (const host of to) await host.call("setWireguardHosts", hosts);
}

async function container(host: TestHost, id: string, name: string, ipv4: string) {
  await host.call("createSandbox", {
    id,
    mode: "private",
    hostname: pin(id),
    domainname: "",
    extraHosts: [],
    ports: [],
    dns: { servers: [], search: [], options: [] },
  });
  await host.call("connect", id, { networkId: encryptedSpec.id, name, aliases: [], ipv4 });
  await host.call("setActivity", id, "active");
}

const pings = async (host: TestHost, from: string, to: string, ...more: string[]) =>
  (await host.run(`ping -c1 -W2 ${more.join(" ")} -p ${marker.toString("hex")} ${to} >/dev/null`, pin(from))).code ===
  0;
const reaches = () => pings(h1, ids.a, "10.0.1.11");

test("containers reach each other, encrypted, with MTU-sized packets", async () => {
  await using capture = await wire.capture();
  peerList = await Promise.all(
    lab.hosts.map(async (host) => {
      const own = await host.call<{ publicKey: string; port: number }>("wireguard");
      return { ...own, address: host.address, seen: host.address };
    }),
  );
  for (const [index, host] of lab.hosts.entries()) {
    await join(host, h1.address);
    await assert.rejects(
      host.call("create", encryptedSpec, { lbAddress: `10.0.1.${index + 2}/24` }),
      /do not distribute WireGuard keys/,
    );
    await distribute(peerList, host);
    await host.call("create", encryptedSpec, { lbAddress: `10.0.1.${index + 2}/24` });
  }
  await container(h1, ids.a, "c1", "10.0.1.10/24");
  await container(h2, ids.b, "c2", "10.0.1.11/24");
  await eventually("the peer answers", reaches);
  assert.ok(await pings(h2, ids.b, "10.0.1.10", "-M do", "-s 1342"));
  assert.ok(!(await pings(h2, ids.b, "10.0.1.10", "-M do", "-s 1343")), "larger than the device");
  assert.deepEqual(await h1.call("reconcile"), [], "nothing left to do");
  assertEncrypted("first packets", await capture.count(), ["wireguard"]);
});

const faults: Record<string, () => Promise<unknown>> = {
  "the firewall is flushed": () => h1.run("nft flush ruleset"),
  "the device is down": () => h1.run("ip link set wg0 down", "wireguard"),
  "the device is gone": () => h1.run("ip link delete wg0", "wireguard"),
  "the daemon is killed and started again": async () => {
    await h1.kill();
    assert.ok(await reaches(), "without the daemon");
    await h1.start();
    await join(h1, h2.address);
  },
};
for (const [what, happens] of Object.entries(faults)) {
  test(`no plaintext: ${what}`, async () => {
    await using capture = await wire.capture();
    assert.ok(await reaches());
    await happens();
    for (let i = 0; i < 3; i++) await pings(h1, ids.a, "10.0.1.11");
    await h1.call("reconcile");
    await eventually("the peer answers", reaches);
    assertEncrypted(what, await capture.count(), ["wireguard"]);
  });
}

test("a host that was removed is cut off immediately, and reconnects when it is announced again", async () => {
  assert.ok(await reaches());
  await distribute(peerList.slice(0, 1), h1);
  assert.ok(!(await reaches()));
  assert.ok(!(await pings(h2, ids.b, "10.0.1.10")));
  await distribute(peerList, h1);
  await eventually("the peer answers", reaches);
});

test("a host that others cannot reach at its address is reached as soon as it sends", async () => {
  // The second host has moved behind NAT, so its advertised endpoint is unreachable.
  const lost = peerList.map((host, index) => (index === 1 ? { ...host, port: 9 } : host));
  await distribute([], h1);
  // Its last known endpoint is forgotten too.
  await h1.call("reconcile");
  await distribute(lost, h1);
  assert.ok(!(await reaches()));
  assert.ok(await eventually("the peer answers", () => pings(h2, ids.b, "10.0.1.10")));
  assert.ok(await reaches());
});
