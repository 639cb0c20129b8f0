import assert from "node:assert/strict";
import { test } from "node:test";
import { rollbackLines } from "../../../../src/cli/releases/rollback.ts";

test("a rollback's plan has the managers' warnings about each update, once", () => {
  const spec = { Name: "shop_db" };
  const warnings = { warnings: ["about data"], writeWarnings: ["about data", "about a port"] };
  const plan = {
    ...{ kept: [], undecided: [], started: [], cancelled: [], missing: [], contents: [], jobsSince: [] },
    target: { number: 1 },
    services: [{ name: "shop_db", before: spec, after: spec, changed: true, ...warnings }],
  };
  const lines = rollbackLines(plan as never, [], { nodes: [] });
  assert.deepEqual(lines.join("\n").match(/warning: .*/g), ["warning: about data", "warning: about a port"]);
});
