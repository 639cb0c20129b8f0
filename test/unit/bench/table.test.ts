import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { line, withFigures } from "../../../bench/support/table.ts";

test("a row: median and spread, ratio, and whether the goal was reached", () => {
  const run = { name: "run", unit: "ms", ours: [52.34, 50, 70], theirs: [200, 210, 190] };
  assert.equal(
    line({ ...run, goal: "≤ 0.25" }),
    "| run | 52.3 ms [50–70] | 200 ms [190–210] | 0.26 | ≤ 0.25, missed |",
  );
  assert.equal(line({ ...run, goal: "≤ 0.3" }), "| run | 52.3 ms [50–70] | 200 ms [190–210] | 0.26 | ≤ 0.3 |");
  assert.equal(
    line({ name: "flow", unit: "Gb/s", ours: [12], theirs: [10], goal: "≥ 1.25" }),
    "| flow | 12 Gb/s | 10 Gb/s | 1.20 | ≥ 1.25, missed |",
  );
  assert.equal(line({ name: "alone", unit: "1/s", ours: [12_345], theirs: [] }), "| alone | 12,345 1/s |  |  |  |");
});

test("new results replace rows of the same name and leave the rest unchanged", () => {
  const page = "# A\n\n<!-- bench x -->\n<!-- end of bench x -->\n\nafter\n";
  const figure = (name: string, value: number) => ({ name, unit: "ms", ours: [value], theirs: [] });
  const once = withFigures(page, "x", [figure("a", 1), figure("b", 2)]);
  const twice = withFigures(once, "x", [figure("c", 4), figure("a", 3)]);
  const head = "| | Skein | Docker | ratio |\n|---|---|---|---|\n";
  const rows = "| a | 3 ms |  |  |\n| b | 2 ms |  |  |\n| c | 4 ms |  |  |\n";
  assert.equal(twice, `# A\n\n<!-- bench x -->\n${head}${rows}<!-- end of bench x -->\n\nafter\n`);
  assert.throws(() => withFigures(page, "y", []), /no place for the figures of y/);
});

test("docs/benchmarks.md has a place for each group of npm run bench", () => {
  const page = readFileSync(new URL("../../../docs/benchmarks.md", import.meta.url), "utf8");
  for (const group of ["engine", "overlay", "tasks", "build"]) assert.equal(withFigures(page, group, []), page, group);
});
