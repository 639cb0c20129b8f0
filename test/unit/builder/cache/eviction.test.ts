/** Eviction from the build cache. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { selectForEviction, defaultEviction } from "../../../../src/builder/cache/eviction.ts";
import type { CacheRecord, PruneOptions } from "../../../../src/builder/types.ts";

const HOUR = 3_600_000;
const now = 100 * HOUR;

/** Each record has 100 bytes, and the first is the least recently used. */
const record = (id: string, more: Partial<CacheRecord> = {}): CacheRecord => ({
  id,
  parents: [],
  kind: "regular",
  description: `step ${id}`,
  size: 100,
  createdAt: 0,
  usageCount: 1,
  lastUsedAt: now - (10 - Number(id)) * HOUR,
  inUse: false,
  shared: false,
  ...more,
});
const records = ["1", "2", "3", "4"].map((id) => record(id));

const chosen = (options: Partial<PruneOptions>, free = 1000, of: readonly CacheRecord[] = records): string =>
  selectForEviction(of, { all: false, filters: new Map(), ...options }, { now, free })
    .map(({ id }) => id)
    .join("");

test("records are evicted in LRU order until the limit is met", () => {
  assert.equal(chosen({}), "1234");
  assert.equal(chosen({ keepBytes: 200 }), "12");
  assert.equal(chosen({ maxUsedBytes: 300 }), "1");
  assert.equal(chosen({ maxUsedBytes: 100, keepBytes: 300 }), "1");
  // The disk is 150 bytes short of the free space target.
  assert.equal(chosen({ minFreeBytes: 1150 }), "12");
  assert.equal(chosen({ minFreeBytes: 900 }), "");
});

test("records in use stay; records shared with an image count as free and are only pruned on request", () => {
  const some = [record("1", { inUse: true }), record("2", { shared: true }), record("3")];
  assert.equal(chosen({}, 1000, some), "3");
  assert.equal(chosen({ all: true }, 1000, some), "23");
});

test("filters are combined, and unknown filters are refused", () => {
  const by = (name: string, ...values: string[]) => chosen({ filters: new Map([[name, values]]) });
  assert.equal(by("until", "7h"), "123");
  assert.equal(by("id", "2"), "2");
  assert.equal(by("type", "exec.cachemount"), "");
  assert.equal(by("description", "step 4"), "4");
  assert.throws(() => by("colour", "red"), /invalid filter 'colour'/);
});

test("by default, a small cache on a large disk is not evicted", () => {
  assert.equal(chosen(defaultEviction(10_000), 9000), "");
  // On a nearly full disk, the cache still keeps 10 % of it.
  assert.equal(chosen(defaultEviction(2000), 10), "12");
});
