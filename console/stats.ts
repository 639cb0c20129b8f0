/** What the charts of services show. Pure. */
import { bytesText, cpuText, millisecondsText } from "../src/diagnostics/stats/format.ts";
import type { ServiceStats, StatsReport, StatsValues } from "../src/diagnostics/stats/types.ts";
import { rate } from "./format.ts";

export interface ChartSeries {
  readonly title: string;
  readonly format: (value: number) => string;
  /** One for each period; null is a gap. */
  readonly values: readonly (number | null)[];
  /** Any value above zero is an error. */
  readonly isError?: boolean;
}

/** The sum of the known values, or null if none is known. */
function sumOf(values: readonly (number | null | undefined)[]): number | null {
  const known = values.filter((value) => typeof value === "number");
  return known.length > 0 ? known.reduce((sum, value) => sum + value, 0) : null;
}

/** The charts of these services together. Those that would show nothing but zero for most services are left out. */
export function chartSeries(periods: StatsReport["periods"], services: readonly ServiceStats[]): ChartSeries[] {
  const summed = (read: (point: StatsValues) => number | null) =>
    periods.map((_, index) => sumOf(services.map(({ points }) => points[index] && read(points[index]))));
  const divided = (values: (number | null)[], divisor: (index: number) => number | null | undefined) =>
    values.map((value, index) => {
      const by = divisor(index);
      return value !== null && by ? value / by : null;
    });
  const perSecond = (read: (point: StatsValues) => number | null) =>
    divided(summed(read), (index) => periods[index]?.seconds);
  const requests = summed((point) => point.requests);
  const responseMs = summed((point) => (point.responseMs ?? 0) * (point.requests ?? 0));
  const byteRate = (bytes: number) => `${bytesText(bytes)}/s`;
  const ofProxy: ChartSeries[] = [
    { title: "Requests", format: rate, values: perSecond((point) => point.requests) },
    { title: "5xx responses", format: String, values: summed(({ errors }) => errors), isError: true },
    { title: "Response time", format: millisecondsText, values: divided(responseMs, (index) => requests[index]) },
  ];
  const rare: ChartSeries[] = [
    { title: "Throttled", format: cpuText, values: perSecond(({ throttledSeconds }) => throttledSeconds) },
    { title: "OOM kills", format: String, values: summed(({ oomKills }) => oomKills), isError: true },
    { title: "Restarts", format: String, values: summed(({ restarts }) => restarts), isError: true },
  ];
  return [
    { title: "CPU", format: cpuText, values: summed(({ cpu }) => cpu) },
    { title: "Memory", format: bytesText, values: summed(({ memoryBytes }) => memoryBytes) },
    { title: "Received", format: byteRate, values: perSecond(({ receivedBytes }) => receivedBytes) },
    { title: "Sent", format: byteRate, values: perSecond(({ sentBytes }) => sentBytes) },
    ...(requests.some((value) => value !== null) ? ofProxy : []),
    ...rare.filter(({ values }) => values.some(Boolean)),
  ];
}

/** The stretches without a gap, as the indexes of their values. */
export function stretchesOf(values: readonly (number | null)[]): number[][] {
  const stretches: number[][] = [];
  for (const [index, value] of values.entries()) {
    if (value === null) continue;
    if ((values[index - 1] ?? null) === null) stretches.push([]);
    stretches.at(-1)?.push(index);
  }
  return stretches;
}
