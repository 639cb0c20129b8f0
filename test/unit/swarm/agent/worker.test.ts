/** The disk writes and event loop time that incoming tasks cost. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  AssignmentChange_AssignmentAction as Action,
  AssignmentsMessage_Type as Type,
} from "#proto/docker/swarmkit/dispatcher_pb.js";
import type { Task } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import type { Attachments } from "../../../../src/swarm/agent/attachments.ts";
import { Worker } from "../../../../src/swarm/agent/worker.ts";
import { memoryTaskDb } from "../../../support/memory-task-db.ts";
import { assignments, FakeExecutor, task } from "./support.ts";

function workerWith(onWrite: (task: Task) => void) {
  const worker = new Worker({
    executor: new FakeExecutor(),
    attachments: {} as Attachments,
    db: { ...memoryTaskDb(), put: onWrite },
    clock: systemClock,
    log: nullLogger,
    report: () => {},
    forget: () => {},
  });
  const assign = async (tasks: Task[]) => {
    const changes = tasks.map((value) => ({
      action: Action.UPDATE,
      assignment: { item: { case: "task" as const, value } },
    }));
    await worker.apply(assignments({ type: Type.COMPLETE, changes }));
    await new Promise(setImmediate);
  };
  return { assign, [Symbol.asyncDispose]: () => worker.close() };
}

test("a task is persisted on arrival, when idle and from STARTING on, but not when it is resent", async () => {
  const written: string[] = [];
  await using worker = workerWith(({ id, status }) => void written.push(`${id} ${TaskState[status?.state ?? 0]}`));
  await worker.assign([task("a")]);
  assert.deepEqual(written.splice(0), ["a ASSIGNED", "a STARTING", "a RUNNING"]);
  await worker.assign([task("a"), task("b", { desiredState: TaskState.READY })]);
  assert.deepEqual(written.splice(0), ["b ASSIGNED", "b READY"]);
  await worker.assign([task("a"), task("b")]);
  assert.deepEqual(written.splice(0), ["b READY", "b STARTING", "b RUNNING"]);
});

test("a write that failed on a full disk is retried when the task is resent", async () => {
  let last: TaskState | undefined;
  let isFull = true;
  await using worker = workerWith(({ status }) => {
    if (isFull && status?.state === TaskState.RUNNING) throw new Error("no space left on device");
    last = status?.state;
  });
  await worker.assign([task("a")]);
  isFull = false;
  await worker.assign([task("a")]);
  assert.equal(last, TaskState.RUNNING);
});

test("the worker yields to the event loop while adding and removing many tasks", async () => {
  let writes = 0;
  await using worker = workerWith(() => {
    writes++;
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
  });
  for (const tasks of [Array.from({ length: 60 }, (_, n) => task(`t${n}`)), []]) {
    writes = 0;
    const assigned = worker.assign(tasks);
    await new Promise(setImmediate);
    const first = writes;
    await assigned;
    assert.ok(first < writes / 2, `${first} of ${writes} writes in one turn`);
  }
});
