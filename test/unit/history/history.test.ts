/** The history checker reports each kind of violation, and accepts what concurrency allows. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { outcomeOf } from "../../history/client.ts";
import { checkHistory, type History, type Outcome, overlappingWriters } from "../../history/history.ts";

const call = (start: number, end: number) => ({ host: "m1", start, end });
const write = (start: number, end: number, outcome: Outcome = "ok") => ({ ...call(start, end), outcome, message: "" });
const append = (item: string, ...rest: Parameters<typeof write>) => ({ ...write(...rest), key: "k", item });
const read = (items: string, start: number, end: number) => ({ ...call(start, end), key: "k", items: [...items] });
const listing = (names: string, start: number, end: number) => ({ ...call(start, end), kind: "s", names: [...names] });
const object = { kind: "s", name: "x" };

/** The rules that are violated. */
function violated(history: Partial<History>, list: string, names = ""): string[] {
  const whole = { appends: [], reads: [], objects: [], listings: [], ...history };
  const found = checkHistory(whole, { lists: new Map([["k", [...list]]]), names: [...names] });
  return Object.entries(found).flatMap(([rule, lines]) => (lines.length > 0 ? [rule] : []));
}

test("concurrent reads and writes of unknown outcome are no violation", () => {
  const appends = [append("a", 0, 10), append("b", 11, 12, "unknown"), append("c", 11, 12, "unknown")];
  assert.deepEqual(violated({ appends, reads: [read("", 5, 20), read("a", 13, 14), read("ab", 15, 16)] }, "ab"), []);
  const objects = [{ ...object, creates: [write(0, 1), write(0, 1, "refused")], remove: write(5, 9) }];
  assert.deepEqual(
    violated({ objects, listings: [listing("x", 2, 3), listing("", 4, 6), listing("x", 8, 10)] }, ""),
    [],
  );
});

test("violations on lists are found", () => {
  assert.deepEqual(violated({ appends: [append("a", 0, 1)] }, ""), ["lost"]);
  assert.deepEqual(violated({ appends: [append("a", 0, 1, "refused")] }, "a"), ["refusedButApplied"]);
  assert.deepEqual(violated({ reads: [read("b", 0, 1)] }, "ab"), ["forked"]);
  assert.deepEqual(violated({ appends: [append("a", 0, 1)], reads: [read("", 2, 3)] }, "a"), ["stale"]);
  assert.deepEqual(violated({ reads: [read("a", 0, 1), read("", 2, 3)] }, "a"), ["stale"]);
  assert.deepEqual(violated({}, "aa"), ["duplicated"]);
});

test("violations on objects are found", () => {
  const created = { ...object, creates: [write(0, 1)] };
  const removed = { ...created, remove: write(2, 3) };
  assert.deepEqual(violated({ objects: [created] }, ""), ["lost"]);
  assert.deepEqual(violated({ objects: [removed] }, "", "x"), ["lost"]);
  assert.deepEqual(violated({ objects: [{ ...object, creates: [write(0, 1, "refused")] }] }, "", "x"), [
    "refusedButApplied",
  ]);
  assert.deepEqual(violated({ objects: [{ ...object, creates: [write(0, 1), write(0, 2)] }] }, "", "x"), [
    "duplicated",
  ]);
  assert.deepEqual(violated({ objects: [created], listings: [listing("", 2, 3)] }, "", "x"), ["stale"]);
  assert.deepEqual(violated({ objects: [removed], listings: [listing("x", 4, 5)] }, ""), ["stale"]);
});

test("interleaved writes to a volume are found", () => {
  assert.deepEqual(overlappingWriters("a\na\nb\nb\nc\n"), []);
  assert.deepEqual(overlappingWriters("a\nb\na\n"), ["a"]);
});

test("a missing leader counts as a refusal", () => {
  assert.equal(outcomeOf(503, "The swarm does not have a leader."), "refused");
  assert.equal(outcomeOf(500, "context deadline exceeded"), "unknown");
});
