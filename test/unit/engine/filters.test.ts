import assert from "node:assert/strict";
import { test } from "node:test";
import { labels, pattern, withoutLabels } from "../../../src/engine/filters.ts";

test("filters", () => {
  const filters = new Map([
    ["label", ["a", "b=1"]],
    ["name", ["^we"]],
    ["label!", ["c"]],
  ]);
  assert.equal(labels(filters, { a: "", b: "1" }), true);
  assert.equal(labels(filters, { a: "", b: "2" }), false);
  assert.equal(withoutLabels(filters, { c: "" }), false);
  assert.equal(pattern(filters, "name", "web"), true);
  assert.equal(pattern(filters, "name", "aweb"), false);
  assert.equal(pattern(new Map([["name", ["("]]]), "name", "("), true, "an invalid pattern is compared literally");
});
