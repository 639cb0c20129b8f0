import assert from "node:assert/strict";
import { test } from "node:test";
import { parseSize } from "../../../src/engine/values.ts";

test("sizes", () => {
  assert.deepEqual(["10m", "1k", "5", "1.5g"].map(parseSize), [10485760, 1024, 5, 1610612736]);
  assert.throws(() => parseSize("x"), /invalid size/);
});
