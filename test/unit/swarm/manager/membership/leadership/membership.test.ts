import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeRole } from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { MembershipReconciler } from "../../../../../../src/swarm/manager/membership/leadership/membership.ts";
import { SCHEMA_VERSION } from "../../../../../../src/swarm/specs/schema-version.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

test("two learners that each need a minute to catch up both become managers", async () => {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const role = NodeRole.MANAGER;
  await store.update((tx) => {
    for (const id of ["self", "a", "b"])
      tx.create("node", create(NodeSchema, { id, role, spec: { desiredRole: role } }));
  });
  let lastId = 1n;
  let list = [{ id: lastId, nodeId: "self", learner: false, since: 0 }];
  const members = {
    list: async () => list,
    add: async (nodeId: string) => {
      if (list.some(({ learner }) => learner)) throw new Error("too many learner members in cluster");
      list = [...list, { id: ++lastId, nodeId, learner: true, since: clock.steady() }];
      return list;
    },
    remove: async (id: bigint) => {
      list = list.filter((member) => member.id !== id);
    },
    promote: async (id: bigint) => {
      const member = list.find((other) => other.id === id);
      if (!member || clock.steady() - member.since < 60_000) throw new Error("not in sync");
      member.learner = false;
    },
  };
  const reconciler = new MembershipReconciler({
    store,
    members: members as never,
    nodeId: "self",
    addr: "10.0.0.1:2377",
    probe: () => ({ check: async () => {}, close() {} }),
    clock,
    log: nullLogger,
  });
  for (let round = 0; round < 50; round++) {
    for (const id of ["a", "b"])
      if (await reconciler.isMissing(id)) await reconciler.join(id, `${id}:2377`, SCHEMA_VERSION).catch(() => {});
    await clock.advanceAsync(5_000);
  }
  reconciler.close();
  assert.equal(list.filter(({ learner }) => !learner).length, 3);
});
