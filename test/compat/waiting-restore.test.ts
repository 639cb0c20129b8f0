/** The stored cluster while one restore waits for a live backup, and another slot for its first restore. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { isHeldPin } from "../../src/swarm/manager/deciding/records/volume.ts";
import { decodeObject } from "../../src/swarm/store/objects.ts";

test("a stored restore keeps the job that it waits for, and a slot that never started keeps its hold", () => {
  const cluster = decodeObject("cluster", readFileSync(new URL("fixtures/waiting-restore-1.pb", import.meta.url)), 1n);
  assert.equal(cluster.volumeMoves[0]?.awaitedJob, "dump");
  assert.deepEqual(cluster.volumePins.map(isHeldPin), [false, true]);
});
