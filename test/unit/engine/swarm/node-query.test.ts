import assert from "node:assert/strict";
import { createServer, type RequestListener } from "node:http";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { NodeStatus_State } from "#proto/docker/swarmkit/types_pb.js";
import { connectionPair } from "../../../../src/base/net/connection-pair.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { queryNode, queryNodes } from "../../../../src/engine/swarm/node-query.ts";
import { VERSION } from "../../../../src/engine/version.ts";

const responds =
  (status: number, version: string, body: string): RequestListener =>
  (_, response) =>
    response.writeHead(status, { server: `Skein/${version} Docker/28 (linux)` }).end(body);

test("each way in which a node can fail has its own outcome, whatever its message says", async () => {
  const behaviours: Record<string, RequestListener> = {
    ok: responds(200, VERSION, "7"),
    "older: no route": responds(404, "0.1.0", '{"message":"Seite fehlt"}'),
    "older: not remote": responds(403, "0.2.0", "no"),
    "failed: same version": responds(404, VERSION, '{"message":"only available on this node\'s local socket"}'),
    "failed: error": responds(500, "0.2.0", "{}"),
    "failed: garbage": responds(200, VERSION, "<html>"),
    "failed: huge": responds(200, VERSION, `"${"x".repeat(17 << 20)}"`),
    docker: () => assert.fail("a Docker node has no tunnel"),
    down: () => assert.fail("a node that is down is not asked"),
    timeout: () => {},
  };
  const nodes = Object.keys(behaviours).map((id) =>
    create(NodeSchema, {
      id,
      status: { state: id === "down" ? NodeStatus_State.DOWN : NodeStatus_State.READY },
      description: { engine: { plugins: id === "docker" ? [] : [{ type: "Manager", name: "skein" }] } },
    }),
  );
  const control = {
    async connect(id: string) {
      const [here, there] = connectionPair();
      createServer(behaviours[id]).emit("connection", there);
      return here;
    },
  };
  const query = { control, clock: systemClock, path: "/", parse: Number };
  const outcomes = await queryNodes(nodes, (node) =>
    queryNode(node, { ...query, timeoutMs: node.id === "timeout" ? 20 : 60_000 }),
  );
  assert.deepEqual(
    outcomes.map((one) => ("value" in one ? one.value : one.failure.reason)),
    nodes.map(({ id }) => (id === "ok" ? 7 : id.split(":")[0])),
  );
});
