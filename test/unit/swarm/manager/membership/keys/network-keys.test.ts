/** When the ring of network keys is rotated: twice a day, and until a removed node has none that count. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema, NetworkSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import {
  firstKeys,
  KeyManager,
  rotationsDue,
} from "../../../../../../src/swarm/manager/membership/keys/network-keys.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

const minute = 60_000;
const network = (options: Record<string, string>) =>
  create(NetworkSchema, { id: "n", spec: { driverConfig: { name: "overlay", options } } });

test("a removed node's keys are rotated out within two minutes, by the next leader, too", async () => {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const { keys: networkBootstrapKeys, clock: encryptionKeyLamportClock } = firstKeys(undefined, 1);
  const cluster = create(ClusterSchema, { id: "c", networkBootstrapKeys, encryptionKeyLamportClock });
  await store.update((tx) => tx.create("cluster", cluster));
  const times = () => store.view.get("cluster", "c")?.networkBootstrapKeys.map(({ lamportTime }) => lamportTime) ?? [];
  const known = new Set(times());
  const left = () => times().filter((time) => known.has(time)).length;
  const remove = () =>
    store.update((tx) => {
      const cluster = tx.get("cluster", "c");
      assert.ok(cluster);
      tx.update("cluster", { ...cluster, keyRotationsDue: rotationsDue(cluster, [network({ encrypted: "" })]) });
    });

  let leader = new KeyManager(store, "c", clock, nullLogger);
  await clock.advanceAsync(11 * 60 * minute);
  assert.equal(left(), 6);
  await remove();
  await clock.advanceAsync(minute / 2);
  assert.equal(left(), 4, "the first rotation comes at once");
  leader.close();
  leader = new KeyManager(store, "c", clock, nullLogger);
  await clock.advanceAsync(minute * 2.1);
  assert.equal(left(), 0);
  const after = times();
  await clock.advanceAsync(11 * 60 * minute);
  assert.deepEqual(times(), after, "and then they stay for their twelve hours");
  await clock.advanceAsync(60 * minute);
  assert.notDeepEqual(times(), after);
  leader.close();
});

test("without an encrypted network a removed node changes no key", () => {
  const cluster = create(ClusterSchema, { id: "c" });
  assert.equal(rotationsDue(cluster, [network({})]), 0);
  assert.equal(rotationsDue(cluster, [network({}), network({ encrypted: "false" })]), 3);
});
