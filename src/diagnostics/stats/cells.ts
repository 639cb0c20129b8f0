/** How the values of a service combine over time. Pure. */
import type { StatsCell } from "../../swarm/calls/stats-calls.ts";

export const SAMPLE_MS = 10_000;
export const LIVE_SAMPLES = 30;
/** How a node remembers the recent requests of each domain. */
export const TRAFFIC_PERIOD_MS = 30_000;
export const TRAFFIC_PERIODS = 20;
export const MINUTE_MS = 60_000;
export const STATS_RETENTION_MS = 7 * 86_400_000;

/** Two names that no service can have. `ms` is how long the node recorded, and how long it could not read its proxy. */
export const RECORDED = "/recorded";
export const PROXY_UNREAD = "/proxy-unread";

/** The name of each rule is that of its SQL function. */
const rules = {
  first: "min",
  last: "max",
  ms: "sum",
  cpuMs: "sum",
  throttledMs: "sum",
  memory: "max",
  oomKills: "sum",
  oomAt: "max",
  failures: "sum",
  exits: "sum",
  received: "sum",
  sent: "sum",
  requests: "sum",
  errors: "sum",
  responseMs: "sum",
} as const satisfies Record<keyof StatsCell, string>;

export const cellRules = Object.entries(rules) as [keyof StatsCell, "min" | "max" | "sum"][];

export function cellOf(read: (field: keyof StatsCell, index: number) => number): StatsCell {
  const cell: Partial<StatsCell> = {};
  for (const [index, [field]] of cellRules.entries()) cell[field] = read(field, index);
  return cell as StatsCell;
}

export function mergedCells(earlier: StatsCell | undefined, later: StatsCell): StatsCell {
  if (!earlier) return later;
  const merged = { ...earlier };
  for (const [field, rule] of cellRules)
    merged[field] = rule === "sum" ? earlier[field] + later[field] : Math[rule](earlier[field], later[field]);
  return merged;
}

/** `stack` is "" if the node has only seen the service's requests. */
export interface StatsRow {
  readonly stack: string;
  readonly cell: StatsCell;
}

/** The rows of one period, by the service's name. */
export type StatsRows = Map<string, StatsRow>;

export function addRow(rows: StatsRows, name: string, { stack, cell }: StatsRow): void {
  const known = rows.get(name);
  rows.set(name, { stack: stack || (known?.stack ?? ""), cell: mergedCells(known?.cell, cell) });
}
