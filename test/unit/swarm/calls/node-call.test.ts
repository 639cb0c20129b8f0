import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { checkCalls } from "../../../../src/swarm/calls/check-calls.ts";
import { imageCalls } from "../../../../src/swarm/calls/image-calls.ts";
import { encodeCall, nodeCaller } from "../../../../src/swarm/calls/node-call.ts";
import { volumeCalls } from "../../../../src/swarm/calls/volume-calls.ts";

test("a call's fields stay text in its path and its query", () => {
  const removal = encodeCall(volumeCalls.removeOldCopy, { id: "a/b", volume: ":id?" });
  assert.equal(removal.path, "/skein/v1/transfers/old-copies/a%2Fb/%3Aid%3F");
  assert.equal(removal.body, undefined);
  assert.equal(encodeCall(imageCalls.tag, { name: "a&b=c" }).path, "/skein/v1/images/tag?name=a%26b%3Dc");
});

test("a protobuf message travels in base64, and a malformed one is refused", () => {
  const request = { task: create(TaskSchema, { id: "t" }), fetch: true, incoming: [] };
  const { body, timeoutMs } = encodeCall(checkCalls.task, request);
  assert.deepEqual(body, { ...request, task: "CgF0" });
  assert.equal(timeoutMs, 0);
  assert.deepEqual(checkCalls.task.request.parse(body), request);
  assert.throws(() => checkCalls.task.request.parse({ ...request, task: "Cgk=" }), /must be a Task message/);
});

test("a response of another type is refused", async () => {
  assert.equal(await nodeCaller(async () => 7)(imageCalls.clock, {}), 7);
  await assert.rejects(nodeCaller(async () => "7")(imageCalls.clock, {}), /invalid format/);
});
