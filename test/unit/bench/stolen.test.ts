import assert from "node:assert/strict";
import { test } from "node:test";
import { watchStolen } from "../../../bench/support/cpu-steal.ts";

test("CPU steal is a share of non-idle time", () => {
  let stat = "cpu  100 0 50 1000 7 0 10 40 0 0\ncpu0 1 2 3\n";
  const stolen = watchStolen(() => stat);
  assert.equal(stolen(), 0);
  stat = "cpu  150 0 70 9000 99 0 15 65 0 0\ncpu0 1 2 3\n";
  assert.equal(stolen(), 0.25);
});
