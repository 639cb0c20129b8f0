/** WireGuard overlays: allowed peers, endpoint selection, and the absence of any plaintext path. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { WireguardPeer } from "../../../../src/kernel/types.ts";
import { parseOverlay } from "../../../../src/network/drivers/overlay.ts";
import { planOf } from "../../../../src/network/plan/plan.ts";
import { dropPlaintextTable } from "../../../../src/network/plan/drop-plaintext.ts";
import {
  type HostEndpoint,
  insideAddress,
  nextEndpoint,
  WIREGUARD_KEY,
  type WireguardInputs,
} from "../../../../src/network/plan/wireguard.ts";
import { planWireguard } from "../../../../src/network/plan/wireguard-netns.ts";
import { nothingDiscovered } from "../../../../src/network/plan/inputs.ts";
import { describeWireguard, diffWireguard } from "../../../../src/network/reconcile/wireguard.ts";
import { ipam, network, world } from "../fixtures.ts";

const keyOf = (n: number) => Buffer.alloc(32, n).toString("base64");
const host = (n: number, seen = `192.0.2.${n}`) => ({
  publicKey: keyOf(n),
  port: 51872,
  address: `192.0.2.${n}`,
  seen,
});
const hosts = [host(1), host(2), host(3)];
const wireguard: WireguardInputs = {
  key: { private: Buffer.alloc(32, 99), public: keyOf(1) },
  hosts,
  endpoints: new Map(),
  inside: new Map(hosts.map(({ address, publicKey }) => [address, insideAddress(publicKey)])),
  translated: false,
};
const own = { bindAddress: "", advertiseAddress: "", dataPathAddress: "192.0.2.1", dataPathPort: 4789 };
const encrypted = network({
  id: "sealed",
  name: "sealed",
  driver: "overlay",
  ipam: ipam({ subnet: "10.0.1.0/24", gateway: "10.0.1.1" }),
  options: { "com.docker.network.driver.overlay.vxlanid_list": "4097", encrypted: "WireGuard" },
});
const peer = (n: number, vtep = `192.0.2.${n}`) => ({
  endpointId: `e${n}`,
  address: `10.0.1.${n}`,
  prefix: 24,
  mac: `02:42:0a:00:01:0${n}`,
  vtep,
});
const there = (of: Partial<WireguardPeer> & Pick<WireguardPeer, "publicKey">): WireguardPeer => ({
  endpoint: undefined,
  keepalive: 0,
  addresses: [insideAddress(of.publicKey)],
  handshake: 0,
  received: 0,
  sent: 0,
  ...of,
});

test("a network's tunnels lie inside WireGuard, and hosts without a key are not reached at all", () => {
  const all = {
    ...world([encrypted], []),
    discovered: { ...nothingDiscovered, remotePeers: () => [peer(2), peer(9)], wireguard: () => wireguard },
  };
  const plan = planOf(all, "overlay/sealed");
  const tunnel = plan?.links.find(({ kind }) => kind === "vxlan");
  assert.ok(tunnel?.kind === "vxlan");
  assert.deepEqual([tunnel.below, tunnel.local], [WIREGUARD_KEY, insideAddress(keyOf(1))]);
  assert.deepEqual(plan?.fdb, [{ link: "vxlan0", mac: "02:42:0a:00:01:02", dst: insideAddress(keyOf(2)) }]);
  assert.equal(plan?.neighs.length, 1);
  // Where this host's kernel has no WireGuard (any more), there is no tunnel.
  const without = planOf({ ...all, discovered: { ...all.discovered, wireguard: () => undefined } }, "overlay/sealed");
  assert.deepEqual([without?.fdb, without?.links.some(({ kind }) => kind === "vxlan")], [[], false]);
  const below = planOf(all, WIREGUARD_KEY);
  assert.deepEqual(
    below?.links.map(({ name }) => name),
    ["lo", "wg0"],
  );
  assert.deepEqual(below?.routes, []);
});

test("each host may send by its own address inside only, and the device is large enough for the networks' packets", () => {
  const { wireguard: device, links } = planWireguard(wireguard, [encrypted], { pathMtu: 1500, cluster: own });
  assert.deepEqual(
    [...(device?.peers.values() ?? [])],
    [2, 3].map((n) => ({
      publicKey: keyOf(n),
      endpoint: { address: `192.0.2.${n}`, port: 51872 },
      keepalive: 0,
      addresses: [insideAddress(keyOf(n))],
    })),
  );
  const mtu = links.flatMap((link) => (link.kind === "wireguard" ? [link.mtu] : []));
  assert.deepEqual(mtu, [1440]);
  assert.equal(parseOverlay(encrypted.spec, { pathMtu: 1500, cluster: own }).mtu, 1370);
  const six = { pathMtu: 1500, cluster: { dataPathAddress: "2001:db8::1" } };
  assert.equal(parseOverlay(encrypted.spec, six).mtu, 1350);
  // Behind NAT, keepalives hold the return path open.
  const kept = planWireguard({ ...wireguard, translated: true }, [encrypted], { pathMtu: 1500, cluster: own });
  assert.deepEqual(
    [...(kept.wireguard?.peers.values() ?? [])].map(({ keepalive }) => keepalive),
    [25, 25],
  );
});

test("peers that left the swarm are removed first; a responsive peer keeps its endpoint", () => {
  const { wireguard: plan } = planWireguard(wireguard, [encrypted], { pathMtu: 1500, cluster: own });
  assert.ok(plan);
  const now = Date.UTC(2026, 0, 1);
  const elsewhere = { address: "198.51.100.7", port: 4000 };
  const at = (second: WireguardPeer) => ({
    at: now,
    device: { key: plan.key, port: plan.port, peers: [there({ publicKey: keyOf(7) }), second] },
  });
  const fresh = diffWireguard(plan, { at: now, device: undefined });
  assert.deepEqual(
    fresh.map((step) => step.do),
    ["set wireguard key", "set wireguard peers"],
  );
  assert.ok(!fresh.map(describeWireguard).join().includes(plan.key.private.toString("base64")));
  const heard = diffWireguard(
    plan,
    at(there({ publicKey: keyOf(2), endpoint: elsewhere, handshake: now / 1000 - 60 })),
  );
  assert.deepEqual(heard, [
    { do: "delete wireguard peers", device: "wg0", keys: [keyOf(7)] },
    { do: "set wireguard peers", device: "wg0", peers: [plan.peers.get(keyOf(3))] },
  ]);
  const [, silent] = diffWireguard(plan, at(there({ publicKey: keyOf(2), endpoint: elsewhere })));
  assert.ok(silent?.do === "set wireguard peers");
  assert.deepEqual(silent.peers[0]?.endpoint, { address: "192.0.2.2", port: 51872 });
});

test("an unresponsive host is tried at its next address, and stays where it responds", () => {
  const [advertised, seen, roamed]: HostEndpoint[] = ["10.0.0.2", "198.51.100.2", "203.0.113.2"].map((address) => ({
    address,
    port: 51872,
  }));
  assert.ok(advertised && seen && roamed);
  const now = Date.UTC(2026, 0, 1);
  const look = (of: Partial<WireguardPeer>, before?: { sent: number; received: number }) =>
    nextEndpoint([advertised, seen], there({ publicKey: keyOf(2), endpoint: advertised, ...of }), before, now);
  assert.deepEqual(look({ sent: 148 }), advertised);
  assert.deepEqual(look({ sent: 296 }, { sent: 148, received: 0 }), seen);
  assert.deepEqual(look({ sent: 444, endpoint: seen }, { sent: 296, received: 0 }), advertised);
  assert.deepEqual(look({ sent: 444, endpoint: roamed, handshake: now / 1000 }, { sent: 296, received: 0 }), roamed);
  // No traffic was sent, so the endpoint is not suspect.
  assert.deepEqual(look({ sent: 148 }, { sent: 148, received: 0 }), advertised);
});

test("plaintext VXLAN with these networks' VNIs is dropped and counted", () => {
  const { body } = dropPlaintextTable(4789, [4098], [4097]);
  assert.match(body, /\{ 4097 \} counter name refused jump refuse/);
  assert.match(body, /\{ 4097 \} counter name blocked drop/);
  assert.doesNotMatch(body, /\{ 4097 \} ipsec/);
  // Kernels without IPsec have WireGuard, too.
  assert.doesNotMatch(dropPlaintextTable(4789, [], [4097]).body, /ipsec/);
});

test("a full packet fits every path, also with WireGuard's padding", () => {
  for (let pathMtu = 1200; pathMtu <= 1500; pathMtu++) {
    const underlay = { pathMtu, cluster: own };
    const { links } = planWireguard(wireguard, [encrypted], underlay);
    const device = links.find((link) => link.kind === "wireguard");
    assert.ok(device?.kind === "wireguard");
    const inner = parseOverlay(encrypted.spec, underlay).mtu + 70;
    const sent = Math.min(device.mtu, Math.ceil(inner / 16) * 16) + 60;
    assert.ok(sent <= pathMtu && sent > pathMtu - 16, `${sent} bytes on a path of ${pathMtu}`);
  }
});
