import assert from "node:assert/strict";
import { test } from "node:test";
import { ChangeBatches } from "../../../../src/network/discovery/change-batches.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

function setUp() {
  const clock = new VirtualClock();
  const delivered: string[] = [];
  const batches = new ChangeBatches(clock, (id, changed) => delivered.push(`${clock.now()} ${id} ${[...changed]}`));
  return { clock, delivered, batches };
}

test("the first change after a quiet period is not delayed, and those that follow it are batched", () => {
  const { clock, delivered, batches } = setUp();
  batches.add("a", ["peers"]);
  clock.advance(1);
  batches.add("a", ["peers"]);
  clock.advance(4);
  batches.add("a", ["peers", "endpoints"]);
  batches.add("b", ["endpoints"]);
  clock.advance(101);
  batches.add("b", ["peers"]);
  clock.advance(100);
  assert.deepEqual(delivered, ["0 a peers", "6 a peers,endpoints", "6 b endpoints", "106 b peers"]);
});

test("changes of a network that was left, and cleared ones, are not delivered", () => {
  const { clock, delivered, batches } = setUp();
  batches.add("a", ["peers"]);
  batches.clear();
  clock.advance(10);
  batches.add("b", ["peers"]);
  batches.add("c", ["peers"]);
  batches.forget("b");
  clock.advance(10);
  assert.deepEqual(delivered, ["10 c peers"]);
});
