/** The pauses of the managers' reconcile loop. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { nullLogger } from "../../../../../src/base/log.ts";
import { ReconcileLoop } from "../../../../../src/swarm/manager/common/loop.ts";
import { VirtualClock } from "../../../../support/virtual-clock.ts";

/** The number of ticks for 100 events that are 50 ms apart. */
async function ticksOf(computingMs: number): Promise<number> {
  const virtual = new VirtualClock();
  let computed = 0;
  let ticks = 0;
  const clock = { after: virtual.after.bind(virtual), steady: () => virtual.steady() + computed };
  const work = () => {
    ticks++;
    computed += computingMs;
  };
  const loop = new ReconcileLoop({ name: "test", clock: clock as never, log: nullLogger, debounceMs: 1, work });
  for (let event = 0; event < 100; event++) {
    loop.mark();
    await virtual.advanceAsync(50);
  }
  loop.close();
  return ticks;
}

test("a cheap tick follows each event, and one that costs ten times as much covers several", async () => {
  assert.equal(await ticksOf(4), 100);
  assert.ok((await ticksOf(40)) <= 20);
});
