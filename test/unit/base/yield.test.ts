import assert from "node:assert/strict";
import { test } from "node:test";
import { inParallel } from "../../../src/base/async.ts";
import { createYielder, createTickQueue } from "../../../src/base/yield.ts";

test("jobs that share a yielder pause together: the event loop waits for one slice, not for one of each job", async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const breathe = createYielder();
  const turnsAt = [0];
  let nextTurn = setImmediate(function turn() {
    turnsAt.push(now);
    nextTurn = setImmediate(turn);
  });
  await inParallel(Array.from({ length: 400 }), 4, async () => {
    await breathe();
    now++;
  });
  clearImmediate(nextTurn);
  const waits = turnsAt.map((at, index) => (turnsAt[index + 1] ?? now) - at);
  // A slice has 8 ms, and each of the 4 jobs may have begun one more step of 1 ms.
  assert.ok(Math.max(...waits) <= 12, `the event loop waited for ${waits} ms`);
  assert.ok(waits.length <= 400 / 8 + 1, `${waits.length} pauses, although a slice has 8 ms`);
});

test("an abort stops all jobs that share a yielder", async () => {
  const given = new AbortController();
  const breathe = createYielder(given.signal);
  given.abort(new Error("enough"));
  const work = inParallel(Array.from({ length: 1_000_000 }), 8, async () => await breathe());
  await assert.rejects(work, /enough/);
});

test("a tick queue resumes jobs one at a time, and timers fire in between", async () => {
  const turn = createTickQueue();
  const heard: string[] = [];
  await Promise.all(
    [1, 2, 3].map(async (n) => {
      await turn();
      heard.push(`job ${n}`);
      setTimeout(() => heard.push("timer"), 1);
      const end = performance.now() + 3;
      while (performance.now() < end);
    }),
  );
  assert.deepEqual(heard, ["job 1", "timer", "job 2", "timer", "job 3"]);
});
