import assert from "node:assert/strict";
import { test } from "node:test";
import { inParallel } from "../../../src/base/async.ts";
import { createYielder, createTickQueue } from "../../../src/base/yield.ts";

test("jobs that share a yielder pause together", async () => {
  const breathe = createYielder();
  let turns = 0;
  const timer = setInterval(() => turns++, 1);
  await inParallel(Array.from({ length: 400 }), 8, async () => {
    await breathe();
    const end = performance.now() + 1;
    while (performance.now() < end);
  });
  clearInterval(timer);
  assert.ok(turns >= 12, `${turns} event-loop iterations in 400 ms`);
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
