import assert from "node:assert/strict";
import { test } from "node:test";
import { Backoff, backoffDelay } from "../../../../src/base/time/backoff.ts";
import { systemClock } from "../../../../src/base/time/clock.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

const policy = { firstMs: 100, maxMs: 1_000 };

test("delays grow by the factor up to the maximum", () => {
  const delays = [0, 1, 2, 3, 4, 5_000].map((attempt) => backoffDelay(policy, attempt));
  assert.deepEqual(delays, [100, 200, 400, 800, 1_000, 1_000]);
  assert.equal(backoffDelay({ ...policy, factor: 1.5 }, 2), 225);
  assert.equal(backoffDelay({ ...policy, stepMs: 100 }, 2), 700);
  assert.equal(backoffDelay({ ...policy, firstMs: 0 }, 5_000), 0);
});

test("jitter only shortens a delay", () => {
  const range = (jitter = {}) => [0, 1].map((random) => backoffDelay({ ...policy, ...jitter }, 9, () => random));
  assert.deepEqual(range(), [750, 1_000]);
  assert.deepEqual(range({ jitter: 1 }), [0, 1_000]);
  assert.deepEqual(range({ jitter: 0 }), [1_000, 1_000]);
});

test("the system clock adds jitter", () => {
  const delays = Array.from({ length: 20 }, () => new Backoff(systemClock, policy).next());
  assert.ok(new Set(delays).size > 1);
  assert.ok(delays.every((ms) => ms >= 75 && ms <= 100));
});

test("a virtual clock gives exact delays, and a reset starts over", () => {
  const backoff = new Backoff(new VirtualClock(), policy);
  assert.deepEqual([backoff.next(), backoff.next(), backoff.next()], [100, 200, 400]);
  backoff.reset();
  assert.equal(backoff.next(), 100);
});

test("wait sleeps for the next delay and rejects on abort", async () => {
  const clock = new VirtualClock();
  const backoff = new Backoff(clock, policy);
  const wokeAt = backoff.wait().then(() => clock.steady());
  await clock.advanceAsync(500);
  assert.equal(await wokeAt, 100);
  const abort = new AbortController();
  const waiting = backoff.wait(abort.signal);
  abort.abort(new Error("stopped"));
  await assert.rejects(waiting, /stopped/);
});
