/** The migration of what Docker and leaders before 0.6 did not store. rollouts.test.ts has the rollout's record. */
import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { ClusterSchema, NodeSchema, ServiceSchema, TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import {
  RestartPolicy_RestartCondition,
  TaskState,
  UpdateStatus_UpdateState,
} from "#proto/docker/swarmkit/types_pb.js";
import { nullLogger } from "../../../../../../src/base/log.ts";
import { systemClock } from "../../../../../../src/base/time/clock.ts";
import { lastHolder } from "../../../../../../src/swarm/manager/deciding/records/slot.ts";
import { isUpdateWaiting } from "../../../../../../src/swarm/manager/deciding/records/update-status.ts";
import { FirstTerm } from "../../../../../../src/swarm/manager/host/first-term.ts";
import { missingSlotRecords } from "../../../../../../src/swarm/manager/deciding/migrations/slot-records.ts";
import { schemaVersionAfter, storedSchemaVersion } from "../../../../../../src/swarm/specs/schema-version.ts";
import { MemoryBackend } from "../../../../../../src/swarm/store/memory-backend.ts";
import { ObjectStore } from "../../../../../../src/swarm/store/store.ts";
import { swarmOf } from "../../../support/changes.ts";
import { container } from "../../../support/moves.ts";

const { UPDATING, ROLLBACK_COMPLETED } = UpdateStatus_UpdateState;

/** The service and its tasks as a new leader's loops find them. */
async function migrated(
  fields: MessageInitShape<typeof ServiceSchema>,
  tasks: MessageInitShape<typeof TaskSchema>[] = [],
) {
  const store = await ObjectStore.open(new MemoryBackend(), systemClock, nullLogger);
  await store.update((tx) => {
    tx.create("cluster", create(ClusterSchema, { id: "c" }));
    tx.create("node", create(NodeSchema, { id: "older", managerStatus: {} }));
    tx.create("service", { ...create(ServiceSchema, fields), id: "s" });
    for (const [at, task] of tasks.entries())
      tx.create("task", { ...create(TaskSchema, task), id: `t${at}`, serviceId: "s", slot: 1n });
  });
  const stateDir = mkdtempSync(join(tmpdir(), "skein-first-term-"));
  await new FirstTerm({ stateDir, clock: systemClock, log: nullLogger }, { forks: {} } as never).prepare(store);
  rmSync(stateDir, { recursive: true });
  const { view } = store;
  store.close();
  assert.deepEqual([...missingSlotRecords(view)], [], "nothing remains");
  assert.equal(storedSchemaVersion(view), schemaVersionAfter("volumes"), "it waits for no manager");
  return { service: view.get("service", "s") ?? assert.fail("no service"), tasks: view.tasksOfService("s") };
}

for (const used of [1, 2]) {
  test(`a slot that has used ${used} of 2 attempts under Docker gets only the rest`, async (t) => {
    const world = await swarmOf(t, ["n1"]);
    const restart = { condition: RestartPolicy_RestartCondition.ANY, maxAttempts: 2n };
    const { id } = await world.deploy("web", 1, container({}, { restart }));
    const crash = async () => {
      await world.end(world.running(id)[0]?.id ?? assert.fail("no task runs"));
      await world.run(20_000);
    };
    for (let attempt = 0; attempt < used; attempt++) await crash();
    await world.upgradeFrom((tx) => {
      for (const stored of tx.tasksOfService(id)) tx.update("task", { ...stored, restarts: undefined });
    });
    for (let attempt = used; attempt <= 2; attempt++) await crash();
    assert.deepEqual(world.wanted(id), []);
  });
}

test("the record of a failed fetch that 0.5 stored without a mark is not the slot's last task", async () => {
  const rejected = { state: TaskState.REJECTED, message: "preparing" };
  const { tasks } = await migrated({}, [{ status: { ...rejected, appliedBy: "manager" } }, { status: rejected }]);
  assert.equal(lastHolder(tasks)?.id, "t0");
});

test("an update that waits according to its message continues to wait", async () => {
  const waits = async (status: object) =>
    isUpdateWaiting((await migrated({ updateStatus: { state: UPDATING, ...status } })).service);
  assert.equal(await waits({ message: "update waiting for db" }), true);
  assert.equal(await waits({ message: "update in progress" }), false);
  assert.equal(await waits({ message: "update waiting for a.1 to be moved", waiting: false }), false);
});

test("an automatic rollback gets the task that failed as its cause, and a manual one gets none", async () => {
  const failed = { specVersion: { index: 2n }, status: { state: TaskState.FAILED, err: "exit 1" } };
  const automatic = { specVersion: { index: 1n }, updateStatus: { state: ROLLBACK_COMPLETED } };
  const { failure } = (await migrated(automatic, [failed])).service.updateStatus ?? {};
  assert.deepEqual([failure?.taskId, failure?.error], ["t0", "exit 1"]);
  const manual = await migrated({ ...automatic, previousSpec: {} }, [failed]);
  assert.equal(manual.service.updateStatus?.failure, undefined);
});
