/** A failed write either did not happen, or its error says that the outcome is unknown. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NetworkSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NetworkSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import type { TxnRequest } from "#proto/etcd/rpc_pb.js";
import { messageOf } from "../../../../src/base/errors.ts";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { type ControlProxyOptions, createControlProxy } from "../../../../src/swarm/manager/host/control-proxy.ts";
import { noLeader, noLeaderNow } from "../../../../src/swarm/manager/membership/leadership/errors.ts";
import { NotLeader, OutcomeUnknown } from "../../../../src/swarm/store/backend.ts";
import { EtcdBackend } from "../../../../src/swarm/store/etcd/backend.ts";
import type { EtcdClient } from "../../../../src/swarm/store/etcd/client.ts";
import { ObjectStore } from "../../../../src/swarm/store/store.ts";
import { MemoryBackend } from "../../../../src/swarm/store/memory-backend.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { FakeEtcd } from "../support/fake-etcd.ts";

const unknown = /outcome is unknown/;
const timeout = () => new GrpcError(status.UNAVAILABLE, "etcdserver: request timed out");

/** A leader whose transactions pass through `intercept`, which decides whether to `apply` them and what to respond. */
async function leader() {
  const [etcd, clock] = [new FakeEtcd(), new VirtualClock()];
  const direct = etcd.client();
  const takeLead = async () => (await direct.kv.put({ key: Buffer.from("/skein/leader") })).header?.revision;
  const state = {
    fence: await takeLead(),
    intercept: (apply: () => Promise<unknown>): Promise<unknown> => apply(),
  };
  const txn = (request: TxnRequest) => state.intercept(() => direct.kv.txn(request));
  const client = { ...direct, kv: { ...direct.kv, txn } } as EtcdClient;
  const fence = () => {
    if (state.fence === undefined) throw noLeader();
    return state.fence;
  };
  const backend = new EtcdBackend(() => client, "a", clock, nullLogger, { fence });
  const store = await ObjectStore.open(backend, clock, nullLogger);
  const write = async (id: string) => {
    const network = create(NetworkSchema, { id, spec: { annotations: { name: id } } });
    const result = store.update((tx) => tx.create("network", network)).then(() => "ok", messageOf);
    await clock.advanceAsync(60_000);
    return await result;
  };
  const stored = (id: string) => etcd.values(`/skein/network/${id}`).length > 0;
  return { state, backend, takeLead, write, stored };
}

type Leader = Awaited<ReturnType<typeof leader>>;
const afterApplying: Record<string, (manager: Leader) => Error> = {
  "leadership is lost": ({ state }) => {
    state.fence = undefined;
    return timeout();
  },
  "the manager stops": ({ backend }) => {
    backend.close();
    return new GrpcError(status.CANCELLED, "Cancelled on client");
  },
  "every retry times out": timeout,
  "the connection is reset": () => new GrpcError(status.INTERNAL, "Received RST_STREAM with code 2"),
  "etcd reports a full store": () => new GrpcError(status.RESOURCE_EXHAUSTED, "mvcc: database space exceeded"),
};
for (const [name, fail] of Object.entries(afterApplying)) {
  test(`an applied write has an unknown outcome when ${name}`, async () => {
    const manager = await leader();
    manager.state.intercept = async (apply) => {
      await apply();
      throw fail(manager);
    };
    assert.match(await manager.write("n"), unknown);
    assert.equal(manager.stored("n"), true);
  });
}

test("a retry finds out that the first attempt was applied, even under a new leader", async () => {
  const { state, takeLead, write } = await leader();
  state.intercept = async (apply) => {
    await apply();
    await takeLead();
    state.intercept = (again) => again();
    throw timeout();
  };
  assert.equal(await write("n"), "ok");
});

for (const wasApplied of [true, false]) {
  test(`a deposed leader learns after the election that its write was ${wasApplied ? "applied" : "lost"}`, async () => {
    const { state, stored, takeLead, write } = await leader();
    let attempts = 0;
    state.intercept = async (apply) => {
      if (attempts++ === 0 && wasApplied) await apply();
      state.fence = undefined;
      if (attempts < 10) throw timeout();
      await takeLead();
      return apply();
    };
    assert.equal(await write("n"), wasApplied ? "ok" : "another manager leads the swarm now");
    assert.equal(stored("n"), wasApplied);
  });
}

test("a user's write is repeated in the next term only if it was certainly not applied", async () => {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const failingOnce = (error: Error) => {
    let calls = 0;
    const control = { createNetwork: async () => (calls++ === 0 ? Promise.reject(error) : "created") };
    const leadership = { leaderServices: { control }, confirm: async () => true };
    const parts = { store, clock, leadership, maintenance: {}, leaderPoll: { next() {} } };
    return createControlProxy(parts as unknown as ControlProxyOptions).createNetwork(create(NetworkSpecSchema));
  };
  assert.equal(await failingOnce(new NotLeader("deposed")), "created");
  await assert.rejects(failingOnce(new OutcomeUnknown("no quorum")), unknown);
});

test("a refused write is not applied when its first attempt arrives late", async () => {
  const { state, stored, takeLead, write } = await leader();
  let late: (() => Promise<unknown>) | undefined;
  state.intercept = async (apply) => {
    late = apply;
    await takeLead();
    state.intercept = (again) => again();
    throw timeout();
  };
  assert.equal(await write("n"), "another manager leads the swarm now");
  await late?.();
  state.fence = undefined;
  assert.match(await write("m"), /does not have a leader/);
  assert.deepEqual([stored("n"), stored("m")], [false, false]);
});

test("an abandoned write that arrives late does not turn the next one into a refusal", async () => {
  const { state, stored, write } = await leader();
  let late: (() => Promise<unknown>) | undefined;
  state.intercept = (apply) => {
    late = apply;
    return Promise.reject(timeout());
  };
  assert.match(await write("first"), unknown);
  state.intercept = async (apply) => {
    await apply();
    await late?.();
    state.intercept = (again) => again();
    throw timeout();
  };
  assert.match(await write("second"), unknown);
  assert.equal(stored("second"), true);
});

test("a forwarded write is refused only if the leader refused it", async () => {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  const forward = (write: () => Promise<unknown>) => {
    const target = { channel: { client: () => ({ write }) }, gone: new AbortController().signal };
    const link = { get: () => target, reachable: async () => target };
    const parts = { store, clock, leadership: {}, maintenance: {}, link, leaderWatch: { refresh() {} } };
    return createControlProxy(parts as unknown as ControlProxyOptions).createNetwork(create(NetworkSpecSchema));
  };
  for (const code of [status.UNAVAILABLE, status.CANCELLED, status.DEADLINE_EXCEEDED, status.INTERNAL]) {
    const lost = forward(() => Promise.reject(new GrpcError(code, "Connection dropped")));
    await assert.rejects(lost, { status: 503, message: unknown });
  }
  const removedMeanwhile = forward(async () => ({ id: "n", revision: 0n }));
  await assert.rejects(removedMeanwhile, unknown);
  const refused = forward(() => Promise.reject(noLeaderNow()));
  await assert.rejects(refused, noLeader());
  const denied = forward(() => Promise.reject(new GrpcError(status.PERMISSION_DENIED, "not a manager")));
  await assert.rejects(denied, { message: "not a manager" });
});
