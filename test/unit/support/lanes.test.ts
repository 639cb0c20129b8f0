/** Tests how many test files run in parallel. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { inLanes, lanesAfter } from "../../support/concurrency.ts";

const GB = 2 ** 30;

test("the number of lanes follows idle CPU and free memory", () => {
  const after = (lanes: number, idle: number, freeGb = 20) => lanesAfter(lanes, { idle, freeBytes: freeGb * GB }, 2);
  assert.equal(after(3, 0.5), 4);
  assert.equal(after(3, 0.05), 3);
  assert.equal(after(3, 0.01), 2);
  assert.equal(after(2, 0), 2, "on a machine that is busy with something else, too");
  assert.equal(after(6, 0.9), 6);
  assert.equal(after(4, 0.9, 1), 3, "too little memory for another lab");
  assert.equal(lanesAfter(1, { idle: 0, freeBytes: 0 }, 1), 1);
});

test("an exclusive job starts when the running jobs have finished", async () => {
  const events: string[] = [];
  const left = ["one", "two", "alone", "last"];
  const running = new Set<string>();
  await inLanes(() => {
    const [name] = left;
    const isRefused = running.has("alone") || (name === "alone" && running.size > 0);
    if (name === undefined || isRefused) return undefined;
    left.shift();
    running.add(name);
    return async () => {
      events.push(`${name} begins`);
      await new Promise((resolve) => setTimeout(resolve, 20));
      running.delete(name);
      events.push(`${name} ends`);
    };
  });
  assert.deepEqual(events.slice(-4), ["alone begins", "alone ends", "last begins", "last ends"]);
  assert.equal(events.length, 8);
});
