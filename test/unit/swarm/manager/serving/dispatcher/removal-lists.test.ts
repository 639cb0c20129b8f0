import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { RemovedNodeSchema } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { ClusterSchema, NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { removalProof } from "../../../../../../src/swarm/ca/removal-proof.ts";
import { RemovalLists } from "../../../../../../src/swarm/manager/serving/dispatcher/removal-lists.ts";
import { ReturnedHosts } from "../../../../../../src/swarm/manager/serving/dispatcher/returned-hosts.ts";
import { returnedHosts } from "../../../../../../src/swarm/status/removal.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

const removalKey = randomBytes(32);

/** The node "gone" at 10.0.0.3 was removed. */
async function swarm() {
  const clock = new VirtualClock(1_000_000);
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const gone = { hostname: "worker-3", addr: "10.0.0.3", removalKey };
  await store.update((tx) =>
    tx.create("cluster", create(ClusterSchema, { id: "c", blacklistedCertificates: { gone } })),
  );
  const lists = new RemovalLists(store.view, "c", clock);
  const informed: unknown[] = [];
  store.onCommit((changes) => void informed.push(lists.follow(changes)));
  const add = (id: string, addr: string, hasLeft = false) =>
    store.update((tx) => tx.create("node", create(NodeSchema, { id, hasLeft, status: { addr } })));
  const listFor = (id: string) => lists.listFor(id).nodes.map(({ nodeId, addr }) => `${nodeId}@${addr}`);
  return { add, clock, informed, listFor, lists, store };
}

test("a removed node's address is withheld once a member has it, and other joins concern no session", async () => {
  const { add, informed, listFor } = await swarm();
  await add("n1", "10.0.0.1");
  await add("former", "10.0.0.3", true);
  assert.deepEqual(listFor("n1"), ["gone@10.0.0.3"]);
  await add("new", "10.0.0.3");
  assert.deepEqual(listFor("n1"), ["gone@"]);
  assert.deepEqual(informed, [[], [], "all"]);
});

test("after a restore, a node keeps the removals that the store lacks, unless it lists that node again", async () => {
  const { add, clock, informed, listFor, lists } = await swarm();
  await add("back", "10.0.0.4");
  const removal = (nodeId: string, addr: string, ms = 1) =>
    create(RemovedNodeSchema, { nodeId, addr, expiresAt: clock.now() + ms });
  lists.hold("n1", [removal("back", "10.0.0.4"), removal("later", "10.0.0.5"), removal("expired", "10.0.0.6", 0)]);
  assert.deepEqual(listFor("n1"), ["later@10.0.0.5", "gone@10.0.0.3"]);
  assert.deepEqual(listFor("n2"), ["gone@10.0.0.3"], "one node's list removes nobody for another");
  await add("new", "10.0.0.5");
  assert.deepEqual([informed.at(-1), listFor("n1")], [["n1"], ["later@", "gone@10.0.0.3"]]);
});

test("a removed host is recorded as back while it gossips or asks with its key", async () => {
  const { add, clock, store } = await swarm();
  let isAlive = false;
  const hosts = new ReturnedHosts({ store, clusterId: "c", isSilent: () => !isAlive, clock, log: nullLogger });
  const after = async (ms: number) => {
    await clock.advanceAsync(ms);
    return returnedHosts(store.view.get("cluster", "c") ?? {}).map(({ name, addr }) => `${name}@${addr}`);
  };
  const nonce = randomBytes(16);
  const ask = (nodeId: string, key: Uint8Array) =>
    hosts.prove({ nodeId, nonce, proof: removalProof(key, "node", nonce) }, "10.0.0.9");
  assert.deepEqual([ask("gone", randomBytes(32)), ask("constructor", removalKey), await after(16_000)], ["", "", []]);
  assert.equal(ask("gone", removalKey), removalProof(removalKey, "manager", nonce));
  assert.deepEqual([await after(16_000), await after(75_000)], [["worker-3@10.0.0.9"], []]);
  isAlive = true;
  assert.deepEqual(await after(16_000), ["worker-3@10.0.0.3"]);
  await add("new", "10.0.0.3");
  assert.deepEqual(await after(16_000), []);
  ask("gone", removalKey);
  assert.deepEqual(await after(16_000), ["worker-3@10.0.0.9"]);
  await add("rejoined", "10.0.0.9");
  assert.deepEqual(await after(16_000), [], "it has left and joined again");
  hosts.close();
});

test("a host behind NAT is no longer back once it has joined again, but a namesake hides no host that still asks", async () => {
  const { clock, store } = await swarm();
  const hosts = new ReturnedHosts({ store, clusterId: "c", clock, log: nullLogger });
  const nonce = randomBytes(16);
  const ask = () => hosts.prove({ nodeId: "gone", nonce, proof: removalProof(removalKey, "node", nonce) }, "192.0.2.1");
  const isBackAfterJoin = async (hostname: string) => {
    const node = create(NodeSchema, { id: `${clock.now()}`, description: { hostname }, status: { addr: "240.0.0.1" } });
    await clock.advanceAsync(1_000);
    await store.update((tx) => tx.create("node", node));
    await clock.advanceAsync(16_000);
    return returnedHosts(store.view.get("cluster", "c") ?? {}).length > 0;
  };
  ask();
  assert.deepEqual([await isBackAfterJoin("neighbour"), await isBackAfterJoin("worker-3")], [true, false]);
  ask();
  assert.equal(await isBackAfterJoin("another"), true);
  hosts.close();
});
