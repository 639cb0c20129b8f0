import assert from "node:assert/strict";
import { test } from "node:test";
import { originsOf, rowsOf, verdictOf, withFigures } from "../../../bench/support/table.ts";

const page = (rows: string) =>
  `# A\n\n<!-- bench x -->\n| | Skein | Docker | ratio |\n|---|---|---|---|\n${rows}\n<!-- end of bench x -->\n\nafter\n`;
const old = page("| a | 1 ms |  |  |\n| b | 2 ms |  |  |\n\nMeasured then.");
const a = { name: "a", unit: "ms", ours: [52.34, 50, 70], theirs: [200, 210, 190] };

test("a missed goal is named", () => {
  assert.equal(verdictOf({ ...a, goal: "≤ 0.25" }), "× 0.26, missed ≤ 0.25");
  assert.equal(verdictOf({ ...a, goal: "≤ 0.3" }), "× 0.26");
  assert.equal(verdictOf({ ...a, goal: "≥ 1.25" }), "× 0.26, missed ≥ 1.25");
  assert.equal(verdictOf({ ...a, theirs: [] }), "");
});

test("results replace the listed rows, and the others keep their values and their origin", () => {
  const rows = "| a | 52.3 ms [50–70] | 200 ms [190–210] | 0.26 |\n| b | 2 ms |  |  |";
  assert.equal(withFigures(old, "x", [a], "now"), page(`${rows}\n\nMeasured then; now.`));
  assert.deepEqual(originsOf(withFigures(old, "x", [a, { ...a, name: "b" }], "now"), "x"), ["now"]);
  assert.equal(withFigures(old, "x", [{ ...a, name: "unlisted" }], "now"), old);
  assert.throws(() => withFigures(old, "y", [], "now"), /no place for the figures of y/);
});

test("a count has no unit, and no ratio to zero", () => {
  const [row] = rowsOf(withFigures(old, "x", [{ name: "a", unit: "", ours: [12_345], theirs: [0] }], "now"), "x");
  assert.deepEqual(row, { name: "a", ours: "12,345", theirs: "0", ratio: "" });
});
