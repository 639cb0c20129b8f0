/** Encodes metrics in the Prometheus text exposition format, version 0.0.4. */
import type { Histogram } from "../../base/collections/histogram.ts";
import { printableText } from "../../base/quoting.ts";

type Labels = Readonly<Record<string, string>>;

export interface MetricFamily {
  readonly name: string;
  readonly help: string;
  readonly type: "counter" | "gauge" | "histogram";
  readonly samples: readonly { readonly labels?: Labels; readonly value: number | Histogram }[];
}

export const METRICS_TYPE = "text/plain; version=0.0.4; charset=utf-8";

const escaped = (text: string) => printableText(text).replaceAll("\\", "\\\\").replaceAll("\n", "\\n");

function line(name: string, labels: Labels, value: number): string {
  const pairs = Object.entries(labels).map(([key, text]) => `${key}="${escaped(text).replaceAll('"', '\\"')}"`);
  const shown = Number.isFinite(value) ? String(value) : Number.isNaN(value) ? "NaN" : value > 0 ? "+Inf" : "-Inf";
  return `${name}${pairs.length > 0 ? `{${pairs.join(",")}}` : ""} ${shown}`;
}

function linesOf(name: string, labels: Labels, value: number | Histogram): string[] {
  if (typeof value === "number") return [line(name, labels, value)];
  const buckets = value.cumulated();
  return [
    ...value.limits.map((limit, index) =>
      line(`${name}_bucket`, { ...labels, le: String(limit) }, buckets[index] ?? 0),
    ),
    line(`${name}_bucket`, { ...labels, le: "+Inf" }, value.count),
    line(`${name}_sum`, labels, value.sum),
    line(`${name}_count`, labels, value.count),
  ];
}

/** Families without samples are left out. */
export function exposition(families: readonly MetricFamily[]): string {
  return families
    .filter(({ samples }) => samples.length > 0)
    .flatMap(({ name, help, type, samples }) => [
      `# HELP ${name} ${escaped(help)}`,
      `# TYPE ${name} ${type}`,
      ...samples.flatMap(({ labels = {}, value }) => linesOf(name, labels, value)),
    ])
    .join("\n")
    .concat("\n");
}

export const gauge = (name: string, help: string, value: number): MetricFamily => ({
  name,
  help,
  type: "gauge",
  samples: [{ value }],
});

export const counter = (name: string, help: string, value: number): MetricFamily => ({
  ...gauge(name, help, value),
  type: "counter",
});

/** A family with one sample per entry, distinguished by one label. */
export const byLabel = (
  type: "counter" | "gauge",
  name: string,
  help: string,
  label: string,
  values: Iterable<readonly [string, number]>,
): MetricFamily => ({
  name,
  help,
  type,
  samples: [...values].map(([key, value]) => ({ labels: { [label]: key }, value })),
});
