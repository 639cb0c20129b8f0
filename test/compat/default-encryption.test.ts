/** A swarm keeps its default encryption, and one from before that field has none. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fromBinary } from "@bufbuild/protobuf";
import { ClusterSchema } from "#proto/docker/swarmkit/objects_pb.js";

test("the stored default encryption is read", () => {
  const isEncrypting = (hex: string) => fromBinary(ClusterSchema, Buffer.from(hex, "hex")).wireguardByDefault;
  assert.deepEqual(["0a0161b04f01", "0a0161"].map(isEncrypting), [true, false]);
});
