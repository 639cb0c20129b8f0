import assert from "node:assert/strict";
import { test } from "node:test";
import { IncrementalIndex } from "../../../../src/base/collections/incremental-index.ts";
import { changesBetween, sameList } from "../../../../src/base/collections/list.ts";
import { memoizeLast, memoizeList } from "../../../../src/base/collections/memo.ts";
import { random } from "../../../support/random.ts";

interface Entry {
  readonly keys: readonly string[];
}
const KEYS = ["a", "b", "c", "d", "e", "f"];

test("incremental updates match a rebuilt index, and unchanged groups keep their identity", () => {
  for (let seed = 1; seed <= 50; seed++) {
    const below = random(seed);
    const grouped = new IncrementalIndex<Entry>(({ keys }) => keys);
    let list: Entry[] = [];
    for (let turn = 0; turn < 60; turn++) {
      const before = list;
      const had = KEYS.map((key) => grouped.get(key));
      list = list.filter(() => below(8) > 0);
      for (let n = below(3); n > 0; n--) {
        const entry = { keys: Array.from({ length: below(4) }, () => KEYS[below(KEYS.length)] ?? "") };
        list.splice(below(2) === 0 ? list.length : below(list.length + 1), 0, entry);
      }
      if (below(10) === 0) list.reverse();
      const { gone, came } = grouped.update(list);
      assert.ok(sameList([...before.filter((entry) => !gone.includes(entry)), ...came], list), `seed ${seed}`);
      for (const [n, key] of KEYS.entries()) {
        const wanted = list.filter(({ keys }) => keys.includes(key));
        assert.ok(sameList(grouped.get(key) ?? [], wanted), `seed ${seed}, ${key}`);
        if (wanted.length === 0) assert.equal(grouped.get(key), undefined);
        else assert.equal(grouped.get(key) === had[n], sameList(had[n] ?? [], wanted), `seed ${seed}, ${key}`);
      }
    }
  }
});

test("keys are not recomputed for unchanged entries", () => {
  const asked: number[] = [];
  const grouped = new IncrementalIndex<number>((n) => [String(asked.push(n) && n % 10)]);
  const list = Array.from({ length: 1_000 }, (_, n) => n);
  grouped.update(list);
  asked.length = 0;
  grouped.update([...list.filter((n) => n !== 3 && n !== 500), 1_000]);
  assert.deepEqual(asked, [3, 500, 1_000]);
  assert.deepEqual(changesBetween([1, 2, 3], [1, 9, 2, 3]), { gone: [2, 3], came: [9, 2, 3] });
});

test("a memoized result is reused only for the same arguments or entries", () => {
  const [a, b] = [{}, {}];
  const ofOne = memoizeLast((_: object, n: number) => [n]);
  assert.equal(ofOne(a, 1), ofOne(a, 1));
  assert.notEqual(ofOne(a, 1), ofOne(b, 1));
  assert.deepEqual(ofOne(a, 2), [2]);
  const ofList = memoizeList((list: readonly object[]) => [list.length]);
  assert.equal(ofList([a, b]), ofList([a, b]));
  assert.deepEqual([ofList([a]), ofList([])], [[1], [0]]);
});
