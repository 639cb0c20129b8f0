/** The log lines in the report of a failed release. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { LogMessageSchema } from "#proto/docker/swarmkit/logbroker_pb.js";
import { SecretSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { lastLinesOf } from "../../../../src/api/swarm/last-lines.ts";

const value = { env: ["API_TOKEN=from-variable"], secrets: [{ secretId: "s1", secretName: "key" }] };
const task = create(TaskSchema, { id: "t1", spec: { runtime: { case: "container", value } } });
const control = {
  secret: () => create(SecretSchema, { spec: { data: Buffer.from("from-file\n") } }),
  async *logs() {
    const parts = ["postgres://app:from-url@db\r\n", "\tfrom-variable from-", "file\n"];
    yield parts.map((part) => create(LogMessageSchema, { data: Buffer.from(part) }));
    throw new Error("the node is down");
  },
};

test("secrets, credentials in variables and passwords in URLs are redacted, also in an incomplete log", async () => {
  assert.deepEqual(await lastLinesOf(control, task), {
    lastLines: ["postgres://app:[redacted]@db", "\t[redacted] [redacted]"],
    logError: "the node is down",
  });
});

test("a log is withheld if one of its task's secrets is unknown", () =>
  assert.rejects(lastLinesOf({ ...control, secret: () => undefined }, task), /cannot be redacted/));
