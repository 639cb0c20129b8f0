import assert from "node:assert/strict";
import { test } from "node:test";
import { VethCleanup } from "../../../../src/network/reconcile/veth-cleanup.ts";
import { VirtualClock } from "../../../support/virtual-clock.ts";

test("the kernel has half a second for each link, however many came before it", () => {
  const clock = new VirtualClock();
  const due: string[][] = [];
  const leaving = new VethCleanup(clock, (links) => due.push(links.map(({ name }) => name)));
  const add = (name: string) => leaving.add([{ key: "host", name }]);
  add("first");
  clock.advance(490);
  add("second");
  add("third");
  clock.advance(499);
  assert.deepEqual(due, [["first"]]);
  clock.advance(11);
  assert.deepEqual(due.splice(0), [["first"], ["second", "third"]]);

  add("taken");
  assert.deepEqual(leaving.take(), [{ key: "host", name: "taken" }]);
  leaving[Symbol.dispose]();
  add("after the end");
  clock.advance(10_000);
  assert.deepEqual(due, []);
});
