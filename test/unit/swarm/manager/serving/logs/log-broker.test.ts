import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { LogSubscriptionOptionsSchema, PublishLogsMessageSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { unaskedNodes } from "../../../../../../src/api/swarm/missing-logs.ts";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { LogBroker } from "../../../../../../src/swarm/manager/serving/logs/log-broker.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { bulkYields } from "../../../../../support/bulk.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";
import { consistently, eventually } from "../../../../../support/wait.ts";

/** A subscription to the logs of node n1, which is listening. */
async function asked(follow = false) {
  const identity = () => ({ cn: "n1", ou: "swarm-worker", o: "c" });
  const store = await ObjectStore.open(new MemoryBackend(), new VirtualClock(), nullLogger);
  const broker = new LogBroker(
    store,
    { caller: identity, require: identity, isDemoted: () => false },
    new VirtualClock(),
  );
  const handlers = broker.broker();
  const [link, reader] = [new AbortController(), new AbortController()];
  const context = { signal: link.signal } as never;
  const subscriptions = handlers.listenSubscriptions(undefined as never, context)[Symbol.asyncIterator]();
  const wish = subscriptions.next();
  const selector = { serviceIds: [], nodeIds: ["n1"], taskIds: [] };
  const parcels = broker
    .subscribe(selector, create(LogSubscriptionOptionsSchema, { follow }), reader.signal)
    [Symbol.asyncIterator]();
  const first = parcels.next();
  const subscriptionId = (await wish).value.id;
  const sent = { count: 0 };
  const publish = (count: number, end = () => {}) => {
    async function* all() {
      for (let n = 0; n < count; n++) {
        sent.count++;
        const messages = [{ context: { nodeId: "n1" }, data: Buffer.from(String(n)) }];
        yield create(PublishLogsMessageSchema, { subscriptionId, messages });
      }
      end();
    }
    return Promise.resolve(handlers.publishLogs(all(), context));
  };
  const rest = () => Array.fromAsync({ [Symbol.asyncIterator]: () => parcels });
  const listen = () => handlers.listenSubscriptions(undefined as never, context)[Symbol.asyncIterator]();
  return { broker, first, link, listen, publish, reader, rest, sent, subscriptions };
}

test("a slow reader applies backpressure to the node and loses nothing", async () => {
  const { first, publish, rest, sent } = await asked();
  const published = publish(100);
  await eventually("the node has published", () => sent.count >= 2);
  await consistently("the node waits", () => sent.count === 2, 30);
  const lines = [(await first).value, ...(await rest())].flat().map(({ data }) => Number(String(data)));
  assert.deepEqual(lines, [...Array(100).keys()]);
  await published;
});

test("a node's lines are a bulk stream", async (t) => {
  const { publish, rest } = await asked();
  assert.equal(await bulkYields(t, () => Promise.all([publish(10), rest()])), 10);
});

test("a reader that disconnects unblocks and notifies the node", async () => {
  const { publish, reader, sent, subscriptions } = await asked();
  const published = publish(100);
  await eventually("the node has published", () => sent.count >= 2);
  reader.abort();
  await published;
  assert.equal((await subscriptions.next()).value.close, true);
});

test("an interrupted stream is reported after the lines that arrived", async () => {
  const failing = await asked();
  const refused = assert.rejects(failing.publish(3, () => assert.fail("too large")));
  await assert.rejects(failing.rest(), /incomplete log stream.*: node n1 failed: too large$/);
  await refused;

  const cut = await asked();
  void cut.publish(3, () => cut.link.abort());
  await assert.rejects(cut.rest(), /: node n1 disconnected unexpectedly$/);

  const silent = await asked();
  void silent.subscriptions.next();
  silent.link.abort();
  await assert.rejects(silent.first, /: node n1 disconnected unexpectedly$/);

  const deposed = await asked();
  deposed.broker.close();
  await assert.rejects(deposed.first, /: node n1 lost its manager$/);
});

test("a node holds no more than four streams of one subscription", async () => {
  const { publish, reader } = await asked();
  const four = [1, 2, 3, 4].map(() => publish(100));
  await assert.rejects(publish(100), /too many streams/);
  reader.abort();
  await Promise.all(four);
});

test("a node that reconnects while its old connection looks alive is resubscribed or no longer awaited", async () => {
  const { listen, publish, reader, subscriptions } = await asked(true);
  const reconnected = listen();
  assert.deepEqual([(await reconnected.next()).value.close, (await reconnected.next()).value.close], [true, false]);
  assert.equal((await subscriptions.next()).done, true);
  // Its previous stream now closes.
  await publish(1);
  reader.abort();
  assert.equal((await reconnected.next()).value.close, true);

  const once = await asked();
  void once.listen().next();
  await assert.rejects(once.first, /: node n1 disconnected unexpectedly$/);
});

test("the logs of removed tasks are requested from every node that may have some; one that is down is only noted", async () => {
  const store = await ObjectStore.open(new MemoryBackend(), new VirtualClock(), nullLogger);
  const engine = { plugins: [{ type: "Feature", name: "retained-logs" }] };
  const nodes = [
    create(NodeSchema, { id: "up", description: { engine } }),
    create(NodeSchema, { id: "older" }),
    create(NodeSchema, {
      id: "down",
      description: { engine, hostname: "two" },
      status: { state: NodeStatus_State.DOWN },
    }),
  ];
  await store.batch(nodes, (tx, node) => tx.create("node", node));
  const broker = new LogBroker(store, undefined as never, new VirtualClock());
  const selector = { serviceIds: ["s1"], nodeIds: [], taskIds: [] };
  const plain = create(LogSubscriptionOptionsSchema);
  const all = { ...plain, withRemoved: true };
  const { signal } = new AbortController();
  assert.deepEqual(await Array.fromAsync(broker.subscribe(selector, plain, signal)), []);
  await assert.rejects(Array.fromAsync(broker.subscribe(selector, all, signal)), /reasons: node up is not available$/);
  const swarm = { nodes: () => nodes, tasks: () => [] };
  assert.deepEqual(unaskedNodes(swarm, selector, plain), []);
  assert.match(
    unaskedNodes(swarm, selector, all)
      .map(({ text }) => text)
      .join(),
    /^node two is down[^,]*, their lines are missing$/,
  );
});
