/** The series of the charts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { chartSeries, stretchesOf } from "../../../console/stats.ts";
import type { ServiceStats } from "../../../src/diagnostics/stats/types.ts";

test("a stack's chart sums its services, weights their response times, and keeps gaps", () => {
  const periods = [0, 1, 2].map((at) => ({ at, seconds: 10 }));
  const gap = { cpu: null, requests: null, responseMs: null };
  const services = [
    { points: [{ cpu: 1, requests: 90, responseMs: 10 }, gap, { cpu: 0, requests: 0, responseMs: null }] },
    { points: [{ cpu: 2, requests: 10, responseMs: 110 }, gap, gap] },
  ] as unknown as ServiceStats[];
  const charts = Object.fromEntries(chartSeries(periods, services).map(({ title, values }) => [title, values]));
  assert.partialDeepStrictEqual(charts, {
    CPU: [3, null, 0],
    Requests: [10, null, 0],
    "Response time": [20, null, null],
  });
  assert.deepEqual(stretchesOf([null, 3, 0, null, 0]), [[1, 2], [4]]);
});
