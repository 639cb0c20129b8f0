/**
 * The kernel side of encrypted networks, tested by applying plans without a daemon. Two namespaces on one link have a
 * tunnel between them. It is fast enough for an emulated machine; `encrypted.ts` covers the rest.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { scratchNetNs } from "../../../src/kernel/netns.ts";
import { openNft } from "../../../src/kernel/netfilter/nft.ts";
import { openRtnl } from "../../../src/kernel/rtnl.ts";
import type { NetNs } from "../../../src/kernel/types.ts";
import { type IpsecKey, planIpsec, encryptedSources } from "../../../src/network/plan/ipsec.ts";
import { dropPlaintextTable } from "../../../src/network/plan/drop-plaintext.ts";
import { replaceScript } from "../../../src/network/plan/nft-table.ts";
import { describeIpsec, diffIpsec, HostIpsec, performAll } from "../../../src/network/reconcile/ipsec.ts";
import { dropped } from "../../../src/network/datapath/encryption-stats.ts";
import { hold } from "../../support/wait.ts";
import { assertEncrypted, Wire } from "../wire.ts";

const [port, vni] = [4790, 4097];
const marker = Buffer.from("skein marker 42!");
const dir = mkdtempSync(join(tmpdir(), "ipsec-"));
after(() => rmSync(dir, { recursive: true, force: true }));
const ring = (first: number): IpsecKey[] =>
  [0, 1, 2].map((n) => ({ key: Buffer.alloc(16, first + n), lamportTime: BigInt(100 + first + n) }));

const runIn = (ns: NetNs, line: string) =>
  new Promise<{ code: number; out: string }>((resolve) => {
    ns.run(() => {
      execFile("sh", ["-c", line], (error, stdout, stderr) =>
        resolve({ code: error ? Number(error.code ?? 1) : 0, out: stdout + stderr }),
      );
    });
  });

/** A host: its namespace, its end of the wire, its tunnel. */
class Host {
  readonly ns = scratchNetNs();
  readonly nft = openNft(this.ns);
  readonly address: string;
  readonly inner: string;
  readonly #ipsec = new HostIpsec();

  constructor(address: string, inner: string) {
    this.address = address;
    this.inner = inner;
    this.nft.run(replaceScript(dropPlaintextTable(port, [vni])));
  }

  /** Reconciles the kernel with these keys and hosts, and returns the steps taken. */
  async follow(keys: readonly IpsecKey[], hosts: readonly string[]): Promise<string[]> {
    const plan = planIpsec({ dataPathAddress: this.address, dataPathPort: port }, keys, hosts);
    const steps = diffIpsec(
      plan,
      this.ns.run(() => this.#ipsec.read(true)),
    );
    assert.deepEqual(await performAll(this.#ipsec, steps), []);
    return steps.map(describeIpsec);
  }

  tunnelTo(other: Host): void {
    using rtnl = openRtnl(this.ns);
    const wire = rtnl.link("wire");
    assert.ok(wire);
    const six = this.address.includes(":");
    rtnl.addAddr(wire.index, this.address, six ? 64 : 24, six ? { nodad: true } : {});
    const macOf = (host: Host) => `02:42:00:00:00:0${host.inner.at(-1)}`;
    const { index } = rtnl.addLink({
      kind: "vxlan",
      name: "vxlan0",
      vni,
      port,
      local: this.address,
      learning: false,
      proxy: false,
      mtu: six ? 1404 : 1424,
      mac: macOf(this),
      sources: encryptedSources,
      up: true,
    });
    rtnl.addAddr(index, this.inner, 24);
    rtnl.setFdb(index, macOf(other), other.address);
    rtnl.setNeigh(index, other.inner, macOf(other));
  }

  ping(other: Host, options = "-c2 -W2 -s 100"): Promise<{ code: number; out: string }> {
    return runIn(this.ns, `ping -q ${options} -p ${marker.toString("hex")} ${other.inner}`);
  }
}

function pair(addresses: readonly [string, string]): { one: Host; two: Host; wire: Wire } {
  const one = new Host(addresses[0], "10.0.1.1");
  const two = new Host(addresses[1], "10.0.1.2");
  using rtnl = openRtnl(one.ns);
  rtnl.addLink({ kind: "veth", name: "wire", up: true, peer: { name: "wire", ns: two.ns, up: true } });
  one.tunnelTo(two);
  two.tunnelTo(one);
  return { one, two, wire: new Wire({ dir, device: "wire", run: (line) => runIn(two.ns, line) }, marker) };
}

const both = async ({ one, two }: { one: Host; two: Host }, keys: readonly IpsecKey[]) => {
  await one.follow(keys, [two.address]);
  await two.follow(keys, [one.address]);
};

const four = pair(["192.0.2.1", "192.0.2.2"]);
const { one, two, wire } = four;

test("nothing leaves before there are keys; with them packets are encrypted, and full ones fit", async () => {
  await using capture = await wire.capture();
  for (const host of [one, two]) await host.follow([], []);
  assert.notEqual((await one.ping(two, "-c2 -W1")).code, 0);
  await both(four, ring(10));
  for (const [from, to] of [
    [one, two],
    [two, one],
  ] as const) {
    const { code, out } = await from.ping(to, "-c2 -W5 -M do -s 1396");
    assert.equal(code, 0, out);
  }
  assertEncrypted("first packets", await capture.count());
});

test("100 changes of keys under a flood lose no packet, with each host ahead in turn", async () => {
  await using capture = await wire.capture();
  const floods = [one.ping(two, "-i 0.02 -c 1000 -W5"), two.ping(one, "-i 0.02 -c 1000 -W5")];
  for (let round = 1; round <= 100; round++) {
    const order = round % 2 ? [one, two] : [two, one];
    for (const host of order) {
      await host.follow(ring(10 + round), [host === one ? two.address : one.address]);
    }
  }
  for (const { out } of await Promise.all(floods)) {
    console.log(out.trim().split("\n").at(-2));
    assert.match(out, /1000 packets transmitted, 1000 received/);
  }
  assert.match((await runIn(one.ns, "ip xfrm state count")).out, /SAD count 4\b/);
  assertEncrypted("100 changes of keys", await capture.count());
});

const last = ring(110);
const faults: Record<string, { happens: () => Promise<unknown>; reaches: boolean }> = {
  "the firewall is flushed": { happens: () => runIn(one.ns, "nft flush ruleset"), reaches: true },
  "all keys are gone": { happens: () => runIn(one.ns, "ip xfrm state flush"), reaches: false },
  "the other host is no longer known": { happens: async () => one.follow(last, []), reaches: false },
  "the other host has other keys": { happens: async () => two.follow(ring(200), [one.address]), reaches: false },
};
for (const [what, { happens, reaches }] of Object.entries(faults)) {
  test(`no plaintext: ${what}`, async () => {
    await using capture = await wire.capture();
    assert.equal((await one.ping(two)).code, 0);
    await happens();
    assert.equal((await one.ping(two)).code === 0, reaches);
    await two.ping(one);
    await both(four, last);
    one.nft.run(replaceScript(dropPlaintextTable(port, [vni])));
    const { code, out } = await one.ping(two);
    assert.equal(code, 0, out);
    assertEncrypted(what, await capture.count());
  });
}

test("plain VXLAN is dropped on arrival, counted, and its sender is reported", async () => {
  two.nft.run("flush chain inet skein-sealed output");
  await runIn(two.ns, `bash -c "printf '\\x08\\0\\0\\0\\0\\x10\\x01\\0frame' >/dev/udp/${one.address}/${port}"`);
  const { refused } = dropped(one.nft.list("table inet skein-sealed") ?? [], 0);
  assert.deepEqual(refused, { total: 1, from: [{ host: two.address, packets: 1 }] });
});

test("an SA that has used half of its sequence numbers is recreated, and no packet is lost", async () => {
  const state = async () => {
    const { out } = await runIn(one.ns, `ip xfrm state list src ${one.address} dst ${two.address}`);
    const found = /spi (0x\w+) reqid (\d+).*?aead \S+ (0x\w+) 64.*?oseq (0x\w+)/s.exec(out);
    assert.ok(found, out);
    const [, spi, reqid, key, sent] = found;
    return { spi, reqid, key, sent: Number(sent) };
  };
  const { spi, reqid, key } = await state();
  const id = `src ${one.address} dst ${two.address} proto esp spi ${spi}`;
  const add = `ip xfrm state add ${id} reqid ${reqid} mode transport aead 'rfc4106(gcm(aes))' ${key} 64`;
  const { code, out } = await runIn(one.ns, `ip xfrm state delete ${id} && ${add} replay-oseq 0x80000001`);
  assert.equal(code, 0, out);
  const flood = one.ping(two, "-i 0.02 -c 100 -W5");
  await hold("traffic flows", 500);
  assert.equal((await one.follow(last, [two.address])).length, 5);
  assert.ok((await state()).sent < 2 ** 31);
  assert.match((await flood).out, /100 packets transmitted, 100 received/);
});

test("hosts that reach each other by IPv6", async () => {
  const six = pair(["fd98::1", "fd98::2"]);
  await using capture = await six.wire.capture();
  await both(six, last);
  const { code, out } = await six.one.ping(six.two, "-c3 -W5 -M do -s 1376");
  assert.equal(code, 0, out);
  assertEncrypted("over IPv6", await capture.count());
});

test("a host without a tunnel, or whose firewall rejects its port, quotes nothing of what it has decrypted", async () => {
  const reject = `add table inet theirs; add chain inet theirs in { type filter hook input priority 0; };
    add rule inet theirs in udp dport ${port} reject with icmpx admin-prohibited`;
  for (const hosts of [pair(["192.0.2.1", "192.0.2.2"]), pair(["fd98::1", "fd98::2"])]) {
    await using capture = await hosts.wire.capture();
    await both(hosts, last);
    assert.equal((await hosts.one.ping(hosts.two)).code, 0);
    for (const fault of [`nft '${reject}'`, "nft delete table inet theirs && ip link delete vxlan0"]) {
      const { code, out } = await runIn(hosts.two.ns, fault);
      assert.equal(code, 0, out);
      assert.notEqual((await hosts.one.ping(hosts.two)).code, 0);
    }
    assertEncrypted("refused", await capture.count());
  }
});

test("a thousand hosts", async () => {
  const hosts = Array.from({ length: 1000 }, (_, n) => `198.51.${100 + (n >> 8)}.${n & 255}`);
  const started = performance.now();
  assert.equal((await one.follow(last, [two.address, ...hosts])).length, 5000);
  console.log(`1000 hosts: ${Math.round(performance.now() - started)} ms`);
});
