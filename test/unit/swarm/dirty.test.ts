import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { NodeSchema, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { isDirty } from "../../../src/swarm/manager/orchestrator/task.ts";

const serviceIn = (zone: string) =>
  create(ServiceSchema, { spec: { task: { placement: { constraints: [`node.labels.zone==${zone}`] } } } });
const nodeIn = (zone: string) => create(NodeSchema, { spec: { annotations: { labels: { zone } } } });

test("a task comparison is cached until its service or node changes", () => {
  const spec = create(TaskSchema, { spec: {} }).spec;
  let reads = 0;
  const task = Object.defineProperty(create(TaskSchema), "spec", { get: () => ++reads && spec });
  const [service, node] = [serviceIn("east"), nodeIn("east")];
  assert.equal(isDirty(service, task, node), false);
  reads = 0;
  assert.equal(isDirty(service, task, node), false);
  assert.equal(reads, 0);
  const moved = nodeIn("west");
  assert.equal(isDirty(service, task, moved), true);
  assert.equal(isDirty(serviceIn("west"), task, moved), false);
});
