import assert from "node:assert/strict";
import { test } from "node:test";
import { SharedDownloads } from "../../../../src/runtime/images/shared-downloads.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function setUp() {
  const clock = new VirtualClock();
  const downloads = new SharedDownloads(clock);
  const start = (digest: string) => {
    const download = {
      ...Promise.withResolvers<void>(),
      cancel: new AbortController(),
      hasBegun: false,
      progress() {},
    };
    const result = downloads.run(
      digest,
      download.cancel.signal,
      (progress) => Object.assign(download, { hasBegun: true, progress }).promise,
    );
    return Object.assign(download, { outcome: result.catch((error) => error.message) });
  };
  return { clock, start };
}

test("downloads of one blob take turns for as long as the first makes progress, also if it then fails", async () => {
  const { clock, start } = setUp();
  const all = ["a", "a", "a", "b"].map(start);
  const begun = () => all.map(({ hasBegun }) => hasBegun);
  for (let step = 0; step < 10; step++) {
    await clock.advanceAsync(10_000);
    all[0]?.progress();
  }
  assert.deepEqual(begun(), [true, false, false, true]);
  all[0]?.reject(new Error("failed"));
  await clock.advanceAsync(1);
  assert.deepEqual(begun(), [true, true, false, true]);
  assert.equal(await all[0]?.outcome, "failed");
});

test("a stalled download does not block another source, and a waiter can be cancelled", async () => {
  const { clock, start } = setUp();
  const [, cancelled, next] = ["a", "a", "a"].map(start);
  cancelled?.cancel.abort(new Error("cancelled"));
  assert.equal(await cancelled?.outcome, "cancelled");
  await clock.advanceAsync(15_001);
  assert.deepEqual([cancelled?.hasBegun, next?.hasBegun], [false, true]);
});
