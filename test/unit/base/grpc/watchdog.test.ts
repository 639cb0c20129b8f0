/** No gRPC call hangs on a dead connection, and a slow call on a live one is not interrupted. */
import assert from "node:assert/strict";
import { connect, createServer, type Socket } from "node:net";
import { type TestContext, test } from "node:test";
import { CA } from "#proto/docker/swarmkit/ca_pb.js";
import { LogBroker } from "#proto/docker/swarmkit/logbroker_pb.js";
import { Channel, credentials, status } from "../../../../src/base/grpc/grpc.ts";
import { addService, Server, ServerCredentials } from "../../../../src/base/grpc/grpc-server.ts";
import { afterResponsive } from "../../../../src/base/time/responsive-time.ts";
import { eventually, hold } from "../../../support/wait.ts";

const PROBE_MS = 300;
const unresponsive = { code: status.UNAVAILABLE, message: /the server did not respond/ };

/** A channel to a server behind a relay, whose `mode` applies to new connections and whose `blackhole` silences open ones. */
async function setUp(t: TestContext, quietMs = 50, discountStalls = false) {
  const server = new Server();
  addService(server, CA, {
    getRootCACertificate: () => ({}),
    getUnlockKey: () => hold("a slow handler", 4 * PROBE_MS).then(() => ({})),
  });
  addService(server, LogBroker, {
    async *listenSubscriptions(_request, { signal }) {
      yield { id: "a" };
      await new Promise((resolve) => signal.addEventListener("abort", resolve));
    },
    publishLogs: async () => ({}),
  });
  const port = await new Promise<number>((resolve) =>
    server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (_error, bound) => resolve(bound)),
  );
  const open = new Set<Socket>();
  const relay = { mode: "forward" as "forward" | "ignore" | "reset", open, silenced: new Set<Socket>() };
  const listener = createServer((client) => {
    open.add(client);
    client.on("error", () => {}).on("close", () => open.delete(client));
    if (relay.mode === "reset") return void client.destroy();
    if (relay.mode === "ignore") return void client.resume();
    const upstream = connect(port, "127.0.0.1").on("error", () => {});
    client.on("data", (data) => relay.silenced.has(client) || upstream.write(data));
    client.on("close", () => upstream.destroy());
    upstream.on("data", (data) => relay.silenced.has(client) || client.write(data));
  });
  await new Promise<void>((resolve) => listener.listen(0, "127.0.0.1", resolve));
  const address = `127.0.0.1:${(listener.address() as { port: number }).port}`;
  const backoff = { "grpc.initial_reconnect_backoff_ms": 20, "grpc.max_reconnect_backoff_ms": 20 };
  const channel = new Channel(address, credentials.createInsecure(), backoff, 0, {
    quietMs,
    probeMs: PROBE_MS,
    discountStalls,
  });
  t.after(() => {
    channel.close();
    listener.close();
    for (const socket of open) socket.destroy();
    server.forceShutdown();
  });
  const ca = channel.client(CA);
  const blackhole = () => {
    for (const socket of open) relay.silenced.add(socket);
  };
  const recovers = () =>
    eventually("a call succeeds", async () => ca.getRootCACertificate({}, { timeoutMs: 200 }).catch(() => undefined));
  const stream = async () => {
    const messages = channel.client(LogBroker).listenSubscriptions({})[Symbol.asyncIterator]();
    await messages.next();
    return messages;
  };
  return { channel, ca, relay, blackhole, recovers, stream };
}

test("a unary call and a stream on a dead connection fail, and the same client reconnects", async (t) => {
  const { blackhole, ca, recovers, relay, stream } = await setUp(t);
  const messages = await stream();
  blackhole();
  await Promise.all([
    assert.rejects(messages.next(), unresponsive),
    assert.rejects(ca.getRootCACertificate({}), unresponsive),
  ]);
  await recovers();
  await eventually("the dead socket is closed", async () =>
    [...relay.silenced].every((socket) => !relay.open.has(socket)),
  );
});

test("calls that time out are enough to replace the connection", async (t) => {
  const { blackhole, recovers } = await setUp(t, 3_600_000);
  await recovers();
  blackhole();
  await recovers();
});

test("a handshake that never completes is abandoned, also after a failed attempt", async (t) => {
  const { ca, recovers, relay } = await setUp(t);
  relay.mode = "ignore";
  await assert.rejects(ca.getRootCACertificate({}), unresponsive);
  relay.mode = "reset";
  await assert.rejects(ca.getRootCACertificate({}), { code: status.UNAVAILABLE });
  await eventually("no attempt is in progress", async () => relay.open.size === 0);
  relay.mode = "ignore";
  await eventually("the next attempt hangs", async () => relay.open.size > 0);
  relay.mode = "forward";
  await recovers();
});

test("a stream that outlives its closed channel is still watched", async (t) => {
  const { blackhole, channel, stream } = await setUp(t);
  const messages = await stream();
  channel.close();
  blackhole();
  await assert.rejects(messages.next(), unresponsive);
});

test("a slow call survives, even when this process stalls for longer than the probe's timeout", async (t) => {
  const { ca, recovers } = await setUp(t);
  await recovers();
  const slow = ca.getUnlockKey({});
  // Starts a probe.
  await assert.rejects(ca.getUnlockKey({}, { timeoutMs: 1 }), { code: status.DEADLINE_EXCEEDED });
  await new Promise(setImmediate);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * PROBE_MS);
  await slow;
});

test("a stall of any length uses up a tenth of a responsive timeout", () => {
  const timers: { ms: number; fn: () => void }[] = [];
  const after = (ms: number, fn: () => void) => {
    timers.push({ ms, fn });
    return () => {};
  };
  let expired = 0;
  afterResponsive({ after }, 1_000, () => expired++);
  for (const { fn } of timers) fn();
  assert.deepEqual([timers.map(({ ms }) => ms), expired], [[...Array(10).fill(100), 0], 1]);
});

test("a timeout that discounts stalls outlasts one, and still ends a call on a dead connection", async (t) => {
  const { blackhole, ca, recovers } = await setUp(t, 3_600_000, true);
  await recovers();
  const call = ca.getRootCACertificate({}, { timeoutMs: PROBE_MS });
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2 * PROBE_MS);
  await call;
  blackhole();
  await assert.rejects(ca.getRootCACertificate({}, { timeoutMs: 10 }), { code: status.DEADLINE_EXCEEDED });
  await recovers();
});
