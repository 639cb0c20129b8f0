/** Reverse tunnels over real gRPC: the manager sends a request, and the node opens the connection. */
import assert from "node:assert/strict";
import { once } from "node:events";
import type { Duplex } from "node:stream";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { systemClock } from "../../../../../../src/base/time/clock.ts";
import { connectionPair } from "../../../../../../src/base/net/connection-pair.ts";
import { Channel, credentials } from "../../../../../../src/base/grpc/grpc.ts";
import { addService, Server, ServerCredentials } from "../../../../../../src/base/grpc/grpc-server.ts";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { serveReverseTunnels } from "../../../../../../src/swarm/agent/reverse-tunnel.ts";
import type { Authorizer } from "../../../../../../src/swarm/manager/common/auth.ts";
import { NodeTunnelBroker } from "../../../../../../src/swarm/manager/serving/server/node-tunnels.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";
import { despiteErrors, eventually, hold } from "../../../../../support/wait.ts";

const authority: Authorizer = {
  caller: () => undefined,
  require: ({ metadata }) => ({ cn: String(metadata.get("node")[0] ?? "n1"), ou: "swarm-worker", o: "" }),
  isDemoted: () => false,
};
const board = new NodeTunnelBroker(authority, systemClock);
const server = new Server();
const stop = new AbortController();
let channel: Channel;

before(async () => {
  addService(server, Hosts, board.handlers());
  const port = await new Promise<number>((resolve, reject) =>
    server.bindAsync("127.0.0.1:0", ServerCredentials.createInsecure(), (error, bound) =>
      error ? reject(error) : resolve(bound),
    ),
  );
  channel = new Channel(`127.0.0.1:${port}`, credentials.createInsecure());
});

after(() => {
  stop.abort(new Error("done"));
  board.close();
  channel.close();
  server.forceShutdown();
});

const listened = (): Promise<Duplex> =>
  eventually(
    "the node listens",
    despiteErrors(() => board.call("n1")),
  );

test("bytes go both ways, in any amount, and each end sees the other's", async () => {
  await assert.rejects(board.call("n1"), /is unreachable/);
  const answer = (connection: Duplex) => void connection.pipe(connection);
  serveReverseTunnels({ hosts: channel.client(Hosts), answer, log: nullLogger, signal: stop.signal }).catch(() => {});
  const connection = await listened();
  const sent = "a line of text\n".repeat(100_000);
  connection.end(sent);
  assert.equal(await text(connection), sent);
  // Like interactive typing: a few bytes, and more much later.
  const typed = await board.call("n1");
  for (const key of ["a", "b", "c"]) {
    typed.write(key);
    assert.equal(String((await once(typed, "data"))[0]), key);
    await hold("a user who types", 20);
  }
  const other = await board.call("n1");
  const closed = once(other, "close");
  other.destroy();
  await closed;
});

test("a side that half-closes and reads late still gets all data", async () => {
  const connection = await listened();
  // More than the reader buffers, but not enough to block the writer.
  for (const piece of Array(9).fill("x".repeat(10_000))) {
    connection.write(piece);
    await hold("separate writes", 20);
  }
  connection.end();
  await hold("a late reader", 300);
  assert.equal((await text(connection)).length, 90_000);
});

test("a tunnel closes when its node aborts it or reconnects", async () => {
  const stale = text(await listened());
  const answer = (connection: Duplex) => void connection.once("data", () => connection.destroy());
  serveReverseTunnels({ hosts: channel.client(Hosts), answer, log: nullLogger, signal: stop.signal }).catch(() => {});
  await assert.rejects(stale, { code: "ERR_STREAM_PREMATURE_CLOSE" });
  const connection = await listened();
  connection.write("?");
  await assert.rejects(text(connection), { code: "ERR_STREAM_PREMATURE_CLOSE" });
});

test("a reader that takes over mid-stream gets the remaining data", async () => {
  const [here, there] = connectionPair();
  // As Node's HTTP server does when a request leaves HTTP.
  there.once("data", () => {
    there.pause();
    there.read(0);
  });
  await new Promise((resolve) => setImmediate(resolve));
  here.write("first");
  await eventually("the first reader has paused", () => there.isPaused());
  here.write("second");
  const next = once(there, "data");
  there.resume();
  assert.equal(String((await next)[0]), "second");
});

test("a tunnel request times out, and a late connection is refused", async () => {
  const clock = new VirtualClock(0);
  const patient = new NodeTunnelBroker(authority, clock);
  const { listen } = patient.handlers();
  const context = { metadata: { get: () => ["n1"] }, signal: stop.signal } as never;
  const rings = listen({ $typeName: "skein.swarm.v1.ListenRequest" }, context)[Symbol.asyncIterator]();
  const rung = rings.next();
  await new Promise((resolve) => setImmediate(resolve));
  const call = patient.call("n1");
  const { id } = (await rung).value as { id: string };
  clock.advance(5_000);
  await assert.rejects(call, /did not respond/);
  const late = patient.handlers().answer(
    (async function* () {
      yield { $typeName: "skein.swarm.v1.Chunk" as const, id, data: new Uint8Array(), end: false };
    })(),
    context,
  );
  await assert.rejects(async () => {
    for await (const _ of late);
  }, /unknown or expired tunnel request/);
  patient.close();
});
