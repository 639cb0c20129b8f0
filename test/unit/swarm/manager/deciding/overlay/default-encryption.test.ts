/** The swarm's default encryption: its first choice, new networks, and the probe of the ports. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NetworkSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { encryptionForAddress } from "../../../../../../src/base/net/default-encryption.ts";
import { findBlockedPorts, type PortProbeRequest } from "../../../../../../src/base/net/port-probe.ts";
import {
  wireguardDefaultObstacles,
  withDefaultEncryption,
} from "../../../../../../src/swarm/manager/deciding/overlay/default-encryption.ts";
import { probedNetwork } from "../../../../../support/probed-network.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

test("only a globally routable address makes WireGuard the default", () => {
  for (const address of ["1.2.3.4", "172.32.0.1", "2a01::1"]) assert.equal(encryptionForAddress(address), "wireguard");
  for (const address of [
    "10.0.0.1",
    "100.64.0.1",
    "127.0.0.1",
    "192.0.2.1",
    "203.0.113.9",
    "fd00::1",
    "2001:db8::1",
    "",
  ])
    assert.equal(encryptionForAddress(address), "none", address);
});

test("a new overlay network gets the default, unless its options decide", () => {
  const optionsOf = (
    options: Record<string, string>,
    name = "overlay",
    encryption: "wireguard" | "none" = "wireguard",
  ) =>
    withDefaultEncryption(create(NetworkSpecSchema, { driverConfig: { name, options } }), encryption).driverConfig
      ?.options;
  assert.deepEqual(optionsOf({ other: "1" }), { other: "1", encrypted: "wireguard" });
  assert.deepEqual(optionsOf({}, ""), { encrypted: "wireguard" });
  assert.deepEqual(optionsOf({ encrypted: "" }), { encrypted: "" });
  assert.deepEqual(optionsOf({ "skein.encrypted": "False" }), { "skein.encrypted": "False" });
  assert.deepEqual(optionsOf({}, "macvlan"), {});
  assert.deepEqual(optionsOf({}, "overlay", "none"), {});
  assert.throws(() => optionsOf({ "skein.encrypted": "true" }, "overlay", "none"), /can only be false/);
  assert.throws(() => optionsOf({ "skein.encrypted": "false", encrypted: "" }), /contradict/);
});

test("Docker and a kernel without WireGuard each prevent the default", () => {
  const node = (hostname: string, ...plugins: string[]) =>
    create(NodeSchema, {
      description: {
        hostname,
        engine: {
          plugins: plugins.map((plugin) => plugin.split("/")).map(([type = "", name = ""]) => ({ type, name })),
        },
      },
    });
  const nodes = [
    node("fit", "Manager/skein", "Feature/default-encryption", "Encryption/wireguard"),
    create(NodeSchema, { id: "never registered" }),
    node("docker"),
    node("bare", "Manager/skein", "Feature/default-encryption"),
  ];
  assert.deepEqual(wireguardDefaultObstacles(nodes.slice(0, 2)), []);
  assert.match(wireguardDefaultObstacles(nodes).join("\n"), /^Docker .* on docker\n.*WireGuard on bare$/);
});

async function probe(size: number, drops: Parameters<typeof probedNetwork>[0], broken = -1) {
  const clock = new VirtualClock();
  const network = probedNetwork(drops);
  let calls = 0;
  const parties = Array.from({ length: size }, (_, index) => ({
    index,
    probe: async (request: PortProbeRequest) => {
      calls++;
      if (index === broken && request.sends.length > 0) throw new Error("gone");
      return network(request);
    },
  }));
  const probing = findBlockedPorts(parties, () => ["gossip-tcp", "wireguard"], clock);
  await clock.advanceAsync(60_000);
  const { blocked, failed } = await probing;
  const links = blocked.map(({ from, to, channel }) => `${from.index} ${to.index} ${channel}`);
  return { links, failed: [...failed.values()], calls };
}

test("a probe names each blocked port with its direction, and takes a loss for no block", async () => {
  assert.deepEqual((await probe(3, (_from, to) => to === 2)).links, [
    ...["0 2 gossip-tcp", "0 2 wireguard", "1 2 gossip-tcp", "1 2 wireguard"],
  ]);
  let sent = 0;
  assert.deepEqual((await probe(2, () => sent++ < 20)).links, []);
});

test("a host that stops responding has no verdict", async () => {
  const { links, failed } = await probe(3, () => false, 1);
  assert.deepEqual({ links, failed }, { links: [], failed: ["gone"] });
});

test("in a large swarm every host is probed, with work that grows linearly", async () => {
  assert.ok((await probe(100, () => false)).calls <= 300);
  assert.equal((await probe(100, (_from, to, channel) => to === 57 && channel === "wireguard")).links.length, 8);
});

test("a data path over WireGuard or Tailscale is not encrypted a second time", () => {
  const on = (name: string, kind: string, address = "2a01::1") =>
    encryptionForAddress("2a01:0::1", [{ name, kind, addresses: [address] }]);
  assert.deepEqual([on("vpn", "wireguard"), on("tailscale0", "tun")], ["none", "none"]);
  assert.deepEqual([on("wg0", ""), on("tun0", "tun"), on("vpn", "wireguard", "2a01::2")], Array(3).fill("wireguard"));
});
