/** The ports of a start-first handover, as managers and agents store them with a task. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { decodeObject } from "../../src/swarm/store/objects.ts";

test("a stored task keeps the ports of its handover", () => {
  const task = decodeObject("task", readFileSync(new URL("fixtures/closed-ports-1.pb", import.meta.url)), 1n);
  assert.deepEqual([task.awaitedPorts, task.successorPorts, task.status?.closedPorts], [[443], [80, 8080], [8080]]);
});
