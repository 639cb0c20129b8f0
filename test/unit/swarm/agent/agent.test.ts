import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, it } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import {
  AssignmentChange_AssignmentAction as Action,
  type AssignmentChangeSchema,
  AssignmentsMessage_Type as Type,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import { NodeStatus_State, NodeTLSInfoSchema, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { sleep } from "../../../../src/base/time/clock.ts";
import { GrpcError, status } from "../../../../src/base/grpc/grpc.ts";
import { type Logger, nullLogger } from "../../../../src/base/log.ts";
import { Agent } from "../../../../src/swarm/agent/agent.ts";
import { Remotes } from "../../../../src/swarm/agent/remotes.ts";
import type { StoredTask } from "../../../../src/swarm/agent/task-db.ts";
import { memoryTaskDb } from "../../../support/memory-task-db.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";
import { assignments, FakeExecutor, FakeManager, task } from "./support.ts";

type Change = MessageInitShape<typeof AssignmentChangeSchema>;
type Item = NonNullable<NonNullable<Change["assignment"]>["item"]>;
const update = (item: Item): Change => ({ action: Action.UPDATE, assignment: { item } });
const remove = (item: Item): Change => ({ action: Action.REMOVE, assignment: { item } });
const complete = (...changes: Change[]) => assignments({ type: Type.COMPLETE, resultsIn: "1", changes });
const next = (from: number, ...changes: Change[]) =>
  assignments({ type: Type.INCREMENTAL, appliesTo: `${from}`, resultsIn: `${from + 1}`, changes });

async function start(stored: StoredTask[] = []) {
  const clock = new VirtualClock();
  const manager = new FakeManager();
  const executor = new FakeExecutor();
  const db = memoryTaskDb(stored);
  const warnings: unknown[][] = [];
  const log: Logger = { ...nullLogger, warn: (...args) => void warnings.push(args) };
  const agent = new Agent({
    nodeId: "n1",
    executor,
    remotes: new Remotes([{ nodeId: "", addr: "10.0.0.9:2377" }]),
    db,
    clock,
    log,
    random: () => 0.5,
    connect: manager.connect,
    tlsInfo: () => create(NodeTLSInfoSchema),
  });
  await agent.start();
  const settle = async (ms = 0) => {
    for (let i = 0; i < 5; i++) await clock.advanceAsync(i === 0 ? ms : 0);
  };
  await settle();
  return { agent, clock, db, executor, manager, settle, warnings };
}

describe("the agent", () => {
  it("registers, sends heartbeats and configures the host", async () => {
    const { agent, executor, manager, settle } = await start();
    assert.equal(manager.sessions.length, 1);
    assert.equal(manager.last.request.sessionId, "");
    assert.deepEqual(manager.heartbeats, ["session-1"]);
    await settle(5_000);
    assert.equal(manager.heartbeats.length, 2);
    assert.deepEqual(executor.managers, [["10.0.0.1"]]);
    assert.equal(executor.configured.length, 1);
    await agent.close();
    assert.equal(manager.closed, manager.connections);
  });

  it("warns about a slow heartbeat response", async () => {
    const { agent, clock, manager, settle, warnings } = await start();
    warnings.length = 0;
    await settle(10_000);
    assert.deepEqual(warnings, []);
    manager.beforeAnswer = () => sleep(clock, 3_000);
    await settle(8_000);
    assert.equal(warnings.length, 1);
    assert.match(JSON.stringify(warnings[0]), /this daemon stalled.*"lateMs":3000/);
    await agent.close();
  });

  it("warns about a stall, even if the session closes right afterwards", async (t) => {
    const { agent, clock, manager, settle, warnings } = await start();
    const thawed = clock.steady() + 9_000;
    t.mock.method(clock, "steady", () => thawed);
    manager.last.messages.fail(new GrpcError(status.NOT_FOUND, "node not registered"));
    await settle();
    assert.match(JSON.stringify(warnings), /this daemon stalled; the managers[^}]*"lateMs":4000/);
    await agent.close();
  });

  it("sends one heartbeat per period, regardless of latency", async () => {
    const { agent, clock, manager, settle } = await start();
    manager.beforeAnswer = () => sleep(clock, 4_000);
    await settle(20_000);
    assert.equal(manager.heartbeats.length, 5);
    await agent.close();
  });

  it("reuses the connection after a leader change, and reconnects when the manager is lost", async () => {
    const { agent, manager, settle } = await start();
    manager.last.messages.fail(new GrpcError(status.ABORTED, "another manager leads"));
    await settle(1_000);
    assert.deepEqual([manager.sessions.length, manager.connections, manager.closed], [2, 1, 0]);
    manager.last.messages.fail(new GrpcError(status.UNAVAILABLE, "connection dropped"));
    await settle(1_000);
    assert.deepEqual([manager.sessions.length, manager.connections, manager.closed], [3, 2, 1]);
    manager.last.assignments[0]?.end();
    await settle(1_000);
    assert.deepEqual([manager.sessions.length, manager.connections, manager.closed], [4, 2, 1]);
    manager.last.messages.fail(new GrpcError(status.ABORTED, "node must disconnect"));
    await settle();
    await agent.close();
    assert.equal(manager.closed, manager.connections);
  });

  it("registers again if the manager accepts its heartbeats but keeps showing the node as down", async () => {
    const { agent, executor, manager, settle } = await start();
    const show = (state: NodeStatus_State) =>
      manager.last.messages.push(manager.message({ node: { id: "n1", spec: {}, status: { state } } }));
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t1") })));
    await settle(4_000);
    show(NodeStatus_State.DOWN);
    await settle(4_000);
    show(NodeStatus_State.READY);
    await settle(60_000);
    assert.equal(manager.sessions.length, 1, "a state that the manager corrects is no reason");
    show(NodeStatus_State.DOWN);
    await settle(11_000);
    assert.equal(manager.sessions.length, 2);
    await settle(60_000);
    assert.equal(manager.sessions.length, 2);
    assert.deepEqual(executor.controllers.get("t1")?.calls, ["prepare", "start", "wait"]);
    await agent.close();
  });

  it("waits for a slow registration for as long as the leader responds, and up to a minute", async () => {
    const rejecting = (code: number) => () => Promise.reject(new GrpcError(code, "rejected"));
    for (const [answer, patienceMs] of [
      [rejecting(status.INVALID_ARGUMENT), 60_000],
      [rejecting(status.NOT_FOUND), 60_000],
      [rejecting(status.UNAVAILABLE), 5_000],
      [() => new Promise<void>(() => {}), 5_000],
    ] as const) {
      const { agent, manager, settle } = await start();
      Object.assign(manager, { holdsRegistrations: true, beforeAnswer: answer });
      agent.restartSession();
      await settle();
      await settle(patienceMs - 500);
      assert.equal(manager.sessions.length, 2);
      await settle(1_000);
      assert.equal(manager.sessions.length, 3);
      await settle(patienceMs - 1_500);
      manager.beforeAnswer = undefined;
      manager.last.messages.push(manager.message());
      await settle();
      assert.deepEqual([agent.connected, manager.heartbeats.at(-1)], [true, "session-3"]);
      await agent.close();
    }
  });

  it("passes only changes on to the host", async () => {
    const { agent, executor, manager, settle } = await start();
    const key = (lamportTime: bigint) => ({ subsystem: "networking:gossip", lamportTime });
    manager.last.messages.push(manager.message({ networkBootstrapKeys: [key(1n)] }));
    manager.last.messages.push(manager.message({ networkBootstrapKeys: [key(1n)] }));
    manager.last.messages.push(
      manager.message({
        networkBootstrapKeys: [key(1n), key(2n)],
        node: { id: "n1", spec: {}, meta: { version: { index: 7n } } },
      }),
    );
    await settle();
    assert.deepEqual(
      executor.keys.map((keys) => keys.map((k) => Number(k.lamportTime))),
      [[1], [1, 2]],
    );
    assert.equal(executor.configured.length, 1);
    manager.last.messages.push(manager.message({ node: { id: "n1", spec: {}, VXLANUDPPort: 4790 } }));
    await settle();
    assert.equal(executor.configured.length, 2);
    await agent.close();
  });

  it("runs what it is assigned and reports it in order", async () => {
    const { agent, executor, manager, settle } = await start();
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t1") })));
    await settle();
    assert.deepEqual(executor.controllers.get("t1")?.calls, ["prepare", "start", "wait"]);
    assert.equal(manager.updates.at(-1), "t1:RUNNING");
    await agent.close();
  });

  it("gives a task its own secrets, and no others", async () => {
    const { agent, executor, manager, settle } = await start();
    const value = task("t1", {
      spec: { runtime: { case: "container", value: { image: "x", secrets: [{ secretId: "a" }] } } },
    });
    manager.last.assignments[0]?.push(
      complete(
        update({ case: "task", value }),
        update({ case: "secret", value: { id: "a", spec: { data: Buffer.from("A") } } }),
        update({ case: "secret", value: { id: "b", spec: { data: Buffer.from("B") } } }),
      ),
    );
    await settle();
    const dependencies = executor.controllers.get("t1")?.dependencies;
    assert.equal(Buffer.from(dependencies?.secret("a")?.spec?.data ?? []).toString(), "A");
    assert.equal(dependencies?.secret("b"), undefined);
    await agent.close();
  });

  it("removes what a complete set does not list, and what an increment removes", async () => {
    const { agent, db, executor, manager, settle } = await start([
      { task: task("old", { status: { state: TaskState.RUNNING } }), removing: false },
    ]);
    assert.deepEqual(executor.controllers.get("old")?.calls, ["wait"]);
    const [stream] = manager.last.assignments;
    stream?.push(complete(update({ case: "task", value: task("t1") }), update({ case: "task", value: task("t2") })));
    await settle();
    assert.deepEqual(executor.controllers.get("old")?.calls.slice(1), ["wait cut", "shutdown", "remove", "close"]);
    stream?.push(next(1, remove({ case: "task", value: { id: "t1" } })));
    await settle();
    assert.equal(executor.controllers.get("t1")?.calls.at(-1), "close");
    assert.equal(executor.controllers.get("t2")?.calls.at(-1), "wait");
    assert.deepEqual(
      db.load().map((stored) => stored.task.id),
      ["t2"],
    );
    await agent.close();
  });

  it("stops its tasks when the node was removed, but not on other refusals, and works again once it is listed", async () => {
    const { agent, db, executor, manager, settle } = await start();
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t1") })));
    await settle();
    const refuse = async (words: string) => {
      manager.last.messages.fail(new GrpcError(status.PERMISSION_DENIED, `Permission denied: ${words}`));
      await settle(1_000);
    };
    await refuse("unauthorized peer role");
    await refuse("node n2 was removed from swarm");
    assert.equal(executor.controllers.get("t1")?.calls.at(-1), "wait");
    const controller = executor.controllers.get("t1");
    manager.holdsRegistrations = true;
    await refuse("node n1 was removed from swarm");
    assert.deepEqual(controller?.calls.slice(-3), ["wait cut", "shutdown", "close"]);
    assert.deepEqual([agent.isRemoved, db.load().map(({ task }) => task.status?.state)], [true, [TaskState.FAILED]]);

    manager.last.messages.push(manager.message({ removed: {} }));
    await settle();
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t2") })));
    await settle(1_000);
    assert.deepEqual([agent.isRemoved, executor.controllers.get("t2")?.calls.at(-1)], [false, "wait"]);
    assert.ok(manager.updates.includes("t1:FAILED"));
    await agent.close();
  });

  it("reports that the managers do not know the node until its next session, and keeps its tasks", async () => {
    const { agent, executor, manager, settle } = await start();
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t1") })));
    await settle();
    manager.holdsRegistrations = true;
    const states = [];
    for (const [code, words] of [
      [status.NOT_FOUND, "node not registered"],
      [status.UNKNOWN, "node not found"],
      [status.UNAVAILABLE, "connection refused"],
    ] as const) {
      manager.last.messages.fail(new GrpcError(code, words));
      await settle(1_000);
      states.push(agent.isUnknown);
    }
    assert.deepEqual(states, [false, true, true]);
    assert.deepEqual([agent.isRemoved, executor.controllers.get("t1")?.calls.at(-1)], [false, "wait"]);
    manager.last.messages.push(manager.message({}));
    await settle();
    assert.equal(agent.isUnknown, false);
    await agent.close();
  });

  it("reports its list of removed nodes with each session, and drops it under managers that send none", async () => {
    const { agent, manager, settle } = await start();
    const nodes = [{ nodeId: "n2", addr: "10.0.0.2", expiresAt: 1 }];
    manager.last.messages.push(manager.message({ removed: { nodes } }));
    for (const expected of [nodes, []]) {
      await settle();
      agent.restartSession();
      await settle(1_000);
      assert.deepEqual(manager.last.request.removedNodes, expected);
    }
    await agent.close();
  });

  it("on a full disk, rejects new tasks and still reports and removes existing ones", async () => {
    const { agent, db, executor, manager, settle } = await start();
    manager.last.assignments[0]?.push(
      complete(update({ case: "task", value: task("old") }), update({ case: "task", value: task("gone") })),
    );
    await settle();
    db.put = () => {
      throw new Error("ENOSPC: no space left on device, write");
    };
    manager.last.assignments[0]?.push(
      next(1, update({ case: "task", value: task("new") }), remove({ case: "task", value: task("gone") })),
    );
    executor.controllers.get("old")?.end("wait", new Error("it died"));
    await settle();
    assert.equal(executor.controllers.get("new"), undefined);
    assert.deepEqual(manager.updates.slice(-2).sort(), ["new:REJECTED", "old:FAILED"]);
    assert.ok(executor.controllers.get("gone")?.calls.includes("remove"));
    assert.equal(manager.sessions.length, 1);
    await agent.close();
  });

  it("requests the complete set after a missed message", async () => {
    const { agent, executor, manager, settle } = await start();
    const [stream] = manager.last.assignments;
    stream?.push(complete());
    stream?.push(next(5, update({ case: "task", value: task("t1") })));
    await settle();
    assert.equal(manager.last.assignments.length, 2);
    assert.ok(executor.controllers.has("t1"));
    await agent.close();
  });

  it("restores stored tasks and finishes interrupted removals", async () => {
    const { agent, db, executor, manager } = await start([
      { task: task("runs", { status: { state: TaskState.RUNNING } }), removing: false },
      { task: task("goes", { status: { state: TaskState.SHUTDOWN } }), removing: true },
    ]);
    assert.deepEqual(executor.controllers.get("runs")?.calls, ["wait"]);
    assert.deepEqual(executor.controllers.get("goes")?.calls, ["remove all but volumes", "close"]);
    assert.deepEqual(manager.updates, ["runs:RUNNING"]);
    assert.deepEqual(
      db.load().map((stored) => stored.task.id),
      ["runs"],
    );
    await agent.close();
  });

  it("delays a stored task until its secrets arrive", async () => {
    const stored = task("t1", {
      status: { state: TaskState.READY },
      spec: { runtime: { case: "container", value: { image: "x", secrets: [{ secretId: "a" }] } } },
    });
    const { agent, executor, manager, settle } = await start([{ task: stored, removing: false }]);
    assert.deepEqual(executor.controllers.get("t1")?.calls, []);
    manager.last.assignments[0]?.push(
      complete(update({ case: "secret", value: { id: "a" } }), update({ case: "task", value: stored })),
    );
    await settle();
    assert.deepEqual(executor.controllers.get("t1")?.calls, ["start", "wait"]);
    await agent.close();
  });

  it("refuses a task that the host refuses", async () => {
    const { agent, db, manager, settle } = await start();
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t1", { serviceId: "refused" }) })));
    await settle();
    assert.deepEqual(manager.updates, ["t1:REJECTED"]);
    assert.equal(db.load()[0]?.task.status?.err, "not here");
    await agent.close();
  });

  it("reconnects with backoff and its session id, and resends all statuses", async () => {
    const { agent, clock, executor, manager, settle } = await start();
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: task("t1") })));
    await settle();
    manager.updates.length = 0;
    manager.last.messages.fail(new Error("connection lost"));
    await settle(1_000);
    assert.equal(manager.sessions.length, 2);
    assert.equal(manager.last.request.sessionId, "session-1");
    assert.deepEqual(manager.updates, ["t1:RUNNING"]);
    assert.deepEqual(executor.controllers.get("t1")?.calls, ["prepare", "start", "wait"]);
    // Registered sessions reset the backoff; failures in a row double it, up to 8 s.
    const began = clock.now();
    const connect = manager.connect;
    const times: number[] = [];
    manager.connect = connect;
    Object.defineProperty(manager, "message", {
      value: () => {
        times.push(clock.now() - began);
        throw new Error("no");
      },
    });
    manager.last.messages.fail(new Error("connection lost"));
    await settle(20_000);
    const gaps = times.map((time, i) => time - (times[i - 1] ?? 0));
    assert.deepEqual(gaps.slice(0, 7), [50, 150, 350, 750, 1550, 3150, 4000]);
    await agent.close();
  });

  it("keeps the session when one status is of a task that is not its own", async () => {
    const { agent, manager, settle } = await start();
    manager.foreign.add("t1");
    manager.last.assignments[0]?.push(
      complete(update({ case: "task", value: task("t1") }), update({ case: "task", value: task("t2") })),
    );
    await settle();
    assert.equal(manager.sessions.length, 1);
    assert.equal(manager.updates.at(-1), "t2:RUNNING");
    await agent.close();
  });

  it("opens a new session when the host's description changes", async () => {
    const { agent, executor, manager, settle } = await start();
    executor.hostname = "w2";
    await settle(20_000);
    await settle(100);
    assert.equal(manager.sessions.length, 2);
    assert.equal(manager.last.request.description?.hostname, "w2");
    await agent.close();
  });

  it("takes no more work once it leaves, and removes what it has", async () => {
    const { agent, db, executor, manager, settle } = await start();
    const [stream] = manager.last.assignments;
    stream?.push(complete(update({ case: "task", value: task("t1") })));
    await settle();
    const left = agent.removeTasks();
    stream?.push(next(1, update({ case: "task", value: task("t2") })));
    await settle();
    await left;
    assert.deepEqual(executor.controllers.get("t1")?.calls.slice(3), [
      "wait cut",
      "shutdown",
      "remove all but volumes",
      "close",
    ]);
    assert.equal(executor.controllers.has("t2"), false);
    assert.deepEqual(db.load(), []);
    await agent.close();
  });

  const attachment = (id: string, init = {}) =>
    task(id, {
      serviceId: "",
      spec: { runtime: { case: "attachment", value: { containerId: "c1" } } },
      networks: [{ addresses: ["10.0.1.9/24"] }],
      ...init,
    });
  const request = { target: "side", addresses: [], containerId: "c1" };

  it("requests and releases an address for a container", async () => {
    const { agent, manager, settle } = await start();
    const [stream] = manager.last.assignments;
    stream?.push(complete());
    const asked = agent.attachNetwork(request);
    await settle();
    stream?.push(next(1, update({ case: "task", value: attachment("a1") })));
    const { attachmentId, task: assigned } = await asked;
    assert.equal(attachmentId, "a1");
    assert.deepEqual(assigned.networks[0]?.addresses, ["10.0.1.9/24"]);
    await settle();
    assert.equal(manager.updates.at(-1), "a1:RUNNING");
    await agent.detachNetwork("a1");
    await settle();
    assert.deepEqual(manager.detached, ["a1"]);
    assert.equal(manager.updates.at(-1), "a1:COMPLETE");
    await agent.close();
  });

  it("times out waiting for an address, and releases one that arrives late", async () => {
    const { agent, clock, manager, settle } = await start();
    const asked = assert.rejects(agent.attachNetwork({ ...request, addresses: ["10.0.1.9"] }), {
      message:
        "attaching to network failed, make sure your network options are correct and check manager logs: context deadline exceeded",
      hint: "Another container, a service or a node's load balancer may have 10.0.1.9.",
    });
    await settle();
    await clock.advanceAsync(20_000);
    await asked;
    await settle();
    assert.deepEqual(manager.detached, ["a1"]);
    await assert.rejects(agent.attachNetwork({ ...request, target: "nowhere" }), {
      code: "notFound",
      message: "Could not attach to network nowhere: rpc error: code = NotFound desc = network nowhere not found",
    });
    await agent.close();
  });

  it("retries an address request on the next manager when one is lost", async () => {
    const { agent, manager, settle } = await start();
    manager.beforeAttach = async (signal) => {
      await once(signal, "abort");
      throw new GrpcError(status.CANCELLED, "cancelled");
    };
    const asked = agent.attachNetwork(request);
    await settle();
    manager.beforeAttach = undefined;
    manager.last.messages.fail(new GrpcError(status.DEADLINE_EXCEEDED, "no heartbeat"));
    await settle(1_000);
    assert.deepEqual(manager.attached, ["a1"]);
    manager.last.assignments[0]?.push(complete(update({ case: "task", value: attachment("a1") })));
    assert.equal((await asked).attachmentId, "a1");
    await agent.close();
  });

  it("waits for a leader, and reports its absence on timeout", async () => {
    const { agent, manager, settle } = await start();
    const refusals = [
      new GrpcError(status.UNAVAILABLE, "Connection dropped"),
      new GrpcError(status.UNKNOWN, "node lost leader status"),
    ];
    manager.beforeAttach = () =>
      Promise.reject(refusals.shift() ?? new GrpcError(status.UNAVAILABLE, "The swarm does not have a leader."));
    const refused = assert.rejects(
      agent.attachNetwork(request),
      /Could not attach to network side: .*not have a leader/,
    );
    await settle(20_000);
    await refused;
    await agent.close();
  });

  it("releases unclaimed addresses, but none that is awaited or in use", async () => {
    const { agent, executor, manager, settle } = await start();
    Object.assign(executor, { isAttached: (id: string) => id === "used" });
    const [stream] = manager.last.assignments;
    stream?.push(complete());
    const asked = agent.attachNetwork(request);
    await settle();
    const ofAnother = { spec: { runtime: { case: "attachment", value: { containerId: "c2" } } } };
    const tasks = [attachment("lost"), attachment("unknown", ofAnother), attachment("used", ofAnother)];
    stream?.push(next(1, ...tasks.map((value) => update({ case: "task", value }))));
    await settle();
    assert.deepEqual(manager.detached, ["unknown"]);
    stream?.push(next(2, update({ case: "task", value: attachment("a1") })));
    await asked;
    await settle();
    assert.deepEqual(manager.detached, ["unknown", "lost"]);
    await agent.close();
  });

  it("retries pending releases after a restart", async () => {
    const { agent, manager } = await start([
      { task: attachment("kept", { status: { state: TaskState.RUNNING } }), removing: false },
      { task: attachment("ended", { status: { state: TaskState.COMPLETE } }), removing: false },
    ]);
    assert.deepEqual(manager.detached, ["ended"]);
    await agent.close();
  });
});
