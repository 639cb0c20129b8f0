/** A stored slot whose task has exited permanently during an update, and that update's service. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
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
