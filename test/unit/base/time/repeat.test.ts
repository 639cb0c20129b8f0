import assert from "node:assert/strict";
import { test } from "node:test";
import { sleep } from "../../../../src/base/time/clock.ts";
import { pollUntil, retryOnError } from "../../../../src/base/time/repeat.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

/** Lets a second of virtual time pass, and returns the loop's result or error. */
async function outcomeOf(clock: VirtualClock, loop: Promise<unknown>): Promise<unknown> {
  const outcome = loop.catch((error) => error);
  await new Promise(setImmediate);
  await clock.advanceAsync(1_000);
  return Promise.race([outcome, "still running"]);
}

for (const { name, metAt, expected, checks } of [
  { name: "does not pause if the condition holds", metAt: 0, expected: true, checks: [0] },
  { name: "checks once more after the deadline", metAt: 30, expected: true, checks: [0, 10, 20, 30] },
  { name: "gives up if that check fails", metAt: 31, expected: false, checks: [0, 10, 20, 30] },
]) {
  test(`pollUntil ${name}`, async () => {
    const clock = new VirtualClock();
    const times: number[] = [];
    const isMet = async () => {
      times.push(clock.now());
      return clock.now() >= metAt;
    };
    assert.equal(await outcomeOf(clock, pollUntil(isMet, { clock, delayMs: 10, timeoutMs: 20 })), expected);
    assert.deepEqual(times, checks);
  });
}

test("retryOnError waits for onRetry, then for each delay, and returns the job's result", async () => {
  const clock = new VirtualClock();
  const times: number[] = [];
  const job = () => (times.push(clock.now()) < 3 ? assert.fail("not yet") : "done");
  const loop = retryOnError(job, {
    clock,
    delayMs: () => 10 * times.length,
    shouldRetry: () => true,
    onRetry: () => sleep(clock, 1),
  });
  assert.equal(await outcomeOf(clock, loop), "done");
  assert.deepEqual(times, [0, 11, 32]);
});

test("retryOnError rethrows the error that is declined, without reporting a retry", async () => {
  const clock = new VirtualClock();
  const retried: number[] = [];
  const loop = retryOnError(() => Promise.reject(new Error(`at ${clock.now()}`)), {
    clock,
    delayMs: 10,
    shouldRetry: (_error, attempt) => attempt < 3,
    onRetry: (_error, attempt) => void retried.push(attempt),
  });
  assert.deepEqual(await outcomeOf(clock, loop), new Error("at 20"));
  assert.deepEqual(retried, [1, 2]);
});

test("an abort ends the pause of either loop with its reason", async () => {
  const clock = new VirtualClock();
  const abort = new AbortController();
  const options = { clock, delayMs: 5_000, signal: abort.signal, shouldRetry: () => true };
  clock.after(5, () => abort.abort("stopped"));
  const loops = Promise.allSettled([pollUntil(() => false, options), retryOnError(assert.fail, options)]);
  assert.deepEqual(await outcomeOf(clock, loops), Array(2).fill({ status: "rejected", reason: "stopped" }));
});
