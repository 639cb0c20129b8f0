/** Renders the report of `skein top`. Pure. */
import { maxOf } from "../base/collections/list.ts";
import { printableLine } from "../base/quoting.ts";
import { count } from "../base/text.ts";
import { localMinute } from "../base/time/local-minute.ts";
import { bytesText, cpuText, millisecondsText } from "../diagnostics/stats/format.ts";
import type { ServiceStats, StatsReport, StatsValues } from "../diagnostics/stats/types.ts";
import { table } from "./show/table.ts";

const BARS = "▁▂▃▄▅▆▇█";
const GAP = "·";

interface Column {
  readonly head: string;
  readonly read: (values: StatsValues) => number | null;
  readonly format: (value: number, values: StatsValues) => string;
  /** It is a state, of which the live view shows the latest. The others are summed. */
  readonly isLevel?: true;
}

const columns = {
  cpu: { head: "CPU", read: ({ cpu }) => cpu, format: cpuText, isLevel: true },
  throttled: {
    head: "THROTTLED",
    read: ({ throttledSeconds }) => throttledSeconds,
    format: (seconds) => (seconds === 0 ? "0" : millisecondsText(1000 * seconds)),
  },
  memory: { head: "MEMORY", read: ({ memoryBytes }) => memoryBytes, format: bytesText, isLevel: true },
  oom: { head: "OOM", read: ({ oomKills }) => oomKills, format: String },
  restarts: { head: "RESTARTS", read: ({ restarts }) => restarts, format: String },
  network: {
    head: "NET IN / OUT",
    read: ({ receivedBytes, sentBytes }) => (receivedBytes === null ? null : receivedBytes + (sentBytes ?? 0)),
    format: (_, { receivedBytes, sentBytes }) => `${bytesText(receivedBytes ?? 0)} / ${bytesText(sentBytes ?? 0)}`,
  },
  requests: { head: "REQUESTS", read: ({ requests }) => requests, format: String },
  errors: { head: "5XX", read: ({ errors }) => errors, format: String },
  time: { head: "TIME", read: ({ responseMs }) => responseMs, format: millisecondsText },
} satisfies Record<string, Column>;

export type TopSort = keyof typeof columns | "name";
export const topSorts = [...Object.keys(columns), "name"];

const columnOf = (sort: TopSort): Column => columns[sort === "name" ? "cpu" : sort];

const shownValue = (service: ServiceStats, { read, isLevel }: Column, isLive: boolean): number | null =>
  read((isLive && isLevel && service.points.at(-1)) || service);

export function sortedStats(services: readonly ServiceStats[], sort: TopSort, isLive: boolean): ServiceStats[] {
  const key = (service: ServiceStats) => (sort === "name" ? 0 : (shownValue(service, columns[sort], isLive) ?? -1));
  return services.toSorted((first, second) => key(second) - key(first));
}

/** Scaled from zero to the highest value. Only zero gets the lowest bar. */
export function sparkline(values: readonly (number | null)[]): string {
  const highest = maxOf(values.map((value) => value ?? 0));
  const bar = (value: number) => BARS[value > 0 ? Math.ceil(((BARS.length - 1) * value) / highest - 1e-9) || 1 : 0];
  return values.map((value) => (value === null ? GAP : bar(value))).join("");
}

export function topText({ since, until, services, missing }: StatsReport, sort: TopSort, isLive: boolean): string {
  const graphed = columnOf(sort);
  const all: Column[] = Object.values(columns);
  const shown = services.some(({ requests }) => requests !== null) ? all : all.slice(0, all.indexOf(columns.requests));
  const rows = services.map((service) => [
    `${service.name}${service.missingNodes.length > 0 ? "*" : ""}${service.isRemoved ? " (removed)" : ""}`,
    ...shown.map((column) => {
      const value = shownValue(service, column, isLive);
      return value === null ? "" : column.format(value, service);
    }),
    sparkline(service.points.map(graphed.read)),
  ]);
  const notes = [
    isLive
      ? "CPU and memory now; the other columns and the graph cover five minutes."
      : `${localMinute(since)} to ${localMinute(until)}: mean CPU and response time, peak memory, and totals.`,
    ...missing.map(({ node, reason }) => `Rows of node ${node} are missing: ${reason}.`),
    ...(services.some(({ missingNodes }) => missingNodes.length > 0) ? ["Values with * may be too low."] : []),
    ...services.flatMap(({ name, oomKills, lastOomKill: kill }) =>
      kill
        ? `${name} was killed for memory ${count(oomKills ?? 1, "time")}, last at ${localMinute(kill.at)} on ${kill.node}.`
        : [],
    ),
  ];
  const header = ["SERVICE", ...shown.map(({ head }) => head), `${graphed.head} GRAPH`];
  return `${notes.map((note) => `${printableLine(note)}\n`).join("")}\n${table(header, rows) || "no services\n"}`;
}
