/** When a pending task keeps the data location that it has inherited. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { type Task, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { Mount_Type, TaskState } from "#proto/docker/swarmkit/types_pb.js";
import {
  dataLocationOf,
  locationForVersion,
  withCurrentLocation,
} from "../../../src/swarm/manager/data/placement/predecessor.ts";

const mounts = [{ type: Mount_Type.VOLUME, source: "data", target: "/data" }];

function taskOn(nodeId: string, state: TaskState, at: number): Task {
  return create(TaskSchema, {
    id: `task-${at}`,
    nodeId,
    meta: { createdAt: timestampFromMs(at), updatedAt: timestampFromMs(at) },
    spec: { runtime: { case: "container", value: { mounts } } },
    status: { state },
  });
}

/** The node for a task that was planned after the tasks `then`, once they have become `now`. */
function homeOf(then: Task[], now: Task[], at: number) {
  const task = taskOn("", TaskState.PENDING, at);
  task.dataLocation = locationForVersion(dataLocationOf(then, at), task, then);
  const { nodeId } = withCurrentLocation(task, () => now, at).dataLocation ?? {};
  assert.equal(dataLocationOf([...now, task], at)?.nodeId, nodeId);
  return nodeId;
}

const first = taskOn("n1", TaskState.COMPLETE, 1_000);

test("a predecessor that runs later moves the location, even if the clock was set back", () => {
  const then = [first, taskOn("n2", TaskState.ASSIGNED, 2_000)];
  assert.equal(homeOf(then, [first, taskOn("n2", TaskState.COMPLETE, 2_000)], 60_000), "n2");
});

test("a deleted predecessor brings no older location back, however recent that is", () => {
  assert.equal(homeOf([first, taskOn("n2", TaskState.RUNNING, 2_000)], [first], 3_000), "n2");
});
