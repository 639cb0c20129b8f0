// @isolated
/** The system clock with durations that do not fit Node.js's timers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/base/time/clock.ts";

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

test("delays and periods above 24.8 days end on their day, and can be cancelled at any time", (t) => {
  t.mock.timers.enable({ apis: ["setTimeout", "setInterval", "Date"] });
  const calls: string[] = [];
  const record = (name: string) => () => calls.push(`${name} ${Math.floor(Date.now() / DAY_MS)}`);
  systemClock.after(80 * DAY_MS, record("after"));
  systemClock.after(Number.POSITIVE_INFINITY, record("never"));
  systemClock.after(40 * DAY_MS, systemClock.after(50 * DAY_MS, record("cancelled")));
  systemClock.after(89 * DAY_MS, systemClock.every(30 * DAY_MS + 1, record("every")));
  while (Date.now() < 365 * DAY_MS) t.mock.timers.tick(HOUR_MS);
  assert.deepEqual(calls, ["every 30", "every 60", "after 80"]);
});
