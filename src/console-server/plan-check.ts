/**
 * Checks that a plan still holds when it is applied. It holds unless it has an effect that the user has not seen, so
 * that tasks which come and go, as in a crash loop, do not prevent the change that would repair them. Pure.
 */
import { hash } from "node:crypto";
import { anything, bool, dict, int, list, optional, str, struct } from "../base/go-json.ts";
import type { Kind } from "./permissions.ts";
import type { CheckedPlan } from "./types.ts";

const planShape = struct({
  steps: list(struct({ service: str, slot: int, from: str, what: str, warning: str, staysDown: bool })),
  leftData: list(str),
  waiting: list(struct({ task: str })),
  unpins: bool,
  managers: anything,
  warnings: list(str),
});

/** The change of a service is meant for all of its tasks, so only the harm counts. That of a node may hit any task. */
export function effectsOfPlan(kind: Kind, plan: unknown): unknown[] {
  const { steps, leftData, waiting, unpins, managers, warnings } = planShape(plan, "");
  const ofSteps = steps.flatMap(({ service, slot, from, what, warning, staysDown }) =>
    [kind === "nodes" && from !== "" && what, warning !== "" && "leaves data", staysDown && "stays down"]
      .filter(Boolean)
      .map((effect) => [service, slot, effect]),
  );
  return [...ofSteps, ...leftData, ...waiting, ...warnings, unpins, managers].filter(Boolean);
}

/** The page gets digests, because the redaction of a role may change a text. */
export const withEffects = (plan: unknown, effects: readonly unknown[]): CheckedPlan<object> => ({
  ...dict(anything)(plan, ""),
  effects: effects.map((effect) => hash("sha256", JSON.stringify(effect)).slice(0, 16)),
});

/** The effects that a request accepts; undefined if it was not previewed. */
export const acceptedEffects = (body: unknown) => struct({ effects: optional(list(str)) })(body, "").effects;

export const isAccepted = ({ effects }: CheckedPlan<object>, accepted: readonly string[]): boolean =>
  new Set(effects).isSubsetOf(new Set(accepted));
