/** Sums the flows of several days or nodes into one report. Pure. */
import { type Flow, flowId, type FlowReport, flowPathKey, sumFlows } from "../../base/policy/flows.ts";
import { extend } from "./day.ts";

/** The limit of a report. The flows that were seen least recently are left out. */
export const MAX_REPORTED_FLOWS = 10_000;

const latestFirst = (a: Flow, b: Flow): number => b.last - a.last || (flowId(a) < flowId(b) ? -1 : 1);

export class FlowSum {
  readonly #flows = new Map<string, Flow>();
  readonly #periods = new Map<string, FlowReport["periods"][number]>();
  #isCut = false;
  #lost = 0;

  add({ flows, periods, lost }: Pick<FlowReport, "flows" | "periods" | "lost">): void {
    for (const flow of flows) this.#flows.set(flowId(flow), sumFlows(this.#flows.get(flowId(flow)), flow));
    for (const period of periods) extend(this.#periods, period);
    this.#lost += lost;
    if (this.#flows.size <= MAX_REPORTED_FLOWS) return;
    this.#isCut = true;
    const oldest = [...this.#flows.values()].sort(latestFirst).slice(MAX_REPORTED_FLOWS);
    for (const flow of oldest) this.#flows.delete(flowId(flow));
  }

  report(scope: FlowReport["scope"], warnings: readonly string[]): FlowReport {
    const all = [...this.#flows.values()];
    // The nodes at both ends may record a connection. Prefer the record of the callee's node, which has the verdict, to
    // the caller's "sent" record.
    const judged = new Set(all.filter(({ verdict }) => verdict !== "sent").map(flowPathKey));
    const flows = all.filter((flow) => flow.verdict !== "sent" || !judged.has(flowPathKey(flow))).sort(latestFirst);
    const cut = this.#isCut ? [`only the ${MAX_REPORTED_FLOWS} most recent flows are included`] : [];
    return { scope, flows, periods: [...this.#periods.values()], lost: this.#lost, warnings: [...warnings, ...cut] };
  }
}
