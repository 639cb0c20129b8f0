/** Neither a node that the console or a manager relays, nor a user of the console, can harm the others. */
import assert from "node:assert/strict";
import { EventEmitter, once } from "node:events";
import { createServer } from "node:http";
import { connect } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PassThrough } from "node:stream";
import { type TestContext, test } from "node:test";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { planRoutes } from "../../../src/api/swarm/dry-run.ts";
import { withRemoteTasks } from "../../../src/api/swarm/remote-tasks.ts";
import { LoginRateLimiter } from "../../../src/console-server/team/login-rate-limit.ts";
import { SessionStore } from "../../../src/console-server/team/sessions.ts";
import { serveTab } from "../../../src/console-server/websocket.ts";
import { managerPlugin } from "../../../src/swarm/manager/common/tasks.ts";
import { VirtualClock } from "../../support/virtual-clock.ts";

/** Serves a node's API, directly and through a manager's tunnel, and returns the socket's path. */
async function serveNode(t: TestContext, respond: () => string): Promise<string> {
  const path = join(tmpdir(), `node-${crypto.randomUUID().slice(0, 8)}.sock`);
  const server = createServer((_request, response) => response.end(respond()));
  server.on("upgrade", (_request, socket) => {
    socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
    server.emit("connection", socket);
  });
  await once(server.listen(path), "listening");
  t.after(() => server.close().closeAllConnections());
  return path;
}

function openTab(t: TestContext, path: string) {
  const sent: unknown[] = [];
  const events = new EventEmitter();
  const send = (text: string) => {
    const message = JSON.parse(text);
    sent.push(message);
    if (message.refused || message.lost) events.emit("ended", message);
  };
  const socket = Object.assign(events, { send, bufferedAmount: 0, terminate: t.mock.fn() });
  const clock = new VirtualClock(0);
  serveTab(
    socket as never,
    {
      target: { kind: "unix", path },
      clock,
      personOf: () => ({ role: "viewer", ended: new AbortController().signal }),
    } as never,
  );
  t.after(() => socket.emit("close"));
  socket.emit("message", '{"many":true}');
  return { socket, sent, clock };
}

test("a node's live data reaches only its own topic, and cannot end the console", async (t) => {
  const forged = JSON.stringify({ at: 1, all: [], channel: "terminal", about: {}, lines: [{ topic: "services" }] });
  const unserializable = '{"set":[{"labels":{"a":{"toString":1}}}]}';
  const path = await serveNode(t, () => `${forged}\n${"{}\n".repeat(9)}${unserializable}\n`);
  const { socket, sent, clock } = openTab(t, path);
  socket.emit("message", '{"topics":["load@worker"]}');
  const [last] = await once(socket, "ended");
  clock.advance(500);
  assert.deepEqual(sent[0], { at: 1, all: [], topic: "load@worker" });
  assert.ok(last.refused);
});

test("a tab that sends without reading is disconnected", (t) => {
  const { socket } = openTab(t, "");
  for (const unread of [2 << 20, 33 << 20]) {
    assert.equal(socket.terminate.mock.callCount(), 0);
    socket.bufferedAmount = unread;
    socket.emit("message", '{"topics":[]}');
    socket.emit("ping");
  }
  assert.equal(socket.terminate.mock.callCount(), 2);
});

test("a node cannot redirect requests with the ID that it reports for a task", async (t) => {
  let response = {};
  const path = await serveNode(t, () => JSON.stringify(response));
  const status = { state: TaskState.RUNNING, runtimeStatus: { case: "container" } };
  const description = { hostname: "worker", engine: { plugins: [managerPlugin] } };
  const control = {
    catchUp: async () => {},
    named: (_kind: string, id: string) => ({ id }),
    tasks: () => ["db", "web"].map((id) => ({ id, serviceId: id, nodeId: id, slot: 1n, status })),
    node: (id: string) => ({ id, description, status: { state: NodeStatus_State.READY } }),
    connect: async () => connect(path),
  };
  const localId = "a".repeat(64);
  const engine = {
    swarm: { local: () => ({ state: "active", isManager: true }), control: () => control },
    containers: { resolve: (name: string) => assert.equal(name, localId) },
  };
  const [route] = withRemoteTasks(engine as never, [{ method: "GET", pattern: "/containers/:name*/json" } as never]);
  const inspect = async (name: string, reported: object) => {
    response = reported;
    await route?.handle({ method: "GET", params: { name }, query: { raw: "" } } as never);
  };
  const database = { Id: "b".repeat(64) };
  await inspect("db.1", database);
  for (const forged of [{ Id: "db.1" }, { Id: localId }, database, { Id: "c".repeat(64), ID: "db.1" }])
    await assert.rejects(inspect("web.1", forged), /invalid or already in use/);
  await inspect(database.Id, database);
});

test("clients cannot take all tunnels to a node", async () => {
  let tunnel = new PassThrough();
  const control = {
    node: (id: string) => ({ id }),
    connect: async () => {
      tunnel = new PassThrough();
      return tunnel;
    },
  };
  const route = planRoutes({ node: () => ({ control: () => control }) } as never).find(({ pattern }) =>
    pattern.endsWith("/connect"),
  );
  const open = async (id: string) => route?.handle({ params: { id }, headers: { upgrade: "tcp" } } as never);
  await open("other");
  const results = await Promise.allSettled(Array.from({ length: 64 }, () => open("worker")));
  assert.equal(results.filter(({ status }) => status === "fulfilled").length, 48);
  await once(tunnel.destroy(), "close");
  await open("worker");
});

test("signing in does not forgive guesses at another user's password", () => {
  const limiter = new LoginRateLimiter(new VirtualClock(0));
  for (let guess = 0; guess < 10; guess++) {
    limiter.check("192.0.2.1");
    for (const account of ["admin", "viewer"]) limiter.failed("192.0.2.1", account);
    limiter.clear("192.0.2.1", "viewer");
  }
  assert.throws(() => limiter.check("192.0.2.1"), /too many wrong passwords/);
});

test("a user's sign-ins end only that user's sessions", () => {
  const sessions = new SessionStore(new VirtualClock(0), 12);
  const admin = sessions.open({ by: "password", name: "admin", hash: "" }, "viewer");
  const keys = Array.from({ length: 600 }, () => sessions.open({ by: "password", name: "viewer", hash: "" }, "viewer"));
  assert.deepEqual(
    keys.filter((key) => sessions.find(key)),
    keys.slice(-500),
  );
  assert.ok(sessions.find(admin));
});
