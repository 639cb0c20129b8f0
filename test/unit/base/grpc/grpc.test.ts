import assert from "node:assert/strict";
import { EventEmitter } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { CA, NodeCA } from "#proto/docker/swarmkit/ca_pb.js";
import { LogBroker } from "#proto/docker/swarmkit/logbroker_pb.js";
import {
  Channel,
  credentials,
  GrpcError,
  grpcCodeOf,
  grpcMessageOf,
  status,
  writeTo,
} from "../../../../src/base/grpc/grpc.ts";
import { addService, Server, ServerCredentials } from "../../../../src/base/grpc/grpc-server.ts";
import { eventually, hold } from "../../../support/wait.ts";

const server = new Server();
let channel: Channel;
let cancelled = false;

before(async () => {
  addService(server, CA, {
    getRootCACertificate: () => ({ certificate: new Uint8Array([1, 2, 3]) }),
    getUnlockKey: () => {
      throw new GrpcError(status.PERMISSION_DENIED, "no key for you");
    },
  });
  addService(server, NodeCA, {
    issueNodeCertificate: async (request) => ({ nodeId: `for-${request.token}` }),
    nodeCertificateStatus: () => new Promise(() => {}),
  });
  addService(server, LogBroker, {
    async *listenSubscriptions(_request, context) {
      yield { id: "a" };
      yield { id: "b" };
      await new Promise((resolve) => context.signal.addEventListener("abort", resolve));
      cancelled = true;
    },
    async publishLogs(messages) {
      let count = 0;
      for await (const message of messages) {
        if (message.subscriptionId === "refused") throw new GrpcError(status.ABORTED, "enough");
        count += message.messages.length;
      }
      if (count !== 3) throw new GrpcError(status.INVALID_ARGUMENT, `${count} messages`);
      return {};
    },
  });
  const port = await new Promise<number>((resolve, reject) =>
    server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (error, bound) =>
      error ? reject(error) : resolve(bound),
    ),
  );
  channel = new Channel(`127.0.0.1:${port}`, credentials.createInsecure());
});
after(() => {
  channel.close();
  server.forceShutdown();
});

test("unary calls carry typed messages both ways", async () => {
  assert.deepEqual([...(await channel.client(CA).getRootCACertificate({})).certificate], [1, 2, 3]);
  assert.equal((await channel.client(NodeCA).issueNodeCertificate({ token: "t" })).nodeId, "for-t");
});

test("a handler's status reaches the caller", async () => {
  await assert.rejects(channel.client(CA).getUnlockKey({}), (error) => {
    assert.equal(grpcCodeOf(error), status.PERMISSION_DENIED);
    assert.equal(grpcMessageOf(error), "no key for you");
    return true;
  });
});

test("a deadline or a signal cancels a call that hangs", async () => {
  const client = channel.client(NodeCA);
  await assert.rejects(client.nodeCertificateStatus({}, { timeoutMs: 30 }), (error) => {
    return grpcCodeOf(error) === status.DEADLINE_EXCEEDED;
  });
  const abort = new AbortController();
  const hanging = client.nodeCertificateStatus({}, { signal: abort.signal });
  abort.abort();
  await assert.rejects(hanging, (error) => grpcCodeOf(error) === status.CANCELLED);
});

test("a server stream is read until cancelled, and the server notices", async () => {
  const abort = new AbortController();
  const seen: string[] = [];
  await assert.rejects(async () => {
    for await (const message of channel.client(LogBroker).listenSubscriptions({}, { signal: abort.signal })) {
      seen.push(message.id);
      if (seen.length === 2) abort.abort();
    }
  });
  assert.deepEqual(seen, ["a", "b"]);
  await eventually("the handler is cancelled", () => cancelled);
});

test("a client stream ends with the response", async () => {
  const stream = channel.client(LogBroker).publishLogs();
  await stream.write({ messages: [{}, {}] });
  await stream.write({ messages: [{}] });
  stream.end();
  await stream.response;
});

test("a stream that the server has failed does not block its writer", async () => {
  const stream = channel.client(LogBroker).publishLogs();
  const refused = assert.rejects(stream.response, (error) => grpcCodeOf(error) === status.ABORTED);
  const messages = [{ data: new Uint8Array(300_000) }];
  // More than the connection's flow-control windows hold.
  for (let i = 0; i < 40; i++) await stream.write({ subscriptionId: "refused", messages });
  await refused;
});

test("a writer under backpressure leaks no listeners", async () => {
  const call = Object.assign(new EventEmitter(), { write: () => false });
  for (const event of ["drain", "drain", "close", "status"]) {
    const written = writeTo(call, {});
    call.emit(event);
    await written;
    assert.deepEqual(call.eventNames(), []);
  }
});

test("calls wait for a restarting server until the reconnect timeout", async (t) => {
  const dir = mkdtempSync(join(tmpdir(), "skein-grpc-"));
  const address = `unix:${dir}/socket`;
  const again = { "grpc.initial_reconnect_backoff_ms": 20, "grpc.max_reconnect_backoff_ms": 20 };
  const patient = new Channel(address, credentials.createInsecure(), again, 2_000);
  t.after(() => {
    patient.close();
    rmSync(dir, { recursive: true });
  });
  const serve = async () => {
    const one = new Server();
    t.after(() => one.forceShutdown());
    addService(one, CA, { getRootCACertificate: () => ({}), getUnlockKey: () => ({}) });
    addService(one, LogBroker, {
      async *listenSubscriptions() {
        yield { id: "a" };
      },
      publishLogs: async () => ({}),
    });
    await new Promise((resolve) => one.bindAsync(address, ServerCredentials.createInsecure(), resolve));
    return one;
  };
  const end = async (one: Server) => {
    one.forceShutdown();
    const { raw } = patient;
    const ready = raw.getChannel().getConnectivityState(false);
    await new Promise((resolve) => raw.getChannel().watchConnectivityState(ready, Number.POSITIVE_INFINITY, resolve));
  };
  const request = () => patient.client(CA).getRootCACertificate({});
  const listen = () => Array.fromAsync(patient.client(LogBroker).listenSubscriptions({}));
  const failsImmediately = { code: status.UNAVAILABLE, message: /No connection established/ };
  await assert.rejects(request(), failsImmediately, "the server was never connected");

  const first = await serve();
  await patient.ready(10_000);
  await request();
  await end(first);
  const waiting = Promise.all([listen(), request()]);
  await hold("the server is down", 100);
  const second = await serve();
  assert.equal((await waiting)[0].length, 1);

  await end(second);
  const timesOut = { code: status.UNAVAILABLE, message: /disconnected and did not reconnect in time/ };
  await Promise.all([assert.rejects(request(), timesOut), assert.rejects(listen(), timesOut)]);
  await assert.rejects(request(), failsImmediately, "the reconnect timeout has already passed");
});
