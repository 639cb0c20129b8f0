/** The assignment of tasks to map slots. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inSlots } from "../../../../src/network/balancer/slots.ts";

const addresses = (length: number) => Array.from({ length }, (_, n) => `10.0.${n >> 8}.${n & 255}`);

test("every task has one slot, and none is left empty", () => {
  for (const length of [0, 1, 2, 9, 127, 128, 129, 5_000]) {
    assert.deepEqual(inSlots(addresses(length)).sort(), addresses(length).sort());
  }
  assert.deepEqual(inSlots(["10.0.0.1", "10.0.0.1"]), ["10.0.0.1", "10.0.0.1"]);
});

test("a task that goes moves few of the others, however many they are", () => {
  for (const length of [150, 1_000, 5_000]) {
    const all = addresses(length);
    const before = inSlots(all);
    const moved = Array.from({ length: 20 }, (_, turn) => {
      const after = inSlots(all.toSpliced(Math.floor((turn * length) / 20), 1));
      return after.filter((address, slot) => address !== before[slot]).length;
    });
    const mean = moved.reduce((sum, one) => sum + one) / moved.length;
    assert.ok(mean < 2 * Math.log2(length), `${mean} of ${length}`);
  }
});
