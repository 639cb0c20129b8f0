import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { chartOf } from "../../../bench/support/chart.ts";
import { summaryOf, withSummary } from "../../../bench/support/summary.ts";
import { withFigures } from "../../../bench/support/table.ts";
import { root } from "../../runner/tiers.ts";
import { assertGenerated } from "../../support/generated.ts";

const page = readFileSync(join(root, "docs/benchmarks.md"), "utf8");

test("the summary and the chart match the tables", () => {
  assertGenerated("docs/benchmarks.md", withSummary(page));
  assertGenerated("docs/benchmarks.svg", chartOf(summaryOf(page)));
});

test("the summary includes the worst ratio of any table, and a high rate is not bad", () => {
  const figures = [
    { name: "docker create", unit: "ms", ours: [500], theirs: [1] },
    { name: "DNS throughput, 10 clients", unit: "1/s", ours: [900], theirs: [1] },
  ];
  const { rows } = summaryOf(withFigures(page, "engine", figures, "now"));
  assert.deepEqual(rows.at(-1), { name: "engine: docker create", ours: "500 ms", theirs: "1 ms", ratio: "500.00" });
});

test("bars are proportional, and names stay text", () => {
  const chart = chartOf({ rows: [{ name: "a < b & c", ours: "1 s", theirs: "4 s", ratio: "0.25" }], caption: "" });
  assert.match(chart, /a &lt; b &amp; c.*width="100".*>1 s<.*width="400".*>4 s</s);
});

test("an unknown benchmark is refused with the list of names, and the page describes exactly those", () => {
  const { status, stderr } = spawnSync(process.execPath, ["bench/run.ts", "typo"], { cwd: root, encoding: "utf8" });
  assert.equal(status, 2);
  const names = /unknown name typo; choose from (.*)/.exec(stderr)?.[1]?.split(", ");
  assert.deepEqual(new Set(names), new Set(page.match(/(?<=npm run bench -- )[a-z-]+/g)));
});

test("an empty table gets every figure", () => {
  const empty = "<!-- bench new -->\nNot measured yet.\n<!-- end of bench new -->";
  const filled = withFigures(empty, "new", [{ name: "TCP", unit: "Mb/s", ours: [300], theirs: [100] }], "now");
  assert.match(filled, /-->\n\|.*\| TCP \| 300 Mb\/s \| 100 Mb\/s \| 3\.00 \|\n\nMeasured now\./s);
});
