import assert from "node:assert/strict";
import { test } from "node:test";
import { parseSignal } from "../../../../../src/engine/containers/lifecycle/signals.ts";

test("signals by name and number", () => {
  assert.deepEqual(["KILL", "sigterm", "15", "RTMIN+1"].map(parseSignal), [9, 15, 15, 35]);
  assert.throws(() => parseSignal("NOPE"), /invalid signal: NOPE/);
  assert.throws(() => parseSignal("99"), /invalid signal: 99/);
});
