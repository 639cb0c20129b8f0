/** Which changes of a plan stop its request. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { effectsOfPlan, isAccepted, withEffects } from "../../../src/console-server/plan-check.ts";

const step = { service: "db", slot: 1, from: "a", to: "b", what: "moves" };

test("a plan holds unless it has an effect that was not shown", () => {
  const cases = [
    ["nodes", { steps: [{ ...step, to: "c" }] }, true],
    ["nodes", { steps: [] }, true],
    ["nodes", { steps: [step, { ...step, slot: 2 }] }, false],
    ["nodes", { steps: [{ ...step, staysDown: true }] }, false],
    ["nodes", { steps: [step], managers: { after: { total: 2 } } }, false],
    ["services", { steps: [step, { ...step, slot: 2 }] }, true],
    ["services", { steps: [{ ...step, warning: "data left" }] }, false],
    ["services", { steps: [step], warnings: ["new"] }, false],
    ["services", { steps: [step], unpins: true }, false],
  ] as const;
  for (const [kind, plan, holds] of cases) {
    const checked = (view: object) => withEffects(view, effectsOfPlan(kind, view));
    assert.equal(isAccepted(checked(plan), checked({ steps: [step] }).effects), holds, JSON.stringify([kind, plan]));
  }
});
