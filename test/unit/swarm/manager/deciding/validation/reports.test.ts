import assert from "node:assert/strict";
import { createServer, type RequestListener } from "node:http";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { LogMessageSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { ClusterSchema, NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { call, type EngineAddress, lines } from "../../../../../../src/base/engine-client.ts";
import { connectionPair } from "../../../../../../src/base/net/connection-pair.ts";
import { systemClock } from "../../../../../../src/base/time/clock.ts";
import { isProven, withProof } from "../../../../../../src/swarm/manager/deciding/records/proofs.ts";
import { validLogMessages } from "../../../../../../src/swarm/manager/deciding/validation/reports.ts";
import { WriteBudget } from "../../../../../../src/swarm/manager/common/write-budget.ts";
import { ObjectTables } from "../../../../../../src/swarm/store/memory.ts";
import { KnownCopies } from "../../../../../../src/swarm/volumes/copies.ts";

const identity = { name: "data", dataId: "id", generation: 2 };

function swarmWith(caKey: string, manager = ""): ObjectTables {
  const view = new ObjectTables();
  view.put(
    "cluster",
    create(ClusterSchema, { id: "c", rootCa: { caKey: Buffer.from(caKey), joinTokens: { manager } } }),
  );
  return view;
}

test("a proof is valid only for its own statement, and only until the CA is rotated", () => {
  for (const view of [swarmWith("key"), swarmWith("", "the token of a swarm with an external CA")]) {
    const copy = { ...withProof(identity, false, view), tombstone: false };
    assert.ok(isProven(copy, view));
    for (const change of [{ name: "x" }, { dataId: "x" }, { generation: 3 }, { tombstone: true }, { proof: "" }]) {
      assert.equal(isProven({ ...copy, ...change }, view), false, JSON.stringify(change));
    }
    assert.equal(isProven(copy, swarmWith("rotated")), false);
  }
});

test("a claim without proof does not supersede a volume that has no pin", () => {
  const description = { engine: { plugins: [{ type: "Feature", name: "volume-identity" }] } };
  const nodes = [identity, { ...identity, generation: 3, unproven: true }].map((copy, index) =>
    create(NodeSchema, { id: `w${index}`, description, volumeCopies: [copy] }),
  );
  assert.deepEqual(
    new KnownCopies(nodes, []).all.map(({ node, status }) => `${node.id} ${status}`),
    ["w0 unpinned"],
  );
});

test("log lines for another node's task are dropped, and so are impossible times", () => {
  const view = new ObjectTables();
  for (const id of ["w1", "w2"]) view.put("task", create(TaskSchema, { id, nodeId: id }));
  const messages = ["w1", "w2"].map((taskId) =>
    create(LogMessageSchema, { context: { nodeId: "w1", taskId }, timestamp: { seconds: 2n ** 60n } }),
  );
  assert.deepEqual(validLogMessages(messages, "w1", view), [{ ...messages[0], timestamp: undefined }]);
});

test("each node has its own budget of writes, which refills", () => {
  let now = 0;
  const budget = new WriteBudget({ ...systemClock, steady: () => now });
  budget.spend("w1", 63 << 20);
  assert.deepEqual([budget.trySpend("w1", 2 << 20), budget.trySpend("w2", 2 << 20)], [false, true]);
  now += 10_000;
  assert.ok(budget.trySpend("w1", 2 << 20));
});

/** A node as the console reaches it, through a manager. */
function nodeThat(respond: RequestListener): EngineAddress {
  const manager = createServer().on("upgrade", (_request, socket) => {
    socket.write("HTTP/1.1 101 Upgraded\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
    createServer(respond).emit("connection", socket);
  });
  const connect = async () => {
    const [client, server] = connectionPair();
    manager.emit("connection", server);
    return client;
  };
  return { kind: "node", node: "w1", via: { kind: "tunnel", node: "m1", connect } };
}

test("a node's response is limited in size and time", async () => {
  const flooding = nodeThat((_request, response) => response.end(Buffer.alloc(17 << 20, " ")));
  await assert.rejects(call(flooding, { path: "/" }), /too large/);
  await assert.rejects(Array.fromAsync(lines(flooding, "/", new AbortController().signal)), /too large/);
  const stalling = nodeThat((_request, response) => response.write("["));
  await assert.rejects(call(stalling, { path: "/", timeoutMs: 100 }), /timed out/);
});
