import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as turn } from "node:timers/promises";
import { ShimLimiter } from "../../../../src/runtime/tasks/shim-limiter.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

test("concurrency is limited, and a hung call releases its slot", async () => {
  const clock = new VirtualClock();
  const pace = new ShimLimiter(2, clock);
  const begun: PromiseWithResolvers<string>[] = [];
  const call = () => begun[begun.push(Promise.withResolvers()) - 1]?.promise ?? assert.fail();
  const [hanging, failing] = Array.from({ length: 6 }, () => pace.run(call));
  assert.equal(begun.length, 2);
  begun[1]?.reject(new Error("no"));
  await assert.rejects(failing as Promise<string>, /no/);
  await turn();
  assert.equal(begun.length, 3);
  await clock.advanceAsync(100);
  await turn();
  assert.equal(begun.length, 5);
  begun[0]?.resolve("late");
  assert.equal(await hanging, "late");
  await turn();
  assert.equal(begun.length, 5, "its slot is released only once");
});
