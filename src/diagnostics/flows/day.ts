/**
 * Aggregates one day of a node's flow log. Pure.
 *
 * Limits bound the size of a day, whatever containers send. Ports beyond a limit are merged into port 0, and callers or
 * callees into "others". A port scan therefore takes few rows and does not displace other callers' flows.
 */
import { type Flow, type FlowBatch, flowId, type FlowReport, isWorkload, sumFlows } from "../../base/policy/flows.ts";

export const MAX_FLOWS = 5_000;
/** The number of distinct ports that are recorded for each combination of caller, callee, protocol and verdict. */
export const MAX_PORTS = 64;
/** Applies to each verdict separately. All unnamed callers share one quota, because addresses can be forged. */
export const MAX_FLOWS_PER_CALLER = 1_000;

type Period = FlowReport["periods"][number];

export interface DayContent {
  readonly flows: readonly Flow[];
  readonly periods: readonly Period[];
  readonly lost: number;
  readonly lostAt: number;
}

const others = { kind: "others", name: "" } as const;
const pairOf = (flow: Flow): string => flowId({ ...flow, port: 0 });
const quotaOf = ({ caller, verdict }: Flow): string => `${verdict} ${isWorkload(caller) ? caller.name : ""}`;

/** Merges `period` into `periods`, which holds one recording period for each service and direction. */
export function extend(periods: Map<string, Period>, period: Period): void {
  const key = `${period.direction} ${period.service}`;
  const { first, last } = periods.get(key) ?? period;
  periods.set(key, { ...period, first: Math.min(first, period.first), last: Math.max(last, period.last) });
}

export class FlowDay {
  readonly #flows = new Map<string, Flow>();
  readonly #periods = new Map<string, Period>();
  /** The number of flows under each `pairOf` key and each `quotaOf` key, for enforcing the limits. */
  readonly #used = new Map<string, number>();
  #lost: number;
  #lostAt: number;

  constructor({ flows, periods, lost, lostAt }: DayContent) {
    for (const flow of flows) this.#put(flow);
    for (const period of periods) extend(this.#periods, period);
    this.#lost = lost;
    this.#lostAt = lostAt;
  }

  /** Returns whether the batch had a flow that is new on this day. */
  add({ samples, lost, recorded }: FlowBatch, now: number): boolean {
    const size = this.#flows.size;
    const lostBefore = this.#lost;
    const seen = { first: now, last: now };
    this.#lost += lost;
    for (const sample of samples) {
      const flow = this.#withinLimits({ ...sample, ...seen });
      if (this.#flows.size < MAX_FLOWS || this.#flows.has(flowId(flow))) this.#put(flow);
      else this.#lost += flow.count;
    }
    if (this.#lost > lostBefore) this.#lostAt = now;
    for (const flow of recorded) if (this.#periods.size < MAX_FLOWS) extend(this.#periods, { ...flow, ...seen });
    return this.#flows.size > size;
  }

  /** Returns the flow, or a coarser flow without its port or peer if a new row would exceed a limit. */
  #withinLimits(flow: Flow): Flow {
    if (this.#flows.has(flowId(flow))) return flow;
    const used = (key: string) => this.#used.get(key) ?? 0;
    const narrowed = used(pairOf(flow)) < MAX_PORTS ? flow : { ...flow, port: 0, label: "" };
    if (this.#flows.has(flowId(narrowed)) || used(quotaOf(flow)) < MAX_FLOWS_PER_CALLER) return narrowed;
    return { ...flow, ...(isWorkload(flow.caller) ? { callee: others } : { caller: others }), port: 0, label: "" };
  }

  #put(flow: Flow): void {
    const known = this.#flows.get(flowId(flow));
    this.#flows.set(flowId(flow), sumFlows(known, flow));
    if (!known) for (const key of [pairOf(flow), quotaOf(flow)]) this.#used.set(key, (this.#used.get(key) ?? 0) + 1);
  }

  content(): DayContent {
    const flows = [...this.#flows.values()];
    const periods = [...this.#periods.values()];
    return { flows, periods, lost: this.#lost, lostAt: this.#lostAt };
  }
}
