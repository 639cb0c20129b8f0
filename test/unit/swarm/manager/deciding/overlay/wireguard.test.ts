/** The hosts' WireGuard keys, as nodes advertise them and managers distribute them. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { isDeepStrictEqual } from "node:util";
import { create } from "@bufbuild/protobuf";
import { NetworkSchema, type Node, NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import {
  concernsWireguard,
  advertisedKeyOf,
  wireguardHosts,
  withWireguardTimes,
  wireguardPlugin,
} from "../../../../../../src/swarm/manager/deciding/overlay/wireguard.ts";
import { ObjectTables } from "../../../../../../src/swarm/store/memory.ts";
import type { StoreChange } from "../../../../../../src/swarm/store/store.ts";
import { random } from "../../../../../support/random.ts";

const publicKey = (n: number) => Buffer.alloc(32, n).toString("base64");
const node = (id: string, plugin: { type: string; name: string }, seconds = 1, state = NodeStatus_State.READY): Node =>
  create(NodeSchema, {
    id,
    meta: { createdAt: { seconds: BigInt(seconds) } },
    status: { state, addr: "198.51.100.1" },
    description: { engine: { plugins: [plugin] } },
  });

test("a node's key and address round-trip, and malformed values are ignored", () => {
  for (const address of ["192.0.2.1", "2001:db8::1"]) {
    const advertised = { publicKey: publicKey(1), address, port: 51872 };
    assert.deepEqual(advertisedKeyOf(node("a", wireguardPlugin(advertised))), advertised);
  }
  for (const name of [
    "",
    "x",
    `${publicKey(1)}@:1`,
    `${publicKey(1)}@999.0.0.1:1`,
    `${publicKey(1)}@192.0.2.1:70000`,
  ]) {
    assert.equal(advertisedKeyOf(node("a", { type: "WireGuard", name })), undefined, name);
  }
});

test("hosts are listed only if a network needs them, and no node takes another's key or address", () => {
  const tables = new ObjectTables();
  const add = (id: string, key: number, address: string, ...rest: [number?, NodeStatus_State?]) =>
    tables.put("node", node(id, wireguardPlugin({ publicKey: publicKey(key), address, port: 51872 }), ...rest));
  add("first", 1, "192.0.2.1", 1);
  add("thief-of-key", 1, "192.0.2.9", 2);
  add("thief-of-address", 9, "192.0.2.1", 2);
  // The same host, before it left and joined again.
  add("former", 2, "192.0.2.2", 1, NodeStatus_State.DOWN);
  add("again", 3, "192.0.2.2", 5);
  assert.deepEqual(wireguardHosts(tables).hosts, []);
  const driverConfig = { name: "overlay", options: { encrypted: "wireguard" } };
  tables.put("network", create(NetworkSchema, { id: "n", spec: { driverConfig } }));
  assert.deepEqual(
    wireguardHosts(tables).hosts.map(({ nodeId, address, seen }) => [nodeId, address, seen]),
    [
      ["again", "192.0.2.2", "198.51.100.1"],
      ["first", "192.0.2.1", "198.51.100.1"],
    ],
  );
});

test("the list is recomputed for relevant changes, but not for node labels or other networks", () => {
  const states = [NodeStatus_State.READY, NodeStatus_State.DOWN];
  const nodes = ["a", "b"].flatMap((id) =>
    [1, 2].flatMap((key) =>
      states.flatMap((state) => {
        const made = node(id, wireguardPlugin({ publicKey: publicKey(key), address: "192.0.2.1", port: 1 }), 1, state);
        return [made, { ...made, status: made.status && { ...made.status, addr: "198.51.100.2" } }];
      }),
    ),
  );
  const network = (id: string, options: Record<string, string>) =>
    create(NetworkSchema, { id, spec: { driverConfig: { name: "overlay", options } } });
  const [sealed, plain] = [network("sealed", { encrypted: "wireguard" }), network("plain", {})];
  const below = random(1);
  const tables = new ObjectTables();
  let changed = 0;
  for (let step = 0; step < 2000; step++) {
    const before = wireguardHosts(tables);
    const kind = below(5) === 0 ? "network" : "node";
    const choice = kind === "node" ? nodes : [sealed, plain];
    const object = choice[below(choice.length)] as never as (typeof nodes)[0];
    const gone = below(5) === 0 ? tables.remove(kind, object.id) : undefined;
    const old = gone ?? tables.put(kind, object);
    const change = { kind, action: gone ? "remove" : old ? "update" : "create", object: gone ?? object, old };
    const concerns = concernsWireguard(change as StoreChange, before);
    if (!isDeepStrictEqual(before, wireguardHosts(tables))) {
      changed++;
      assert.ok(concerns, `step ${step}`);
    } else if (object.id === "plain" || (old === object && kind === "node" && !gone))
      assert.ok(!concerns, `step ${step}`);
  }
  assert.ok(changed > 200);
});

test("an older node does not displace another by claiming its address or its key", () => {
  const advertising = (id: string, key: number, address: string, seconds: number) =>
    node(id, wireguardPlugin({ publicKey: publicKey(key), address, port: 51872 }), seconds);
  const driverConfig = { name: "overlay", options: { encrypted: "wireguard" } };
  const listed = (ownAddress: string, key: number, address: string, claimedMs: number) => {
    const tables = new ObjectTables();
    tables.put("network", create(NetworkSchema, { id: "n", spec: { driverConfig } }));
    tables.put("node", advertising("owner", 2, ownAddress, 5));
    const older = withWireguardTimes(
      advertising("older", 1, "192.0.2.1", 1),
      advertising("older", key, address, 1),
      claimedMs,
    );
    tables.put("node", { ...older, status: older.status && { ...older.status, addr: "192.0.2.1" } });
    return wireguardHosts(tables).hosts.map(({ nodeId }) => nodeId);
  };
  assert.deepEqual(listed("192.0.2.2", 1, "192.0.2.2", 9_000), ["owner"]);
  assert.deepEqual(listed("192.0.2.2", 2, "192.0.2.1", 9_000), ["owner"]);
  assert.deepEqual(listed("198.51.100.1", 1, "198.51.100.1", 2_000), ["owner"], "it connects from that address");
});
