import assert from "node:assert/strict";
import { test } from "node:test";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { sharedTimer } from "../../../../src/base/time/shared-timer.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function setUp() {
  const clock = new VirtualClock();
  let ticks = 0;
  const every = sharedTimer({
    tickMs: 500,
    steady: () => clock.steady(),
    every: (ms, fn) =>
      clock.every(ms, () => {
        ticks++;
        fn();
      }),
  });
  return { clock, every, ticks: () => ticks };
}

test("jobs start at the nearest tick and keep their periods", () => {
  const { clock, every } = setUp();
  const calls: Record<string, number[]> = { first: [], early: [], late: [] };
  const start = (name: string, ms: number) => every(ms, () => calls[name]?.push(clock.now()));
  start("first", 1_000);
  clock.advance(200);
  start("early", 2_000);
  clock.advance(100);
  start("late", 1_500);
  clock.advance(4_000);
  assert.deepEqual(calls, { first: [1_000, 2_000, 3_000, 4_000], early: [2_000, 4_000], late: [2_000, 3_500] });
});

test("a job may cancel another in the same tick, and the timer runs only while there are jobs", () => {
  const { clock, every, ticks } = setUp();
  const calls: string[] = [];
  const cancelA = every(500, () => {
    calls.push("a");
    cancelB();
    cancelA();
  });
  const cancelB = every(500, () => calls.push("b"));
  clock.advance(5_000);
  assert.deepEqual([calls, ticks()], [["a"], 1]);
  every(500, () => calls.push("c"));
  cancelA();
  clock.advance(1_000);
  assert.deepEqual(calls, ["a", "c", "c"]);
});

test("the system clock's periodic jobs use one timer", (t) => {
  const timers = () => process.getActiveResourcesInfo().filter((kind) => kind === "Timeout").length;
  const before = timers();
  for (const ms of [500, 1_000, 2_000, 30_000]) t.after(systemClock.every(ms, () => {}));
  assert.equal(timers(), before + 1);
});
