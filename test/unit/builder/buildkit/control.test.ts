import assert from "node:assert/strict";
import { test } from "node:test";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { timestampMs } from "@bufbuild/protobuf/wkt";
import { DiskUsageRequestSchema, PruneRequestSchema, UsageRecordSchema } from "#proto/docker/buildkit/control_pb.js";
import { controlService } from "../../../../src/builder/buildkit/control.ts";

test("a cache record with sub-millisecond timestamps can be encoded", async () => {
  const record = {
    id: "a",
    kind: "exec.cachemount",
    description: "",
    size: 1,
    parents: [],
    usageCount: 1,
    inUse: false,
    shared: false,
    createdAt: 1_790_000_000_123.4568,
    lastUsedAt: 1_790_000_001_999.9,
  };
  const control = controlService({ cache: { list: async () => [record], prune: async () => [record] } } as never);
  const context = {} as never;
  const responses = [
    ...((await control.diskUsage(create(DiskUsageRequestSchema), context)).record ?? []),
    ...(await Array.fromAsync(control.prune(create(PruneRequestSchema), context))),
  ];
  const times = responses.map((one) => {
    const heard = fromBinary(UsageRecordSchema, toBinary(UsageRecordSchema, create(UsageRecordSchema, one)));
    return [heard.createdAt, heard.lastUsedAt].map((time) => time && timestampMs(time));
  });
  const whole = [1_790_000_000_123, 1_790_000_001_999];
  assert.deepEqual(times, [whole, whole]);
});
