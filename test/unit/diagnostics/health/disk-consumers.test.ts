import assert from "node:assert/strict";
import { test } from "node:test";
import { consumersText } from "../../../../src/diagnostics/health/disk-consumers.ts";

const GIB = 2 ** 30;
const disk = { path: "/my disk", free: 0, total: 20 * GIB };
const consumer = (what: string, gib: number) => ({ what, bytes: gib * GIB, remedy: `free ${what}` });

test("the largest consumer is named, and the second only if it matters", () => {
  assert.equal(consumersText([consumer("a", 1), consumer("b", 18)], disk), "18 GiB are in b: free b.");
  assert.equal(
    consumersText([consumer("a", 6), consumer("b", 10)], disk),
    "10 GiB are in b: free b. 6 GiB are in a: free a.",
  );
});

test("space that no consumer explains is not blamed on one", () => {
  assert.match(
    consumersText([consumer("a", 1)], disk),
    /^19 GiB are in the build cache and files outside.*'\/my disk'[^.]*\.$/,
  );
});
