import assert from "node:assert/strict";
import { test } from "node:test";
import { netCounters, parsePs, systemCpuNs } from "../../../../src/engine/containers/stats.ts";

test("statistics from /proc and ps", () => {
  assert.equal(systemCpuNs("cpu  1 2 3 4 5 6 7 8 9 10\ncpu0 1 1"), 36e7);
  const counters = netCounters("head\nhead\n  lo: 1 1 0 0 0 0 0 0 1 1\neth0: 10 1 2 3 0 0 0 0 20 2 4 5 0 0 0 0\n");
  assert.deepEqual(Object.keys(counters), ["eth0"]);
  assert.equal(counters.eth0?.tx_bytes, 20);
  assert.deepEqual(parsePs("UID PID CMD\nroot 1 a b c\nroot 2 x\n", new Set([1])), {
    Titles: ["UID", "PID", "CMD"],
    Processes: [["root", "1", "a b c"]],
  });
});
