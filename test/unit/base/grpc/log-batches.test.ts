import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { BinaryWriter, WireType } from "@bufbuild/protobuf/wire";
import {
  LogContextSchema,
  LogMessageSchema,
  PublishLogsMessageSchema,
  type SubscribeLogsMessage,
  SubscribeLogsMessageSchema,
} from "#proto/docker/swarmkit/logbroker_pb.js";
import { bytesOf, decodeProtobuf } from "../../../../src/base/grpc/grpc.ts";

const context = create(LogContextSchema, { serviceId: "s", nodeId: "n", taskId: "t", slot: 0n });
const data = Buffer.from("é\n");
const messages = [
  { context, timestamp: { seconds: 1_800_000_000n, nanos: 999_999_999 }, stream: 2, data },
  { context, timestamp: { seconds: -1n, nanos: -1 }, data: Buffer.alloc(300), attrs: [{ key: "a" }, { value: "b" }] },
  { context: {}, timestamp: {} },
  { data },
  {},
];
const batch = create(PublishLogsMessageSchema, { subscriptionId: "id", messages, close: true, isHistory: true });
const libraryForm = (message: unknown) => toBinary(PublishLogsMessageSchema, message as typeof batch);

test("batches of log lines mean the same as to the protobuf library, in both directions", () => {
  assert.deepEqual(
    LogMessageSchema.fields.map(({ name }) => name),
    ["context", "timestamp", "stream", "data", "attrs"],
    "a new field needs code in log-batches.ts",
  );
  const expected = libraryForm(batch);
  const encoded = bytesOf(PublishLogsMessageSchema, batch);
  assert.deepEqual(libraryForm(fromBinary(PublishLogsMessageSchema, encoded)), expected);
  for (const bytes of [encoded, expected])
    assert.deepEqual(libraryForm(decodeProtobuf(PublishLogsMessageSchema, bytes)), expected);
});

test("a line with unknown fields or another order is read, and a truncated one is rejected", () => {
  const line = new BinaryWriter().tag(4, WireType.LengthDelimited).bytes(data).tag(99, WireType.Varint).uint32(1);
  const reordered = Buffer.concat([line.finish(), toBinary(LogMessageSchema, create(LogMessageSchema, { context }))]);
  const bytes = Buffer.from(new BinaryWriter().tag(2, WireType.LengthDelimited).bytes(reordered).finish());
  assert.deepEqual(decodeProtobuf(PublishLogsMessageSchema, bytes), fromBinary(PublishLogsMessageSchema, bytes));
  const whole = libraryForm(create(PublishLogsMessageSchema, { messages: messages.slice(0, 1) }));
  for (let length = 1; length < whole.length; length++)
    assert.throws(() => decodeProtobuf(PublishLogsMessageSchema, whole.subarray(0, length)), `${length} bytes`);
});

test("a task's IDs are encoded and decoded once for a batch, however its lines are interleaved", (t) => {
  const contexts = ["a", "b"].map((taskId) => create(LogContextSchema, { taskId }));
  const lines = Array.from({ length: 100 }, (_, index) => ({ context: contexts[index % 2], timestamp: {}, data }));
  const writes = t.mock.method(BinaryWriter.prototype, "string");
  const bytes = bytesOf(SubscribeLogsMessageSchema, create(SubscribeLogsMessageSchema, { messages: lines }));
  assert.equal(writes.mock.callCount(), 2);
  const decoded = decodeProtobuf(SubscribeLogsMessageSchema, bytes) as SubscribeLogsMessage;
  assert.deepEqual([decoded.messages.length, new Set(decoded.messages.map((line) => line.context)).size], [100, 2]);
});
