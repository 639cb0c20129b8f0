/** The names and exclusions that the decisions in a rollback's dialog lead to. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { choiceOf, type Decision, withCandidates } from "../../../console/rollback-choice.ts";
import type { RollbackPlan } from "../../../src/base/stacks/types.ts";

const plan = {
  services: [{ name: "web" }],
  started: ["worker"],
  cancelled: ["migrate"],
  undecided: [{ name: "db", changes: ["its earlier settings"] }],
} as unknown as RollbackPlan;

test("services are named only if one would otherwise stay, or would be started", () => {
  const cases: [Record<string, Decision>, string[], string[]][] = [
    [{}, [], []],
    [{ db: "stay", migrate: "stay", web: "stay" }, [], ["db", "migrate", "web"]],
    [{ db: "back" }, ["db", "web", "worker"], []],
    [{ db: "back", web: "stay" }, ["db", "worker"], ["web"]],
    [{ db: "stay", worker: "stay" }, ["web"], ["db", "worker"]],
  ];
  for (const [decisions, services, excluded] of cases) {
    const choice = choiceOf(1, withCandidates(new Map(), plan), new Map(Object.entries(decisions)));
    assert.deepEqual(choice, { release: 1, services, excluded });
  }
});
