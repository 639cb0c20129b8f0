/** Combines the diagnoses of a route's probes into the result of a trace. Pure. */
import type { PolicyVerdict } from "../../base/policy/verdict.ts";
import { diagnose } from "./diagnose.ts";
import { labelOf, type ProbedPath } from "./path.ts";
import { MAX_WAYS, type ProbedRoute } from "./probes.ts";
import type { TraceRoute } from "./route.ts";
import { observedSteps } from "./steps.ts";
import { notProbed, type Trace, type TraceStep, type TraceVerdict, type TraceWay } from "./types.ts";

export const severityOf = ({ status }: TraceVerdict): number => ["ok", "unknown", "broken"].indexOf(status);

export function summarize(
  route: TraceRoute,
  { front, paths, unobserved }: ProbedRoute,
  policy: PolicyVerdict | undefined,
): Omit<Trace, "from" | "to"> {
  const judge = (path: ProbedPath) => diagnose({ ...path, policy });
  const skipped = notProbed(`Only ${MAX_WAYS} tasks are probed`, "name this one to probe it");
  const ways = route.ways.map((way): TraceWay => {
    const path = paths.get(way);
    const verdict = path ? judge(path) : skipped;
    const steps = [...way.steps, ...(path ? observedSteps(path) : [])];
    const { address, share } = way;
    return {
      address,
      target: path ? labelOf(path.target) : way.name,
      share,
      steps,
      reaches: verdict.status === "ok",
      verdict,
    };
  });
  const probed = ways.filter(({ verdict }) => verdict !== skipped);
  const notes = [...route.notes, ...unobserved.map((why) => `not observed: ${why}`)];
  if (probed.length < ways.length)
    notes.push(`probed ${probed.length} of ${ways.length} tasks, spread over their hosts`);
  const unmeasured = [...paths.values()].filter(({ size }) => size?.largest === 0);
  for (const { target } of unmeasured)
    notes.push(`the MTU was not checked: no ping to ${labelOf(target)} returned in time`);

  const balanced = front && judge(front);
  // The front's verdict names a single task, so it comes last unless all went well.
  const all = [...probed.map(({ verdict }) => verdict), ...(balanced ? [balanced] : [])];
  const worst = all.reduce((a, b) => (severityOf(b) > severityOf(a) ? b : a), all[0] ?? skipped);
  const failed = probed.filter(({ verdict }) => verdict.status === "broken").length;
  let verdict = worst.status === "ok" ? (balanced ?? worst) : worst;
  const say = (sentence: string) => {
    verdict = { ...verdict, sentence };
  };
  if (failed > 0 && failed < probed.length) {
    say(
      `${verdict.sentence.slice(0, -1)} (${failed} of ${probed.length} targets ${failed === 1 ? "is" : "are"} affected).`,
    );
  } else if (verdict.status === "ok") {
    const others =
      probed.length > 1
        ? `, and ${probed.length === 2 ? "the other target" : `the other ${probed.length - 1} targets`} too`
        : "";
    say(`${verdict.sentence.slice(0, -1)}${others}${policyClause(policy)}.`);
  }
  return {
    steps: [...route.steps, ...(front && balanced ? frontSteps(route, front, balanced) : [])],
    ways,
    notes,
    verdict,
  };
}

function policyClause(policy: PolicyVerdict | undefined): string {
  if (!policy?.label) return "";
  const effects = {
    allowed: "allows it",
    audited: "would refuse it outside audit mode",
    refused: "should refuse it, but is not enforced yet",
  };
  return `; network policy ${effects[policy.verdict]}: ${policy.reason}`;
}

/** Behind a virtual IP the probe takes one of the ways, whose steps are listed anyway. */
function frontSteps({ entry, front: address }: TraceRoute, path: ProbedPath, { status }: TraceVerdict): TraceStep[] {
  if (entry) return observedSteps(path);
  const outcome = path.result.reply === "accept" ? "gets a reply" : "fails";
  return [{ where: path.source.name, what: `a probe to ${address} ${outcome}`, ok: status !== "broken" }];
}
