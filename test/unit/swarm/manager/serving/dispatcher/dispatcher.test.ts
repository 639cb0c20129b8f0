import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:net";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import {
  AssignmentChange_AssignmentAction,
  type AssignmentsMessage,
  SessionRequestSchema,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import {
  LogSubscriptionOptionsSchema,
  type PublishLogsMessage,
  PublishLogsMessageSchema,
  type SubscriptionMessage,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import { ClusterSchema, NodeSchema, SecretSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { GrpcError, grpcCodeOf, status } from "../../../../../../src/base/grpc/grpc.ts";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { probeTcp } from "../../../../../../src/base/net/tcp-probe.ts";
import { AssignmentSet } from "../../../../../../src/swarm/manager/serving/dispatcher/assignments.ts";
import { Dispatcher } from "../../../../../../src/swarm/manager/serving/dispatcher/dispatcher.ts";
import { Heartbeats } from "../../../../../../src/swarm/manager/serving/dispatcher/heartbeats.ts";
import { SentLbAttachments } from "../../../../../../src/swarm/manager/serving/dispatcher/lb-attachments.ts";
import { firstKeys, rotateKeys, subsystems } from "../../../../../../src/swarm/manager/membership/keys/network-keys.ts";
import { LogBroker } from "../../../../../../src/swarm/manager/serving/logs/log-broker.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { VirtualClock } from "../../../../../support/virtual-clock.ts";

const openStore = () => ObjectStore.open(new MemoryBackend(), new VirtualClock(), nullLogger);

const shown = (message: AssignmentsMessage | undefined) =>
  message?.changes.map(({ action, assignment }) => {
    const sign = action === AssignmentChange_AssignmentAction.REMOVE ? "-" : "+";
    return `${sign}${assignment?.item.case} ${assignment?.item.value?.id}`;
  });

test("assignments: dependencies are sent once and removed with their last user", async () => {
  const store = await openStore();
  const task = (id: string, state: TaskState) =>
    create(TaskSchema, {
      id,
      nodeId: "n",
      status: { state },
      desiredState: TaskState.RUNNING,
      spec: { runtime: { case: "container", value: { image: "x", secrets: [{ secretId: "k", secretName: "k" }] } } },
    });
  await store.update((tx) => {
    tx.create("secret", create(SecretSchema, { id: "k" }));
    tx.create("task", task("a", TaskState.ASSIGNED));
    tx.create("task", task("b", TaskState.PENDING));
  });
  const set = new AssignmentSet("n");
  const first = set.complete(store.view);
  assert.deepEqual(shown(first), ["+secret k", "+task a"]);
  assert.deepEqual([first.appliesTo, first.resultsIn], ["", "1"]);
  const move = (id: string, state: TaskState, desiredState = TaskState.RUNNING) =>
    store.update((tx) => {
      const current = tx.get("task", id);
      assert.ok(current?.status);
      tx.update("task", { ...current, desiredState, status: { ...current.status, state } });
    });
  await move("a", TaskState.RUNNING);
  assert.equal(set.next(store.view, ["a"], []), undefined, "its own report is not sent back to the agent");
  await move("b", TaskState.ASSIGNED);
  const second = set.next(store.view, ["b"], []);
  assert.deepEqual(shown(second), ["+task b"]);
  assert.deepEqual([second?.appliesTo, second?.resultsIn], ["1", "2"]);
  await move("a", TaskState.RUNNING, TaskState.SHUTDOWN);
  assert.deepEqual(shown(set.next(store.view, ["a"], [])), ["+task a"]);
  await store.update((tx) => tx.remove("task", "a"));
  assert.deepEqual(shown(set.next(store.view, ["a"], [])), ["-task a"]);
  await store.update((tx) => {
    const secret = tx.get("secret", "k");
    assert.ok(secret);
    tx.update("secret", secret);
  });
  assert.deepEqual(shown(set.next(store.view, [], [["secret", "k"]])), ["+secret k"]);
  await move("b", TaskState.FAILED);
  assert.deepEqual(shown(set.next(store.view, ["b"], [])), ["-secret k"]);

  await store.update((tx) => tx.create("task", task("c", TaskState.ASSIGNED)));
  assert.deepEqual(shown(set.next(store.view, ["c"], [])), ["+secret k", "+task c"]);
  // Agents apply removals after updates, so a dependency that the next task needs must not be removed with the previous
  // one.
  await move("c", TaskState.SHUTDOWN);
  await store.update((tx) => tx.create("task", task("d", TaskState.ASSIGNED)));
  assert.deepEqual(shown(set.next(store.view, ["c", "d"], [])), ["+task d"]);
});

test("assignments: only Skein nodes receive IPv6 configuration for overlays", async () => {
  const store = await openStore();
  const network = {
    id: "net",
    spec: { ipv6Enabled: true },
    ipam: { driver: {}, configs: [{ subnet: "10.0.1.0/24" }, { subnet: "fd00:1::/64" }] },
  };
  await store.update((tx) => {
    for (const [id, plugins] of [
      ["ours", [{ type: "Manager", name: "skein" }]],
      ["docker", [{ type: "Network", name: "overlay" }]],
    ] as const) {
      tx.create("node", create(NodeSchema, { id, description: { engine: { plugins: [...plugins] } } }));
      const networks = [{ network, addresses: ["10.0.1.5/24", "fd00:1::5/64"] }];
      const status = { state: TaskState.ASSIGNED };
      tx.create("task", create(TaskSchema, { id: `on-${id}`, nodeId: id, networks, status }));
    }
  });
  const sent = (node: string) => {
    const item = new AssignmentSet(node).complete(store.view).changes[0]?.assignment?.item;
    const attachment = item?.case === "task" ? item.value.networks[0] : undefined;
    const subnets = attachment?.network?.ipam?.configs.map(({ subnet }) => subnet);
    return [attachment?.network?.spec?.ipv6Enabled, subnets, attachment?.addresses];
  };
  assert.deepEqual(sent("ours"), [true, ["10.0.1.0/24", "fd00:1::/64"], ["10.0.1.5/24", "fd00:1::5/64"]]);
  assert.deepEqual(sent("docker"), [false, ["10.0.1.0/24"], ["10.0.1.5/24"]]);
});

test("a node of Docker's is given a task half a second after its balancer's address on the task's networks", () => {
  const sent = new SentLbAttachments();
  const network = (id: string, name = "overlay") => ({ network: { id, spec: { driverConfig: { name } } } });
  const node = (...ids: string[]) => create(NodeSchema, { id: "n", attachments: ids.map((id) => network(id)) });
  const task = (id: string, ...networks: ReturnType<typeof network>[]) => create(TaskSchema, { id, networks });
  assert.equal(sent.waitFor(task("none"), 1_000), 0);
  assert.equal(sent.waitFor(task("host", network("h", "host")), 1_000), 0);
  const asks = task("t", network("a"), network("b"));
  assert.equal(sent.waitFor(asks, 1_000), 2_000, "checked again when the address is sent, or on timeout");
  sent.record(node("a"), 1_200);
  assert.equal(sent.waitFor(asks, 1_250), 1_750);
  sent.record(node("a", "b"), 1_300);
  assert.equal(sent.waitFor(asks, 1_300), 500);
  sent.record(node("a", "b"), 1_350);
  assert.equal(sent.waitFor(asks, 1_790), 10);
  assert.equal(sent.waitFor(asks, 1_800), 0);
  sent.record(node("a"), 1_900);
  const next = task("u", network("b"));
  assert.equal(sent.waitFor(next, 1_900), 2_000, "taken back with the last task");
  assert.equal(sent.waitFor(next, 3_900), 0, "a network without an address to give: the node says so");
  assert.equal(sent.waitFor(next, 3_900), 0);
});

test("liveness: two periods or fifteen seconds depending on gossip; the manager's own stall does not count", () => {
  const clock = new VirtualClock();
  const lost: string[] = [];
  let silent: boolean | undefined;
  const liveness = new Heartbeats(
    clock,
    () => 1000,
    (node) => lost.push(`${clock.now()} ${node}`),
    () => silent,
  );
  const first = liveness.register("a");
  clock.advance(1_900);
  liveness.beat("a", first.id);
  silent = true;
  clock.advance(2_000);
  assert.deepEqual(lost.splice(0), ["3900 a"]);
  liveness.register("b");
  silent = false;
  clock.advance(2_500);
  silent = true;
  clock.advance(250);
  assert.deepEqual(lost.splice(0), ["6650 b"], "suspected later");
  liveness.register("c");
  silent = false;
  clock.advance(14_999);
  assert.deepEqual(lost, []);
  clock.advance(1);
  assert.deepEqual(lost.splice(0), ["21650 c"]);
  silent = undefined;
  liveness.register("d");
  clock.advance(3_000);
  assert.deepEqual(lost.splice(0), ["24650 d"]);
});

test("liveness: fifteen seconds if only the daemon is down, two periods if the host does not respond", async () => {
  const clock = new VirtualClock();
  const lost: string[] = [];
  let refuses = true;
  const liveness = new Heartbeats(
    clock,
    () => 1000,
    (node) => lost.push(`${clock.now()} ${node}`),
    () => true,
    async () => (refuses ? "refused" : "nothing"),
  );
  const first = liveness.register("a");
  await clock.advanceAsync(10_000);
  assert.deepEqual(lost, []);
  liveness.beat("a", first.id);
  await clock.advanceAsync(14_999);
  assert.deepEqual(lost, []);
  await clock.advanceAsync(1);
  assert.deepEqual(lost.splice(0), ["25000 a"]);
  refuses = false;
  liveness.expect("b");
  await clock.advanceAsync(4_999);
  assert.deepEqual(lost, []);
  await clock.advanceAsync(1);
  assert.deepEqual(lost.splice(0), ["30000 b"]);
  refuses = true;
  liveness.expect("c");
  await clock.advanceAsync(14_000);
  assert.deepEqual(lost, []);
  refuses = false;
  await clock.advanceAsync(15_999);
  assert.deepEqual(lost, [], "after an election a host that is up has Docker's 30 s");
  await clock.advanceAsync(1);
  assert.deepEqual(lost, ["60000 c"]);
});

test("liveness: a stalled daemon on a host that is up has fifteen seconds, and thirty if it is often late", async () => {
  const clock = new VirtualClock();
  const lost: string[] = [];
  const liveness = new Heartbeats(
    clock,
    () => 1000,
    (node) => lost.push(`${clock.now()} ${node}`),
    () => true,
    async () => "accepted",
  );
  const { id } = liveness.register("a");
  await clock.advanceAsync(14_999);
  liveness.beat("a", id);
  await clock.advanceAsync(15_000);
  assert.deepEqual(lost.splice(0), ["29999 a"]);
  const busy = liveness.register("b");
  for (let i = 0; i < 3; i++) {
    await clock.advanceAsync(2_000);
    liveness.beat("b", busy.id);
  }
  await clock.advanceAsync(30_000);
  assert.deepEqual(lost, ["65999 b"]);
});

test("liveness: a node that is often late, or whose manager stalled, has fifteen seconds even if its host does not respond", async () => {
  const lostAfter = async (gapsMs: number[], stallMs = 0) => {
    const clock = new VirtualClock();
    let stalledMs = 0;
    const lost: number[] = [];
    const liveness = new Heartbeats(
      Object.create(null, {
        steady: { value: () => clock.steady() + stalledMs },
        after: { value: clock.after.bind(clock) },
      }),
      () => 1000,
      () => lost.push(clock.now()),
      () => true,
      async () => "nothing",
    );
    const { id } = liveness.register("a");
    for (const gapMs of gapsMs) {
      await clock.advanceAsync(gapMs);
      liveness.beat("a", id);
    }
    const last = clock.now();
    stalledMs = stallMs;
    await clock.advanceAsync(60_000);
    return lost.map((at) => at - last);
  };
  assert.deepEqual(await lostAfter([1_900, 1_900]), [2_000]);
  assert.deepEqual(await lostAfter([1_900, 1_900, 1_900]), [15_000]);
  assert.deepEqual(await lostAfter([1_900, 1_900, 1_900, ...Array(120).fill(1_000)]), [2_000], "it has recovered");
  assert.deepEqual(await lostAfter([1_000], 20_000), [15_000], "the manager's own stall does not count");
});

test("liveness: the host is probed even if the timeout ends in the middle of a check", async () => {
  // Timers fire up to a millisecond early, and time passes between two readings of the clock.
  for (let earlyMs = 0; earlyMs < 1; earlyMs += 1 / 32) {
    const clock = new VirtualClock();
    let readings = 0;
    const lost: string[] = [];
    const liveness = new Heartbeats(
      Object.create(null, {
        steady: { value: () => clock.steady() + ++readings / 16 },
        after: { value: (ms: number, fn: () => void) => clock.after(Math.max(1, ms - earlyMs), fn) },
      }),
      () => 1000,
      (node) => lost.push(node),
      () => true,
      async () => "refused",
    );
    liveness.register("a");
    await clock.advanceAsync(14_000);
    assert.deepEqual(lost, [], `${earlyMs} ms early`);
    await clock.advanceAsync(1_001);
    assert.deepEqual(lost, ["a"]);
  }
});

test("a probe response that arrived while this process stalled is not a timeout", async () => {
  await using server = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as { port: number };
  // Stalls in the check phase, which is followed by the timers and only then by I/O.
  await new Promise(setImmediate);
  const result = probeTcp("127.0.0.1", port);
  await new Promise(process.nextTick);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 400);
  assert.equal(await result, "accepted");
});

test("liveness: if most nodes miss heartbeats together they get fifteen seconds, including the last to return", async () => {
  /** `away`: how long each node sends no heartbeats, starting at 3 s. `cableMs`: how long probes get no response. */
  const lostOf = async (nodes: string, away: Record<string, number>, cableMs = 60_000) => {
    const clock = new VirtualClock();
    const lost: string[] = [];
    const onLost = (node: string) => lost.push(`${node} ${Math.floor(clock.now() / 1000)}`);
    const liveness = new Heartbeats(
      clock,
      () => 1000,
      onLost,
      () => true,
      async () => (clock.now() < 3_000 + cableMs ? "nothing" : "accepted"),
      "own",
    );
    for (const [index, node] of ["own", ...nodes].entries()) {
      const { id } = liveness.register(node);
      const isAway = () => clock.now() >= 3_000 && clock.now() < 3_000 + (away[node] ?? 0);
      clock.after(index * 150, () =>
        clock.every(1000, () => isAway() || (liveness.find(node, id) && liveness.beat(node, id))),
      );
    }
    await clock.advanceAsync(30_000);
    return lost;
  };
  const ever = Number.POSITIVE_INFINITY;
  assert.deepEqual(await lostOf("ab", { a: 3_000, b: 9_000 }), []);
  assert.deepEqual(await lostOf("ab", { a: 4_000, b: 1_000 }, 1_300), [], "the cable was back early");
  assert.deepEqual(await lostOf("abc", { a: ever, b: ever }), ["a 17", "b 17"]);
  assert.deepEqual(await lostOf("ab", { a: ever }), ["a 4"]);
  assert.deepEqual(await lostOf("a", { a: ever }), ["a 4"]);
  assert.deepEqual(await lostOf("abcd", { a: ever, b: ever }), ["a 4", "b 4"]);
});

test("liveness: the leader's own node sends a heartbeat every five seconds", () => {
  const [clock, lost] = [new VirtualClock(), [] as string[]];
  const liveness = new Heartbeats(
    clock,
    () => 1000,
    (node) => lost.push(node),
    undefined,
    undefined,
    "own",
  );
  const pause = (node: string) => Math.round(liveness.beat(node, liveness.register(node).id) / 1000);
  assert.ok(pause("own") >= 5);
  assert.equal(pause("other"), 1);
  clock.advance(6_000);
  assert.deepEqual(lost, ["other"]);
});

test("a node is not marked down while its session waits for a slow store, but times out afterwards", async () => {
  const [clock, backend, disk] = [new VirtualClock(), new MemoryBackend(), Promise.withResolvers<void>()];
  const store = await ObjectStore.open(backend, clock, nullLogger);
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "c" }));
    tx.create("node", create(NodeSchema, { id: "n" }));
  });
  const commit = backend.commit.bind(backend);
  backend.commit = (writes) => disk.promise.then(() => commit(writes));
  const authority = { require: () => ({ cn: "n" }) };
  const names = { clusterId: "c", managerId: "m", managerHost: "" };
  const dispatcher = new Dispatcher({ ...names, store, authority, clock, log: nullLogger } as never);
  const context = { peer: "10.0.0.2:1", signal: new AbortController().signal };
  const session = dispatcher.handlers().session(create(SessionRequestSchema), context as never);
  const sent = session[Symbol.asyncIterator]().next();
  const state = () => store.view.get("node", "n")?.status?.state;
  await clock.advanceAsync(60_000);
  disk.resolve();
  await sent;
  await clock.advanceAsync(1_000);
  assert.equal(state(), NodeStatus_State.READY);
  const { revision } = store;
  const again = dispatcher.handlers().session(create(SessionRequestSchema), context as never);
  await Promise.all([again[Symbol.asyncIterator]().next(), clock.advanceAsync(1_000)]);
  assert.equal(store.revision, revision, "a session that says nothing new is not written");
  await clock.advanceAsync(16_000);
  assert.equal(state(), NodeStatus_State.DOWN);
  dispatcher.close();
});

test("a node before 0.6 is refused and says why, until it is upgraded; Docker is not", async () => {
  const clock = new VirtualClock();
  const store = await ObjectStore.open(new MemoryBackend(), clock, nullLogger);
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "c" }));
    tx.create("node", create(NodeSchema, { id: "n", status: { state: NodeStatus_State.READY } }));
  });
  const names = { clusterId: "c", managerId: "m", managerHost: "", authority: { require: () => ({ cn: "n" }) } };
  const dispatcher = new Dispatcher({ ...names, store, clock, log: nullLogger } as never);
  const context = { peer: "10.0.0.2:1", signal: new AbortController().signal };
  const connect = (engineVersion: string) => {
    const request = create(SessionRequestSchema, { description: { engine: { engineVersion } } });
    return dispatcher
      .handlers()
      .session(request, context as never)
      [Symbol.asyncIterator]()
      .next();
  };
  const statusOf = () => store.view.get("node", "n")?.status;
  await assert.rejects(connect("0.6.0"), /runs Skein 0\.6\.0.*0\.7 or later; upgrade it/);
  await clock.advanceAsync(60_000);
  assert.equal(statusOf()?.state, NodeStatus_State.DOWN);
  assert.match(statusOf()?.message ?? "", /runs Skein 0\.6\.0/);
  for (const version of ["0.7.0", "0.10.0", "20.10.24"]) {
    await Promise.all([connect(version), clock.advanceAsync(5_000)]);
    assert.deepEqual([statusOf()?.state, statusOf()?.message], [NodeStatus_State.READY, ""]);
  }
  dispatcher.close();
});

test("a registration that is waiting for the store ends with the leader's term", async () => {
  const [clock, backend] = [new VirtualClock(), new MemoryBackend()];
  const store = await ObjectStore.open(backend, clock, nullLogger);
  await store.update((tx) => tx.create("node", create(NodeSchema, { id: "n" })));
  backend.commit = () => Promise.reject(new Error("etcd is restarting"));
  const authority = { require: () => ({ cn: "n" }) };
  const dispatcher = new Dispatcher({ managerId: "m", store, authority, clock, log: nullLogger } as never);
  const context = { peer: "10.0.0.2:1", signal: new AbortController().signal };
  const session = dispatcher.handlers().session(create(SessionRequestSchema), context as never);
  const codes: unknown[] = [];
  session[Symbol.asyncIterator]()
    .next()
    .catch((error) => codes.push(grpcCodeOf(error)));
  await clock.advanceAsync(1_000);
  assert.equal(codes.length, 0);
  dispatcher.close();
  await clock.advanceAsync(1);
  assert.deepEqual(codes, [status.ABORTED]);
});

test("a TCP probe shows whether a host's daemon is still listening", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = server.address();
  const port = typeof address === "object" && address ? address.port : 0;
  assert.equal(await probeTcp("127.0.0.1", port), "accepted");
  server.close();
  await once(server, "close");
  assert.equal(await probeTcp("127.0.0.1", port), "refused");
});

test("liveness: three missed periods, six after a manager's start, three registrations in eight seconds", () => {
  const clock = new VirtualClock();
  const lost: string[] = [];
  const liveness = new Heartbeats(
    clock,
    () => 5000,
    (node, message) => lost.push(`${clock.now()} ${node} ${message}`),
  );
  liveness.expect("old");
  const session = liveness.register("n");
  clock.advance(14_000);
  assert.ok(liveness.beat("n", session.id) >= 4500);
  clock.advance(15_001);
  assert.deepEqual(lost, ["29000 n heartbeat failure"]);
  assert.ok(session.ended.signal.aborted);
  clock.advance(1000);
  assert.deepEqual(lost[1], '30000 old heartbeat failure for node in "unknown" state');
  assert.throws(
    () => liveness.beat("n", session.id),
    (error) => grpcCodeOf(error) === status.NOT_FOUND,
  );
  for (let i = 0; i < 3; i++) liveness.register("n");
  assert.throws(
    () => liveness.register("n"),
    (error) => grpcCodeOf(error) === status.UNAVAILABLE,
  );
  clock.advance(8000);
  const latest = liveness.register("n");
  assert.throws(
    () => liveness.check("n", "other"),
    (error) => grpcCodeOf(error) === status.INVALID_ARGUMENT,
  );
  assert.equal(liveness.find("n", latest.id), latest);
  liveness.close(new GrpcError(status.ABORTED, "node must disconnect"));
});

test("network keys: three of each, distinct times, the middle one stays through a rotation", () => {
  const first = firstKeys(undefined, 100);
  assert.deepEqual(
    first.keys.map((key) => Number(key.lamportTime)),
    [101, 102, 103, 104, 105, 106],
  );
  const second = rotateKeys(first);
  for (const subsystem of subsystems) {
    const times = (ring: typeof first) =>
      ring.keys.filter((key) => key.subsystem === subsystem).map((key) => key.lamportTime);
    assert.equal(times(second).length, 3);
    assert.deepEqual(times(second).slice(0, 2), times(first).slice(1));
  }
  assert.equal(new Set(second.keys.map((key) => key.lamportTime)).size, 6);
  assert.equal(second.clock, 108n);
});

test("logs: a service's nodes are subscribed, their messages merged, and unavailable ones named", async () => {
  const store = await openStore();
  await store.update((tx) => {
    for (const [id, nodeId] of [
      ["a", "n1"],
      ["b", "n2"],
      ["c", "n3"],
      ["d", "removed"],
    ])
      tx.create("task", create(TaskSchema, { id, nodeId, serviceId: "s" }));
    tx.create("node", create(NodeSchema, { id: "n3" }));
  });
  let caller = "";
  const identity = () => ({ cn: caller, ou: "swarm-worker", o: "c" });
  const broker = new LogBroker(
    store,
    { caller: identity, require: identity, isDemoted: () => false },
    new VirtualClock(),
  );
  const handlers = broker.broker();
  const contexts: AbortController[] = [];
  const context = () => {
    const abort = new AbortController();
    contexts.push(abort);
    return { signal: abort.signal, metadata: undefined as never, peer: "", call: undefined as never };
  };
  const listen = (nodeId: string) => {
    caller = nodeId;
    const stream = handlers.listenSubscriptions(undefined as never, context())[Symbol.asyncIterator]();
    return stream.next();
  };
  const asked = [listen("n1"), listen("n2")];
  const lines: string[] = [];
  const reading = (async () => {
    const options = create(LogSubscriptionOptionsSchema);
    for await (const some of broker.subscribe(
      { serviceIds: ["s"], nodeIds: [], taskIds: [] },
      options,
      new AbortController().signal,
    )) {
      lines.push(...some.map(({ data }) => new TextDecoder().decode(data)));
    }
  })();
  for (const [at, nodeId] of ["n1", "n2"].entries()) {
    const message = (await asked[at])?.value as SubscriptionMessage;
    assert.deepEqual(message.selector?.serviceIds, ["s"]);
    assert.ok(message.options);
    const publish = async function* (from: string): AsyncGenerator<PublishLogsMessage> {
      const messages = [
        { context: { nodeId: from, taskId: "b", serviceId: "s" }, data: new TextEncoder().encode(from) },
      ];
      yield create(PublishLogsMessageSchema, { subscriptionId: message.id, messages });
      yield create(PublishLogsMessageSchema, { subscriptionId: message.id, close: true });
    };
    caller = nodeId;
    if (at === 0) await assert.rejects(handlers.publishLogs(publish("n9"), context()), /that they own/);
    else await handlers.publishLogs(publish(nodeId), context());
  }
  await assert.rejects(reading, /incomplete log stream.*node n3 is not available, node n1 failed[^,]*$/);
  assert.deepEqual(lines, ["n2"]);
  for (const abort of contexts) abort.abort();
  broker.close();
});
