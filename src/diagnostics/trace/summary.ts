/** Combines the diagnoses of a route's probes into the result of a trace. Pure. */
import type { PolicyVerdict } from "../../base/policy/verdict.ts";
import { translationsOf } from "./detours.ts";
import { diagnose } from "./diagnose.ts";
import { pathEndLabel, type ProbedPath } from "./path.ts";
import { MAX_WAYS, type ProbedRoute } from "./probes.ts";
import type { RoutedWay, TraceRoute } from "./route.ts";
import { observedSteps } from "./steps.ts";
import { notProbed, type Trace, type TraceStep, type TraceVerdict, type TraceWay } from "./types.ts";
import { isLossy, isSevere } from "../../network/trace/protocol.ts";

export const severityOf = ({ status }: TraceVerdict): number => ["ok", "unknown", "broken"].indexOf(status);

export function summarizeTrace(
  route: TraceRoute,
  { front, paths, unobserved }: ProbedRoute,
  policyOf: (way: RoutedWay) => PolicyVerdict | undefined,
): Omit<Trace, "from" | "to"> {
  const policies = new Map([...paths.keys()].map((way) => [way.address, policyOf(way)]));
  const judge = (path: ProbedPath) => diagnose({ ...path, policy: policies.get(path.target.address) });
  const skipped = notProbed(`Only ${MAX_WAYS} tasks are probed`, "name this one to probe it");
  const ways = route.ways.map((way): TraceWay => {
    const path = paths.get(way);
    const verdict = path ? judge(path) : skipped;
    const steps = [...way.steps, ...(path ? observedSteps(path) : [])];
    const { address, share } = way;
    return {
      address,
      target: path ? pathEndLabel(path.target) : way.name,
      share,
      steps,
      reaches: verdict.status === "ok",
      verdict,
    };
  });
  const probed = ways.filter(({ verdict }) => verdict !== skipped);
  const notes = [...route.notes, ...new Set(unobserved.map((why) => `not observed: ${why}`))];
  if (probed.length < ways.length)
    notes.push(`probed ${probed.length} of ${ways.length} tasks, spread over their hosts`);
  notes.push(...new Set([...paths.values()].flatMap(pingNotes)));

  const balanced = front && judge(front);
  // The probe through the load balancer reached only one task. Its verdict is used only if it is worse than all others,
  // or if every probe succeeded.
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
    const redirect = [...paths.values(), ...(front ? [front] : [])]
      .flatMap(translationsOf)
      .find(({ field }) => field === "destination");
    const others =
      probed.length > 1
        ? `, and ${probed.length === 2 ? "the other target" : `the other ${probed.length - 1} targets`} too`
        : "";
    say(
      `${verdict.sentence.slice(0, -1)}${others}${redirect ? `, but in ${redirect.name}, ${redirect.text}` : ""}${policyClause(policies.get((front ?? [...paths.values()][0])?.target.address ?? ""))}.`,
    );
  }
  return {
    steps: [...route.steps, ...(front && balanced ? frontSteps(route, front, balanced) : [])],
    ways,
    notes,
    verdict,
  };
}

/** Returns notes on ping results that do not justify a verdict. An outside server is free to limit or ignore pings. */
function pingNotes({ size, target }: ProbedPath): string[] {
  if (!size) return [];
  const name = pathEndLabel(target);
  if (isLossy(size))
    return isSevere(size) && target.host
      ? []
      : [
          `${size.lost} of ${size.sent} pings to ${name} were lost, so connections may be slow, unless only pings are limited`,
        ];
  if (size.largest === 0) return [`the MTU was not checked: no ping to ${name} returned in time`];
  if (size.tcp?.state === "unconnected")
    return [`a real TCP connection between the hosts' own endpoints on this network failed; run \`skein doctor\``];
  if (size.largest >= size.mtu || target.host) return [];
  return [
    `pings of more than ${size.largest} bytes to ${name} are lost, although the MTU is ${size.mtu}, so connections may open and then hang`,
  ];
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

/**
 * Returns the steps of the probe through the load balancer. For a virtual IP one step is enough, because the path to
 * each task is listed anyway.
 */
function frontSteps({ entry, front: address }: TraceRoute, path: ProbedPath, { status }: TraceVerdict): TraceStep[] {
  if (entry) return observedSteps(path);
  const outcome = path.result.reply === "accept" ? "gets a reply" : "fails";
  return [{ where: path.source.name, what: `a probe to ${address} ${outcome}`, ok: status !== "broken" }];
}
