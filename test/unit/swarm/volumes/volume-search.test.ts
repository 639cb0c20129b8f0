/** Which of the nodes' volumes a first pin may choose. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type } from "#proto/docker/swarmkit/types_pb.js";
import { candidateCopies } from "../../../../src/swarm/volumes/volume-search.ts";

function candidates(bytesByNode: Record<string, number>): string[] {
  const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];
  const task = create(TaskSchema, { spec: { runtime: { case: "container", value: { mounts } } } });
  const answers = Object.entries(bytesByNode).map(([id, bytes]) => {
    const volume = { name: "data", dataId: "", generation: 0, files: { bytes, ageMs: 0, isPartial: false } };
    return { node: create(NodeSchema, { id }), volumes: new Map([["data", volume]]) };
  });
  return candidateCopies(task, { answers, unanswered: [] }, [], []).map(({ node }) => node.id);
}

test("a volume with only empty files is a candidate only if no other has content", () => {
  assert.deepEqual(candidates({ a: 0, b: 3 }), ["b"]);
  assert.deepEqual(candidates({ a: 0 }), ["a"]);
});
