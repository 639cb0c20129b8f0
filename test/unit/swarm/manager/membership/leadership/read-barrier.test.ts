/** What a request waits for before it reads a manager's copy of the store. */
import assert from "node:assert/strict";
import { type TestContext, test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { caughtUp } from "../../../../../../src/api/swarm/read-barrier.ts";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { sleep } from "../../../../../../src/base/time/clock.ts";
import {
  type ControlProxyOptions,
  createControlProxy,
} from "../../../../../../src/swarm/manager/host/control-proxy.ts";
import { LeaderPoll } from "../../../../../../src/swarm/manager/membership/leadership/leader-poll.ts";
import { Leadership } from "../../../../../../src/swarm/manager/membership/leadership/leadership.ts";
import { readBarrier } from "../../../../../../src/swarm/manager/membership/leadership/read-barrier.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import type { SwarmNode } from "../../../../../../src/swarm/types.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

/** A manager whose first quorum reads fail. */
function manager(failures: number) {
  const reads = { count: 0 };
  const control = createControlProxy({
    backend: { lastCommit: async () => (++reads.count > failures ? 1n : assert.fail("no quorum")) },
    store: { reached: async () => {}, onCommit: () => () => {} },
    leaderPoll: { next: async () => {} },
    leadership: { isStarting: false },
    alone: () => false,
    refusal: () => undefined,
    clock: new VirtualClock(),
  } as unknown as ControlProxyOptions);
  return { reads, node: { local: () => ({ state: "active", isManager: true }), control: () => control } as SwarmNode };
}

test("the quorum read is retried for a client that waits", async () => {
  const { node, reads } = manager(3);
  await caughtUp(node, new AbortController().signal);
  assert.equal(reads.count, 4);
});

test("a client that has closed its side of the connection gets one attempt", async () => {
  await caughtUp(manager(0).node, AbortSignal.abort());
  const { node, reads } = manager(3);
  await assert.rejects(caughtUp(node, AbortSignal.abort()), /client disconnected/);
  assert.equal(reads.count, 1);
});

/** The state that a read returns for a ready node, on a manager that has just won an election. */
async function firstRead(t: TestContext, canWrite: boolean): Promise<NodeStatus_State | undefined> {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  t.after(() => store.close());
  void store.update((tx) =>
    tx.create("node", create(NodeSchema, { id: "w", status: { state: NodeStatus_State.READY } })),
  );
  await clock.advanceAsync(100);
  const common = { store, clock, alone: () => true, closing: t.signal, log: nullLogger };
  const leadership = new Leadership({
    ...common,
    prepare: async () => {},
    begin: () => ({}),
    onChange: () => {},
  } as never);
  const takeLead = () => sleep(clock, 500).then(() => (canWrite ? store.revision : assert.fail("the disk is full")));
  void leadership.open({
    store,
    backend: { takeLead },
    leaderWatch: { leading: true, current: { term: 1n } },
  } as never);
  let state: NodeStatus_State | undefined;
  void readBarrier({ ...common, leadership, leaderPoll: new LeaderPoll(clock, t.signal) } as never, t.signal).then(
    () => {
      state = store.view.get("node", "w")?.status?.state;
    },
  );
  await clock.advanceAsync(1_000);
  return state;
}

test("a new leader marks nodes as unknown before it serves reads", async (t) => {
  assert.equal(await firstRead(t, true), NodeStatus_State.UNKNOWN);
});

test("a new leader that cannot write still serves reads", async (t) => {
  assert.equal(await firstRead(t, false), NodeStatus_State.READY);
});
