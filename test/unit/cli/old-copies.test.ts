import assert from "node:assert/strict";
import { test } from "node:test";
import { oldCopyTable, selectOldCopies } from "../../../src/cli/old-copies.ts";
import type { OldCopyList } from "../../../src/swarm/volumes/transfers.ts";

const copy = (id: string, volume: string, movedTo = "w2") => ({
  id: id.padEnd(25, "0"),
  volume,
  movedTo,
  node: "w1",
  nodeId: "n1",
  bytes: 3 << 20,
  movedAt: "2030-01-02T03:04:05.678Z",
  path: `/old/${volume}`,
});
const list: OldCopyList = {
  scope: "swarm",
  copies: [copy("aa", "data"), copy("aa", "wal"), copy("ab", "data", "w1")],
  unreachable: [{ node: "w3", reason: "it is down" }],
};

test("the table tells a move from a restore", () => {
  const [, moved, , restored] = oldCopyTable(list).replace(/ +/g, " ").split("\n");
  assert.equal(moved, "aa0000000000 data w1 3 MiB 2030-01-02T03:04:05Z w2 /old/data");
  assert.match(restored ?? "", / \(restored\) /);
});

test("an ID selects all volumes of its move once, and one bad ID selects nothing", () => {
  assert.deepEqual(selectOldCopies(list, ["aa", "aa0"]), list.copies.slice(0, 2));
  assert.throws(() => selectOldCopies(list, ["ab", "a"]), /several old copies match 'a'/);
  for (const id of ["", "data"])
    assert.throws(() => selectOldCopies(list, ["ab", id]), /no old copy has the ID .*\nw3 was not asked: it is down/);
});
