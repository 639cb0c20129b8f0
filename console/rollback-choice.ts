/** Turns the user's decision for each service of a rollback into the names and exclusions of `skein rollback`. Pure. */
import { type RollbackChoice, type RollbackPlan, undecidedText } from "../src/base/stacks/types.ts";

export type Decision = "back" | "stay";

/** A service that a plan of this rollback has changed, or has asked about. */
export interface Candidate {
  /** Why it goes back only if it is named; "" if it goes back unasked. */
  readonly question: string;
  readonly canGoBack: boolean;
  /** A job that goes back by losing its pending run. It can be excluded, but not named. */
  readonly isCancelled?: boolean;
  /** A service that a deploy has left stopped. It stays so only if others are named. */
  readonly isStarted?: boolean;
}

/** A decision takes its service out of the next plan's lists, so the earlier candidates remain. */
export function withCandidates(known: ReadonlyMap<string, Candidate>, plan: RollbackPlan): Map<string, Candidate> {
  const unasked = { question: "", canGoBack: true };
  const found = new Map<string, Candidate>([
    ...plan.services.map(({ name }) => [name, unasked] as const),
    ...plan.started.map((name) => [name, { ...unasked, isStarted: true }] as const),
    ...plan.cancelled.map((name) => [name, { ...unasked, isCancelled: true }] as const),
    ...known,
  ]);
  for (const service of plan.undecided)
    found.set(service.name, { question: undecidedText(service), canGoBack: !service.obstacle });
  return found;
}

export const decisionOf = (candidate: Candidate | undefined, given: Decision | undefined): Decision | undefined =>
  given ?? (candidate?.question ? undefined : "back");

export function choiceOf(
  release: number,
  candidates: ReadonlyMap<string, Candidate>,
  decisions: ReadonlyMap<string, Decision>,
): RollbackChoice {
  const back = [...candidates].filter(
    ([name, candidate]) => !candidate.isCancelled && decisionOf(candidate, decisions.get(name)) === "back",
  );
  const excluded = [...decisions].flatMap(([name, decision]) => (decision === "stay" ? name : []));
  const needsNames =
    back.some(([, { question }]) => question !== "") || excluded.some((name) => candidates.get(name)?.isStarted);
  return { release, services: needsNames ? back.map(([name]) => name).sort() : [], excluded };
}
