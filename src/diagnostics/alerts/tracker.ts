/** Follows problems over time, and decides when a message is due and what it reports. Pure. */
import type { AlertMessage, AlertReport, AlertState, TrackedProblem } from "../../swarm/alert-records.ts";
import type { Finding } from "../health/types.ts";
import { alertReport, messageWith, reportWithContext } from "./messages.ts";
import type { ProblemSighting } from "./sightings.ts";

/** A problem has ended when it has been absent for this long. A shorter gap only pauses its time. */
const ENDED_MS = 60_000;
/** A message waits at most this long for problems that are about to become due or to end, so that they share it. */
const GROUP_MS = 60_000;

export interface AlertInputs {
  /** Causes precede their effects. */
  readonly findings: readonly Finding[];
  readonly sightings: readonly ProblemSighting[];
  /** The node that reports a finding about itself, by the finding's ID. */
  readonly reporters: ReadonlyMap<string, string>;
  /** The nodes whose own problems are unknown. These neither last nor end. */
  readonly unanswered: ReadonlySet<string>;
}

type Tracking = Pick<AlertState, "problems" | "heldMs">;

export function trackProblems(
  before: Tracking,
  inputs: AlertInputs,
  elapsedMs: number,
): Tracking & { message?: AlertMessage } {
  const findings = new Map(inputs.findings.map((found) => [found.id, found]));
  const causesOf = ({ causedBy = "" }: Finding): Finding[] => {
    const cause = findings.get(causedBy);
    return cause ? [cause, ...causesOf(cause)] : [];
  };
  const sightings = new Map(inputs.sightings.map((sighting) => [sighting.key, sighting]));
  const earlier = new Map(before.problems.map((problem) => [problem.key, problem]));
  /** A posted error explains its effects. An effect that outlasts it then starts its own time. */
  const isExplained = (found: Finding, isPosted: (id: string) => unknown) =>
    causesOf(found).some(({ id, level }) => level === "bad" && isPosted(id));

  const present = inputs.sightings.flatMap(({ key, finding, delayMs, progress }): TrackedProblem | [] => {
    const last = earlier.get(key);
    const reporter = inputs.reporters.get(finding.id);
    if (last?.posted) return { ...last, absentMs: 0 };
    if (isExplained(finding, (id) => earlier.get(id)?.posted)) return [];
    const continues = last && (last.progress === undefined || last.progress === progress);
    const lastedMs = continues ? Math.min(last.lastedMs + elapsedMs, Math.max(delayMs, last.lastedMs)) : 0;
    return { key, reporter, lastedMs, absentMs: 0, progress };
  });
  const absent = before.problems.flatMap((problem): TrackedProblem | [] => {
    if (sightings.has(problem.key)) return [];
    if (inputs.unanswered.has(problem.reporter ?? "")) return problem;
    const absentMs = problem.absentMs + elapsedMs;
    return problem.posted || (absentMs < ENDED_MS && problem.progress === undefined) ? { ...problem, absentMs } : [];
  });
  const problems = [...present, ...absent];

  const remainingMs = ({ key, posted, lastedMs, absentMs }: TrackedProblem): number => {
    const sighting = sightings.get(key);
    if (posted) return absentMs > 0 ? ENDED_MS - absentMs : Number.POSITIVE_INFINITY;
    return sighting ? sighting.delayMs - lastedMs : Number.POSITIVE_INFINITY;
  };
  const due = new Set(problems.filter((problem) => remainingMs(problem) <= 0));
  if (due.size === 0) return { problems, heldMs: 0 };
  const isNear = (problem: TrackedProblem) => !due.has(problem) && remainingMs(problem) < GROUP_MS - before.heldMs;
  if (problems.some(isNear)) return { problems, heldMs: before.heldMs + elapsedMs };

  const begun = new Set([...due].flatMap(({ key, posted }) => (posted ? [] : (sightings.get(key)?.finding ?? []))));
  const dueIds = new Set([...begun].map(({ id }) => id));
  // A cause that is not posted, such as a drain, would never be ended. It is only mentioned in the report of its effect.
  const causes = new Set([...begun].flatMap(causesOf).filter(({ id }) => earlier.get(id)?.posted));
  const listed = inputs.findings.filter(
    (found) => begun.has(found) || causes.has(found) || causesOf(found).some(({ id }) => dueIds.has(id)),
  );
  const reported = listed.map((found) => {
    const [cause] = causesOf(found);
    return cause && !listed.includes(cause) ? reportWithContext(found, cause) : alertReport(found, cause);
  });
  const next = problems.flatMap((problem): TrackedProblem | [] => {
    const found = sightings.get(problem.key)?.finding;
    if (!due.has(problem)) return problem;
    if (problem.posted || !found || isExplained(found, (id) => dueIds.has(id))) return [];
    const { code, level, kind, name, what } = alertReport(found);
    return { ...problem, posted: { code, level, kind, name, what } };
  });
  return { problems: next, heldMs: 0, message: messageWith(reported, postedReports([...due])) };
}

/** The two keys of a service yield one report, which is that of its outage. */
export function postedReports(problems: readonly TrackedProblem[]): AlertReport[] {
  const keys = new Set(problems.flatMap(({ key, posted }) => (posted ? key : [])));
  return problems.flatMap(({ key, posted }) => (posted && !keys.has(`${key}/outage`) ? posted : []));
}
