import assert from "node:assert/strict";
import { test } from "node:test";
import { parseBlkio, parseFlat, parseIoStat, throttlingOf } from "../../../src/runtime/stats.ts";

test("cgroup statistics are parsed", () => {
  assert.deepEqual(parseFlat("cache 12\nrss 3\n\nbad\n"), { cache: 12, rss: 3 });
  assert.deepEqual(parseBlkio("8:0 Read 4096\n8:0 Total 4096\nTotal 4096\n")[0], {
    major: 8,
    minor: 0,
    op: "read",
    value: 4096,
  });
  const held = { periods: 9, throttledPeriods: 4, throttledNs: 5000 };
  assert.deepEqual(throttlingOf(parseFlat("nr_periods 9\nnr_throttled 4\nthrottled_time 5000")), held);
  assert.deepEqual(throttlingOf(parseFlat("usage_usec 1\nnr_periods 9\nnr_throttled 4\nthrottled_usec 5")), held);
  assert.deepEqual(throttlingOf({}), { periods: 0, throttledPeriods: 0, throttledNs: 0 });
  assert.deepEqual(parseIoStat("8:16 rbytes=5 wbytes=6 rios=1 wios=2 dbytes=0 dios=0"), [
    { major: 8, minor: 16, op: "read", value: 5 },
    { major: 8, minor: 16, op: "write", value: 6 },
  ]);
});
