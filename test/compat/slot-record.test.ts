/** Stored slots: one whose task has exited permanently during an update, and one whose failover restarts its successor. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { create } from "@bufbuild/protobuf";
import { TaskSchema } from "#proto/docker/swarmkit/objects_pb.js";
import { TaskState } from "#proto/docker/swarmkit/types_pb.js";
import { hasFailedOver } from "../../src/swarm/manager/deciding/records/slot.ts";
import { storedInputs } from "../../src/swarm/manager/deciding/volumes/slot-volumes.ts";
import { readSlots } from "../../src/swarm/manager/deciding/plan/slots/scaling.ts";
import { UpdateRun } from "../../src/swarm/manager/deciding/plan/updates/update-run.ts";
import { ObjectTables } from "../../src/swarm/store/memory.ts";
import { decodeObject } from "../../src/swarm/store/objects.ts";

const read = (name: string) => readFileSync(new URL(`fixtures/${name}`, import.meta.url));

test("a stored slot is still finished, and its failure still counts towards the update", () => {
  const view = new ObjectTables();
  const service = decodeObject("service", read("slot-record-service-1.pb"), 1n);
  view.put("service", service);
  view.put("slot", decodeObject("slot", read("slot-record-1.pb"), 1n));
  const world = storedInputs(service, view, 0);
  const slots = readSlots(world);
  const run = UpdateRun.of(slots, world) ?? assert.fail("no update is under way");
  assert.deepEqual(
    slots.map((slot) => [slot.key, slot.phase, run.hasHadTurn(slot), run.hasFailed(slot)]),
    [
      ["1", "finished", true, true],
      ["2", "empty", false, false],
    ],
  );
  assert.equal(run.progress.total, 2);
});

test("a stored failover still names its tasks, and the task that its successor restarts", () => {
  const view = new ObjectTables();
  const record = decodeObject("slot", read("slot-record-2.pb"), 1n);
  const task = (id: string) =>
    create(TaskSchema, { id, serviceId: record.serviceId, slot: 1n, desiredState: TaskState.RUNNING });
  view.put("slot", record);
  view.put("task", task("successor"));
  assert.deepEqual([hasFailedOver(task("current"), view), hasFailedOver(task("successor"), view)], [true, false]);
  assert.deepEqual([record.restarts.successor, record.otherVersions.successor?.id], ["n2", "exited"]);
});
