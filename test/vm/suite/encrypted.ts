/**
 * Encrypted overlay networks between the network modules of two hosts. Containers reach each other, and a marker that
 * they send never appears on the link, during any fault.
 */
// @user-mode
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { planIpsec } from "../../../src/network/plan/ipsec.ts";
import { apply } from "../../../src/network/reconcile/apply.ts";
import { diffIpsec } from "../../../src/network/reconcile/ipsec.ts";
import { Namespaces } from "../../../src/network/reconcile/namespaces.ts";
import { eventually, hold } from "../../support/wait.ts";
import { ipam, spec } from "../../unit/network/fixtures.ts";
import { type TestHost, type TestLab, testLab } from "../../kernel/network/lab.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const ring = (first: number) =>
  [0, 1, 2].map((n) => ({ key: (first + n).toString(16).padStart(32, "0"), lamportTime: String(100 + first + n) }));
const gossip = ring(1);
const encryptedSpec = spec({
  id: "sealedaaaaaaaaaaaaaaaaaaa",
  name: "sealed",
  driver: "overlay",
  attachable: true,
  options: { "com.docker.network.driver.overlay.vxlanid_list": "4097", encrypted: "" },
  ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
});
const ids = { a: "a".repeat(64), b: "b".repeat(64) };
const pin = (id: string) => id.slice(0, 12);
const port = 4790;
/** `ping -p` fills packets with it. */
const marker = Buffer.from("skein marker 42!");

let lab: TestLab;
let h1: TestHost;
let h2: TestHost;
let wire: Wire;
before(async () => {
  lab = await testLab(["h1", "h2"], "sealed");
  const [one, two] = lab.hosts;
  assert.ok(one && two);
  h1 = one;
  h2 = two;
  wire = new Wire({ dir: lab.dir, device: "sw", run: (line) => lab.client(line) }, marker);
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
});

async function join(host: TestHost, keys = ring(10), address = host.address) {
  await host.call("restore", Object.values(ids));
  await host.call("startCluster", {
    bindAddress: address,
    advertiseAddress: address,
    dataPathAddress: address,
    dataPathPort: port,
  });
  await host.call("setKeys", gossip, keys);
  await host.call("setManagers", [address.replace(/\d$/, "1")]);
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

const pings = async (host: TestHost, from: string, to: string) =>
  (await host.run(`ping -c1 -W2 -s 100 -p ${marker.toString("hex")} ${to} >/dev/null`, pin(from))).code === 0;

test("containers reach each other, encrypted", async () => {
  await using capture = await wire.capture();
  for (const [index, host] of lab.hosts.entries()) {
    await join(host);
    await host.call("create", encryptedSpec, { lbAddress: `10.0.1.${index + 2}/24` });
  }
  await container(h1, ids.a, "c1", "10.0.1.10/24");
  await container(h2, ids.b, "c2", "10.0.1.11/24");
  await eventually("the peer answers", () => pings(h1, ids.a, "10.0.1.11"));
  assert.ok(await pings(h2, ids.b, "10.0.1.10"));
  const full = await h1.run("ping -c2 -W2 -M do -s 1396 10.0.1.11", pin(ids.a));
  assert.equal(full.code, 0, full.out);
  assert.deepEqual(await h1.call("reconcile"), [], "nothing left to do");
  assertEncrypted("first packets", await capture.count());
});

/** Floods both directions until stopped, and reports the lost packets. */
async function flood() {
  const ends = [
    { host: h1, id: ids.a, to: "10.0.1.11" },
    { host: h2, id: ids.b, to: "10.0.1.10" },
  ];
  const file = (host: TestHost) => `${lab.dir}/flood-${host.name}`;
  for (const { host, id, to } of ends) {
    const line = `ping -q -i 0.01 -W2 -s 200 -p ${marker.toString("hex")} ${to}`;
    await host.run(`${line} >${file(host)} 2>&1 & echo $! >${file(host)}.pid`, pin(id));
  }
  return () =>
    Promise.all(
      ends.map(async ({ host }) => {
        const { out } = await host.run(
          `pid=$(cat ${file(host)}.pid); kill -INT $pid; while [ -d /proc/$pid ]; do sleep 0.1; done; cat ${file(host)}`,
        );
        const [, sent = "0", heard = "0"] = /(\d+) packets transmitted, (\d+) received/.exec(out) ?? [];
        assert.ok(Number(sent) > 0, out);
        return { sent: Number(sent), lost: Number(sent) - Number(heard) };
      }),
    );
}

test("100 rotations under a flood lose no packet, with each host ahead in turn", async () => {
  await using capture = await wire.capture();
  const stop = await flood();
  for (let round = 1; round <= 100; round++) {
    const order = round % 2 ? [h1, h2] : [h2, h1];
    for (const host of order) await host.call("setKeys", gossip, ring(10 + round));
  }
  const counts = await stop();
  console.log(`100 rotations: ${JSON.stringify(counts)}`);
  assert.deepEqual(
    counts.map(({ lost }) => lost),
    [0, 0],
  );
  assertEncrypted("rotations", await capture.count());
  assert.match((await h1.run("ip xfrm state count")).out, /SAD count 4\b/);
});

const last = ring(110);
const faults: Record<string, () => Promise<void>> = {
  "the daemon is killed and started again": async () => {
    await h1.kill();
    await hold("the daemon is down", 1000);
    await h1.start();
    await join(h1, last);
  },
  "the firewall is flushed": async () => {
    await h1.run("nft flush ruleset");
    await hold("traffic flows after the fault", 2500);
  },
  "the firewall is flushed while the daemon is dead": async () => {
    await h1.kill();
    await h1.run("nft flush ruleset");
    await hold("the daemon is down", 1000);
    await h1.start();
    await join(h1, last);
  },
  "a container's device is deleted while the daemon is frozen": async () => {
    h1.signal("SIGSTOP");
    const line = `ip link delete eth0 && ip route get 10.0.1.11 && ping -c3 -i0.2 -W1 -p ${marker.toString("hex")} 10.0.1.11`;
    const { out } = await h1.run(line, pin(ids.a));
    h1.signal("SIGCONT");
    assert.match(out, /dev eth1 .* 0 received/s);
  },
  "all states are gone": async () => {
    await h1.run("ip xfrm state flush");
    await hold("traffic flows after the fault", 2500);
  },
  "all policies are gone": async () => {
    await h1.run("ip xfrm policy flush");
    await hold("traffic flows after the fault", 2500);
  },
  "the other host comes and goes": async () => {
    for (let i = 0; i < 3; i++) {
      await h2.call("removeSandbox", ids.b);
      await container(h2, ids.b, "c2", "10.0.1.11/24");
    }
  },
  "the other host has other keys": async () => {
    await h2.call("setKeys", gossip, ring(200));
    await hold("the keys differ", 1000);
    await h2.call("setKeys", gossip, last);
  },
};
for (const [what, happens] of Object.entries(faults)) {
  test(`no plaintext: ${what}`, async () => {
    await using capture = await wire.capture();
    const stop = await flood();
    await happens();
    await stop();
    await eventually("the peer answers", () => pings(h1, ids.a, "10.0.1.11"));
    assertEncrypted(what, await capture.count());
  });
}

test("plain VXLAN is dropped on arrival, counted, and its sender is reported", async () => {
  const vxlan = "08000000001001000242000000010242000000020800";
  const before = (await h1.run("nft list counter inet skein-sealed refused")).out;
  // Send from a known host, as a neighbour on the link could.
  const send = `const s = require("dgram").createSocket("udp4");
    s.send(Buffer.from("${vxlan}".padEnd(200, "0"), "hex"), ${port}, "${h1.address}", () => s.close());`;
  // The sender's own filter would drop the packet, and its daemon would restore a removed filter.
  h2.signal("SIGSTOP");
  const { code, out } = await h2.run(`nft flush chain inet skein-sealed output && ${process.execPath} -e '${send}'`);
  h2.signal("SIGCONT");
  assert.equal(code, 0, out);
  const after = await eventually("the packet is counted as refused", async () => {
    const now = (await h1.run("nft list table inet skein-sealed")).out;
    return /refused \{\s+packets 1 /.test(now) && now;
  });
  assert.match(before, /packets 0 /);
  assert.match(after, new RegExp(`${h2.address}[^,}]* counter packets 1 `));
});

test("an SA that has used half of its sequence numbers is recreated, and no packet is lost", async () => {
  const state = async () => {
    const { out } = await h1.run(`ip xfrm state list src ${h1.address} dst ${h2.address}`);
    const found = /spi (0x\w+) reqid (\d+).*?aead \S+ (0x\w+) 64.*?oseq (0x\w+)/s.exec(out);
    assert.ok(found, out);
    const [, spi, reqid, key, sent] = found;
    return { spi, reqid, key, sent: Number(sent) };
  };
  const { spi, reqid, key } = await state();
  const id = `src ${h1.address} dst ${h2.address} proto esp spi ${spi}`;
  const add = `ip xfrm state add ${id} reqid ${reqid} mode transport aead 'rfc4106(gcm(aes))' ${key} 64`;
  await using capture = await wire.capture();
  // The daemon would restore the deleted SA, or recreate the worn one before the flood has begun.
  h1.signal("SIGSTOP");
  const { code, out } = await h1.run(`ip xfrm state delete ${id} && ${add} replay-oseq 0x80000001`);
  const stop = await flood();
  h1.signal("SIGCONT");
  assert.equal(code, 0, out);
  await hold("traffic flows", 500);
  await h1.call("reconcile");
  assert.ok((await state()).sent < 2 ** 31);
  await hold("traffic flows", 500);
  assert.deepEqual(
    (await stop()).map(({ lost }) => lost),
    [0, 0],
  );
  assertEncrypted("numbers begun anew", await capture.count());
});

test("hosts that reach each other by IPv6", async () => {
  await using six = await testLab(["s1", "s2"], "sealed6");
  const [s1, s2] = six.hosts;
  assert.ok(s1 && s2);
  const over = new Wire({ dir: six.dir, device: "sw", run: (line) => six.client(line) }, marker);
  await using capture = await over.capture();
  for (const [index, host] of six.hosts.entries()) {
    await host.run(`ip addr add fd98::${index + 1}/64 dev eth0 nodad`);
    await join(host, ring(10), `fd98::${index + 1}`);
    await host.call("create", encryptedSpec, { lbAddress: `10.0.1.${index + 2}/24` });
  }
  await container(s1, ids.a, "c1", "10.0.1.10/24");
  await container(s2, ids.b, "c2", "10.0.1.11/24");
  await eventually("the peer answers", () => pings(s1, ids.a, "10.0.1.11"));
  const full = await s2.run("ping -c2 -W2 -M do -s 1376 10.0.1.10", pin(ids.b));
  assert.equal(full.code, 0, full.out);
  assertEncrypted("over IPv6", await capture.count());
});

test("adding a thousand hosts does not block the event loop", async () => {
  using namespaces = new Namespaces(lab.dir);
  const { host } = namespaces;
  const own = { dataPathAddress: "192.0.2.1", dataPathPort: port };
  const keys = ring(10).map(({ key, lamportTime }) => ({
    key: Buffer.from(key, "hex"),
    lamportTime: BigInt(lamportTime),
  }));
  const hosts = Array.from({ length: 1000 }, (_, n) => `198.51.${100 + (n >> 8)}.${n & 255}`);
  const steps = diffIpsec(planIpsec(own, keys, hosts), host.ipsec.read(true));
  assert.equal(steps.length, 5001);
  let turns = 0;
  using _counter = setInterval(() => turns++, 1);
  assert.deepEqual(await apply(host, steps, namespaces), []);
  assert.ok(turns >= steps.length / 100, `the event loop ran ${turns} times`);
  assert.deepEqual(diffIpsec(planIpsec(own, keys, hosts), host.ipsec.read(true)), []);
  assert.deepEqual(await apply(host, diffIpsec(undefined, host.ipsec.read(true)), namespaces), []);
});
