/** Rules of the manager's layering: which files write tasks, and that one of them decides when a task stops. */
import assert from "node:assert/strict";
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";

const manager = join(import.meta.dirname, "../../../src/swarm/manager");
const filesWith = (pattern: RegExp) =>
  globSync("**/*.ts", { cwd: manager }).filter((file) => pattern.test(readFileSync(join(manager, file), "utf8")));

test("other files than stops.ts only compare with the desired states that end a task", () => {
  assert.deepEqual(filesWith(/(?<!(?:[<>]=?|[!=]==)\s+)TaskState\.(SHUTDOWN|REMOVE)\b/).sort(), [
    "deciding/plan/slots/stops.ts",
    // Only for copies that are never stored over a task.
    "deciding/records/slot.ts",
  ]);
});

test("only stops.ts gives a task a reason to stop", () => {
  assert.deepEqual(filesWith(/\{ task(: [\w.]+)?, reason: "/), ["deciding/plan/slots/stops.ts"]);
});

test("only the planner creates a service's tasks", () => {
  assert.deepEqual(filesWith(/\.create\("task"/).sort(), [
    "deciding/plan/actions.ts",
    // A standalone container's attachment has no service.
    "serving/server/attachment-api.ts",
  ]);
});

test("only the planner, the allocator, the scheduler and the dispatcher write a service's tasks", () => {
  const writers = /^(deciding\/(plan|orchestrator|allocator|scheduler)|serving\/dispatcher)\//;
  const others = filesWith(/\.(update|remove)\(\s*"task"|\bendTask\b/).filter((file) => !writers.test(file));
  assert.deepEqual(others, ["serving/server/attachment-api.ts"]);
});
