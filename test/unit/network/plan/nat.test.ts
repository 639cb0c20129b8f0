/** Hosts behind NAT: the choice of paths and endpoints, and what the WireGuard namespace accepts and forwards. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  endpointToTry,
  firstChoice,
  isPathLost,
  nextChoice,
  type NatPathChoice,
  pathsToProbe,
  relaysBetween,
  tunnelledHosts,
} from "../../../../src/network/plan/nat.ts";
import {
  insideAddress,
  insideNetwork,
  wireguardEndpoints,
  withoutRelay,
} from "../../../../src/network/plan/wireguard.ts";
import { planWireguard } from "../../../../src/network/plan/wireguard-netns.ts";
import { diffWireguard } from "../../../../src/network/reconcile/wireguard.ts";
import type { WireguardHost } from "../../../../src/network/types.ts";

const keyOf = (n: number) => Buffer.alloc(32, n).toString("base64");
const rented = (n: number, isManager = false): WireguardHost => {
  const address = `203.0.113.${n}`;
  return { publicKey: keyOf(n), port: 51872, address, seen: address, isManager };
};
const behind = (n: number, lanAddress: string, seen: string, seenPort = 51872): WireguardHost => ({
  publicKey: keyOf(n),
  port: 51872,
  address: `240.0.0.${n}`,
  lanAddress,
  seen,
  seenPort,
});
const manager = rented(1, true);
const worker = rented(2);
const home = behind(3, "192.168.1.2", "198.51.100.1");
const sibling = behind(4, "192.168.1.3", "198.51.100.1", 1024);
const office = behind(5, "192.168.1.2", "198.51.100.2");
const hosts = [manager, worker, home, sibling, office];

/** Each round names the paths that work: `d` is the direct one, and other letters are relays. */
function play(rounds: string, relays = ["a", "b"], first = firstChoice()): NatPathChoice[] {
  let choice = first;
  return rounds.split(" ").map((working) => {
    const replies = new Map(pathsToProbe(choice, relays).map((path) => [path, working.includes(path || "d")]));
    choice = nextChoice(choice, relays, replies);
    return choice;
  });
}
const pathsOf = (...args: Parameters<typeof play>) =>
  play(...args)
    .map((choice) => (isPathLost(choice) ? "-" : choice.relay || "d"))
    .join(" ");

test("a new pair takes the first path that replies, and prefers the direct one", () => {
  assert.equal(pathsOf("dab"), "d");
  assert.equal(pathsOf("ab"), "a");
  assert.equal(pathsOf(". . b"), "- - b");
});

test("a path is given up after three losses, and the direct one is resumed after three replies", () => {
  assert.equal(pathsOf("dab ab ab dab ab ab ab"), "d d d d d d a");
  assert.equal(pathsOf("ab dab dab ab dab dab dab"), "a a a a a a d");
});

test("the loss of a relay moves the pair to another, and it stays there", () => {
  assert.equal(pathsOf("ab ab b b b ab ab ab"), "a a a a b b b b");
  assert.equal(pathsOf("a a . . . d"), "a a a a - d");
});

test("a relay that is no manager any more is left at once", () => {
  const [relayed] = play("a");
  assert.equal(pathsOf("b b", ["b"], relayed), "- b");
});

test("a restarted daemon keeps its relay", () => {
  assert.equal(pathsOf("ab ab", ["a", "b"], firstChoice("b")), "b b");
});

test("a working path costs one echo a round, or two through a relay", () => {
  const probed = (rounds: string) => play(rounds).map((choice) => pathsToProbe(choice, ["a", "b"]).length);
  assert.deepEqual([probed("dab"), probed("ab ab")].flat().slice(0, 3), [1, 2, 2]);
});

test("hosts behind one router try their LAN first, and others the address that the managers see", () => {
  const tried = (self: WireguardHost, peer: WireguardHost) =>
    wireguardEndpoints(peer, self).map(({ address, port }) => `${address}:${port}`);
  assert.deepEqual(tried(home, sibling), ["192.168.1.3:51872", "198.51.100.1:1024"]);
  assert.deepEqual(tried(office, sibling), ["198.51.100.1:1024", "192.168.1.3:51872"]);
  assert.deepEqual(tried(home, office), ["198.51.100.2:51872"], "its LAN address is this host's own");
  assert.deepEqual(tried(home, manager), ["203.0.113.1:51872"]);
  assert.deepEqual(tried(manager, home), []);
});

test("endpoints are tried in turn, and only while the direct path is silent", () => {
  const tried = (rounds: string) => play(rounds).flatMap((choice) => endpointToTry(choice, home, sibling)?.port ?? []);
  assert.deepEqual(tried("a ".repeat(20).trim()), [51872, 1024, 51872]);
  assert.deepEqual(tried("d ".repeat(20).trim()), []);
});

test("only pairs with a host behind NAT are probed, through the managers that are neither end", () => {
  assert.deepEqual(tunnelledHosts(hosts, worker), [home, sibling, office]);
  assert.deepEqual(tunnelledHosts(hosts, home), [manager, worker, sibling, office]);
  assert.deepEqual(tunnelledHosts([manager, worker], worker), []);
  assert.deepEqual(relaysBetween([manager], home, office), [manager.publicKey]);
  assert.deepEqual(relaysBetween([manager], home, manager), []);
});

const planOn = ({ publicKey }: WireguardHost) => {
  const key = { private: Buffer.alloc(32), public: publicKey };
  return planWireguard({ key, hosts, endpoints: new Map(), translated: false }, [], {
    pathMtu: 1500,
    cluster: undefined,
  });
};

test("only a manager forwards, and only a manager may send in another host's name", () => {
  const forwards = (host: WireguardHost) => [
    planOn(host).sysctls["net.ipv6.conf.all.forwarding"],
    planOn(host).tables.length,
  ];
  assert.deepEqual([manager, worker, home].map(forwards), [
    ["1", 1],
    ["0", 0],
    ["0", 0],
  ]);
  const allowed = ({ publicKey }: WireguardHost) => planOn(home).wireguard?.peers.get(publicKey)?.addresses;
  assert.deepEqual(allowed(manager), [insideAddress(manager.publicKey), `${insideNetwork(manager.publicKey)}/48`]);
  assert.deepEqual(allowed(office), [insideAddress(office.publicKey)]);
  const relayed = insideAddress(office.publicKey, manager.publicKey);
  assert.ok(relayed.startsWith(insideNetwork(manager.publicKey).slice(0, -1)));
  assert.equal(withoutRelay(relayed), insideAddress(office.publicKey));
});

test("a resync leaves the endpoints that the probes and the peers have set", () => {
  const plan = planOn(home).wireguard;
  assert.ok(plan);
  const peers = [...plan.peers.values()].map((peer) => ({
    ...peer,
    addresses: peer.addresses.toReversed(),
    endpoint: { address: "192.0.2.9", port: 9 },
    handshake: 0,
    received: 0,
    sent: 0,
  }));
  assert.deepEqual(diffWireguard(plan, { at: Date.UTC(2026, 0), device: { ...plan, peers } }), []);
});
