/** The scheduler avoids nodes with disk pressure, and no task is worse off for it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { NodeSchema, type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import type { TaskSpecSchema } from "#proto/docker/swarmkit/specs_pb.js";
import { NodeStatus_State, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { nodesWithDiskPressure, diskPressurePlugin } from "../../../../../../src/swarm/status/conditions.ts";
import { placeAvoidingPressure } from "../../../../../../src/swarm/manager/deciding/scheduler/disk-pressure.ts";
import { NodeInfo } from "../../../../../../src/swarm/manager/deciding/scheduler/nodes.ts";

/** Those whose name begins with "full" have disk pressure. */
const node = (id: string, state = NodeStatus_State.READY) =>
  create(NodeSchema, {
    id,
    spec: {},
    status: { state },
    description: { hostname: id, engine: { plugins: id.startsWith("full") ? [diskPressurePlugin] : [] } },
  });
const nodes = (...ids: string[]) => ids.map((id) => new NodeInfo(node(id)));

type Spec = MessageInitShape<typeof TaskSpecSchema>;
const tasks = (count: number, spec: Spec = {}) =>
  Array.from({ length: count }, (_, n) =>
    create(TaskSchema, { id: `t${n}`, serviceId: "s", slot: BigInt(n + 1), desiredState: TaskState.RUNNING, spec }),
  );

function placed(list: readonly Task[], all: NodeInfo[]) {
  const { placements, unplaced, explanation } = placeAvoidingPressure(list, all, 0);
  return [...placements.map(({ nodeId }) => nodeId).sort(), ...unplaced.map(() => explanation)];
}

test("other nodes get all tasks, also against a spread preference", () => {
  assert.deepEqual(placed(tasks(4), nodes("full", "a", "b")), ["a", "a", "b", "b"]);
  const zones = nodes("full", "a");
  for (const { node } of zones) Object.assign(node.description?.engine?.labels ?? {}, { zone: node.id });
  const preferences = [{ preference: { case: "spread", value: { spreadDescriptor: "engine.labels.zone" } } } as const];
  assert.deepEqual(placed(tasks(2, { placement: { preferences } }), zones), ["a", "a"]);
});

test("a task that no other node takes is placed as without pressure", () => {
  assert.deepEqual(placed(tasks(1, { placement: { constraints: ["node.id==full"] } }), nodes("full", "a")), ["full"]);
  assert.deepEqual(placed(tasks(2), nodes("full-1", "full-2")), ["full-1", "full-2"]);
  assert.deepEqual(placed(tasks(3, { placement: { maxReplicas: 1n } }), nodes("full", "a")), [
    "a",
    "full",
    "no suitable node (max replicas per node limit exceed)",
  ]);
});

test("a node where the service keeps failing comes after one with disk pressure", () => {
  const [task = assert.fail()] = tasks(1);
  const all = nodes("a", "full");
  for (let failures = 0; failures < 5; failures++) all[0]?.failed(task, 0);
  assert.deepEqual(placed([task], all), ["full"]);
});

test("managers warn of ready nodes only", () => {
  assert.deepEqual(nodesWithDiskPressure([node("a"), node("full-1"), node("full-2", NodeStatus_State.DOWN)]), [
    node("full-1"),
  ]);
});
