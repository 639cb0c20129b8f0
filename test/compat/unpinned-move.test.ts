/** The stored cluster just after a drain has committed the move of an unpinned slot, and a restore that lost its node. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { decodeObject } from "../../src/swarm/store/objects.ts";

const read = (name: string) => readFileSync(new URL(`fixtures/${name}`, import.meta.url));

test("a stored move keeps its consent, and where its unpinned slot must start", () => {
  const [move] = decodeObject("cluster", read("unpinned-move-1.pb"), 1n).volumeMoves;
  assert.ok(move?.discardNested);
  assert.deepEqual([move.unplacedSlots, move.targetNodeId], [[`${move.serviceId}.1`], "w2"]);
});

test("a stored restore that lost its node is still not retried", () => {
  assert.equal(decodeObject("task", read("lost-restore-1.pb"), 1n).noRetry, true);
});
