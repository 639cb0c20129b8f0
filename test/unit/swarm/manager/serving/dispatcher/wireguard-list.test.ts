import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { wireguardPlugin } from "../../../../../../src/swarm/manager/deciding/overlay/wireguard.ts";
import { checkPromotable } from "../../../../../../src/swarm/manager/serving/control/roles.ts";
import { WireguardList } from "../../../../../../src/swarm/manager/serving/dispatcher/wireguard-list.ts";
import { natNodeAddress, natObstacle } from "../../../../../../src/swarm/status/nat.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

const LAN = "192.168.1.2";
const keyOf = (id: string) => Buffer.alloc(32, id).toString("base64");

function nodeOf(id: string, address: string, ...more: [type: string, name: string][]) {
  const plugins = [
    wireguardPlugin({ publicKey: keyOf(id), address, port: 51872 }),
    ...more.map(([type, name]) => ({ type, name })),
  ];
  return create(NodeSchema, { id, status: { addr: address }, description: { hostname: id, engine: { plugins } } });
}
const natNode = (id: string) =>
  nodeOf(id, natNodeAddress(id, LAN), ["Nat", LAN], ["Manager", "skein"], ["Feature", "nat"]);

test("the list follows the nodes behind NAT, their endpoints and the managers, and costs nothing without them", async () => {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const endpoints = new Map<string, { address: string; port: number }>();
  let reads = 0;
  let changes = 0;
  const natEndpoints = () => {
    reads++;
    return endpoints;
  };
  const list = new WireguardList({ view: store.view, clock, natEndpoints, onChange: () => changes++ });
  store.onCommit((committed) => list.follow(committed));
  const shown = () =>
    list.current.hosts.map(({ nodeId, lanAddress, seen, seenPort, gossipAddress, isManager }) =>
      [nodeId, lanAddress, seen, seenPort, gossipAddress, isManager && "manager"].filter(Boolean).join(" "),
    );
  const manager = nodeOf("m", "203.0.113.1", ["Gossip", "203.0.113.9"]);
  await store.update((tx) =>
    tx.create("node", create(NodeSchema, { ...manager, managerStatus: { addr: "m:2377" } } as never)),
  );
  assert.deepEqual(shown(), []);
  await clock.advanceAsync(60_000);
  assert.deepEqual([reads, changes], [0, 0]);

  await store.update((tx) => {
    for (const id of ["a", "b"]) tx.create("node", natNode(id));
  });
  assert.deepEqual(shown(), [`a ${LAN}`, `b ${LAN}`, "m 203.0.113.1 203.0.113.9 manager"]);
  endpoints.set(keyOf("a"), { address: "198.51.100.1", port: 1024 });
  await clock.advanceAsync(60_000);
  assert.deepEqual([shown()[0], changes], [`a ${LAN} 198.51.100.1 1024`, 2]);
  await store.update((tx) => {
    const stored = tx.get("node", "m");
    if (stored) tx.update("node", { ...stored, managerStatus: undefined });
  });
  assert.equal(shown()[2], "m 203.0.113.1 203.0.113.9");

  await store.update((tx) => {
    for (const id of ["a", "b"]) tx.remove("node", id);
  });
  const before = reads;
  await clock.advanceAsync(60_000);
  assert.deepEqual([shown(), reads], [[], before]);
});

test("a node behind NAT is never a manager, and needs the feature on all nodes", () => {
  assert.throws(() => checkPromotable(natNode("a"), {} as never), /cannot be promoted: a manager must be reachable/);
  assert.match(natObstacle([], true), /only as a worker/);
  assert.match(natObstacle([natNode("a"), nodeOf("old", "203.0.113.2")], false), /upgrade old$/);
  assert.equal(natObstacle([natNode("a"), create(NodeSchema, { id: "joining" })], false), "");
});
