/** The REPLICAS column. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { serviceStatuses } from "../../../../src/swarm/status/service-status.ts";

const task = (id: string, serviceId: string, desiredState: TaskState, state: TaskState) =>
  create(TaskSchema, { id, serviceId, desiredState, status: { state } });

test("a job's desired count is its concurrency limit, even when all tasks are done", () => {
  const spec = { mode: { case: "replicatedJob", value: { maxConcurrent: 2n, totalCompletions: 4n } } } as const;
  const tasks = ["1", "2", "3"].map((id) => task(id, "j", TaskState.COMPLETE, TaskState.COMPLETE));
  const running = task("4", "j", TaskState.COMPLETE, TaskState.RUNNING);
  const of = (...all: typeof tasks) => serviceStatuses([create(ServiceSchema, { id: "j", spec })], all, []).get("j");
  assert.deepEqual(of(...tasks, running), { RunningTasks: 1, DesiredTasks: 2, CompletedTasks: 3 });
  const done = { ...running, status: tasks[0]?.status };
  assert.deepEqual(of(...tasks, done), { RunningTasks: 0, DesiredTasks: 2, CompletedTasks: 4 });
});

test("stopping tasks do not raise a global service's running count above its desired count", () => {
  const { RUNNING, SHUTDOWN } = TaskState;
  const services = [
    create(ServiceSchema, { id: "g", spec: { mode: { case: "global", value: {} } } }),
    create(ServiceSchema, { id: "r", spec: { mode: { case: "replicated", value: { replicas: 1n } } } }),
  ];
  const tasks = [
    task("1", "g", RUNNING, RUNNING),
    task("2", "g", SHUTDOWN, RUNNING),
    task("3", "r", RUNNING, RUNNING),
    task("4", "r", SHUTDOWN, RUNNING),
  ];
  const statuses = serviceStatuses(services, tasks, []);
  assert.deepEqual(statuses.get("g"), { RunningTasks: 1, DesiredTasks: 1, CompletedTasks: 0 });
  assert.deepEqual(statuses.get("r"), { RunningTasks: 2, DesiredTasks: 1, CompletedTasks: 0 });
});

test("a global job that has completed twice on a node desires no task", () => {
  const service = create(ServiceSchema, { id: "j", spec: { mode: { case: "globalJob", value: {} } } });
  const { COMPLETE, RUNNING, SHUTDOWN } = TaskState;
  const done = [task("1", "j", SHUTDOWN, COMPLETE), task("2", "j", COMPLETE, COMPLETE)];
  const of = (...tasks: typeof done) => serviceStatuses([service], tasks, []).get("j");
  assert.deepEqual(of(...done), { RunningTasks: 0, DesiredTasks: 0, CompletedTasks: 2 });
  assert.deepEqual(of(...done, task("3", "j", COMPLETE, RUNNING)), {
    RunningTasks: 1,
    DesiredTasks: 1,
    CompletedTasks: 2,
  });
});
