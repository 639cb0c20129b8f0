/** One node can hold only a limited share of a manager. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { once } from "node:events";
import { create } from "@bufbuild/protobuf";
import { ClusterSchema, NetworkSchema, NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { nullLogger } from "../../../src/base/log.ts";
import { connectionPair } from "../../../src/base/net/connection-pair.ts";
import { VirtualClock } from "../../../src/base/time/virtual-clock.ts";
import { ImageRelay } from "../../../src/engine/swarm/images/relay.ts";
import { CaServer } from "../../../src/swarm/manager/membership/ca/ca-server.ts";
import { Dispatcher } from "../../../src/swarm/manager/serving/dispatcher/dispatcher.ts";
import { resourceHandlers } from "../../../src/swarm/manager/serving/server/attachment-api.ts";
import { MemoryBackend } from "../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../src/swarm/store/store.ts";

const authority = { require: () => ({ cn: "n" }), caller: () => ({ cn: "n", o: "c" }) } as never;
const context = { peer: "192.0.2.2:1", signal: new AbortController().signal } as never;

async function openSwarm() {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "c" }));
    tx.create("node", create(NodeSchema, { id: "n" }));
    tx.create("network", create(NetworkSchema, { id: "net", spec: { attachable: true } }));
  });
  return { clock, store };
}

test("a node has at most 16 assignment streams", async (t) => {
  const swarm = await openSwarm();
  const dispatcher = new Dispatcher({
    ...swarm,
    clusterId: "c",
    managerId: "m",
    managerHost: "192.0.2.1",
    authority,
    log: nullLogger,
  });
  t.after(() => dispatcher.close());
  const { session, assignments } = dispatcher.handlers();
  const opening = session({ sessionId: "", removalKey: new Uint8Array(), removedNodes: [] } as never, context)
    [Symbol.asyncIterator]()
    .next();
  await swarm.clock.advanceAsync(100);
  const { sessionId } = (await opening).value;
  const open = () =>
    assignments({ sessionId } as never, context)
      [Symbol.asyncIterator]()
      .next();
  await Promise.all(Array.from({ length: 16 }, open));
  await assert.rejects(open(), /too many open streams/);
});

test("a node has at most 5,000 attachments", async () => {
  const { clock, store } = await openSwarm();
  const task = create(TaskSchema, { nodeId: "n", spec: { runtime: { case: "attachment", value: {} } } });
  await store.update((tx) => {
    for (let index = 1; index < 5_000; index++) tx.create("task", { ...task, id: `t${index}` });
  });
  const request = { containerId: "", config: { target: "net", addresses: [] } };
  const attach = async () => resourceHandlers(store, authority, clock).attachNetwork(request as never, context);
  await attach();
  await assert.rejects(attach(), /at most 5000/);
});

test("a node has at most 64 open image requests, and the others have their own", async (t) => {
  const relay = new ImageRelay({} as never);
  const open = (nodeId: string) => {
    const [client, server] = connectionPair();
    t.after(() => server.destroy());
    const socket = Object.assign(server, { setNoDelay: () => server, setTimeout() {}, destroySoon() {} });
    void relay.accept(socket as never, nodeId);
    return client;
  };
  for (let index = 0; index < 64; index++) open("n");
  for (const [nodeId, reply] of Object.entries({ n: /too many open image requests/, other: /unexpected message/ })) {
    const client = open(nodeId);
    client.write("{}\n");
    assert.match(String(await once(client, "data")), reply);
  }
});

test("an oversized signing request and an unknown availability are refused", async (t) => {
  const { clock, store } = await openSwarm();
  const server = new CaServer(store, "c", authority, clock, nullLogger);
  t.after(() => server.close());
  const issue = async (size: number, availability: number) =>
    server.node().issueNodeCertificate({ csr: Buffer.alloc(size), availability } as never, context);
  await assert.rejects(issue(20_000, 0), /too large/);
  await assert.rejects(issue(1, 9), /invalid availability/);
});
