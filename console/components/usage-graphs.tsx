/** Graphs of the CPU and memory usage of nodes over the last hour, from the history that each node keeps. */
import { useState } from "preact/hooks";
import type { AcrossNodes } from "../../src/console-server/types.ts";
import type { HostUsageHistory } from "../../src/diagnostics/watch/types.ts";
import { useApi } from "../api.ts";
import { ago, bytes, count } from "../format.ts";

const REFRESH_MS = 15_000;
/** The shortest time axis, for a daemon that has just started. */
const MIN_SPAN_MS = 5_000;
/** Usage above this fraction is shown as a warning. */
const FULL = 0.9;
const HEIGHT = 40;

/** Queries these nodes; without any, it queries the connected engine. The graphs of all nodes share one time axis. */
export function useUsageHistory(nodes: readonly string[]) {
  const query = new URLSearchParams(nodes.map((node) => ["node", node]));
  const { value, error } = useApi<AcrossNodes<HostUsageHistory>>(`/api/usage?${query}`, 0, REFRESH_MS);
  const results = value?.nodes ?? [];
  const spanMs = Math.max(MIN_SPAN_MS, ...results.map((node) => node.value?.samples[0]?.ageMs ?? 0));
  return { results, spanMs, error };
}

interface UsageGraphsProps {
  readonly history: ReturnType<typeof useUsageHistory>;
  /** Undefined for the connected engine. */
  readonly node: string | undefined;
}

export function UsageGraphs({ history: { results, spanMs, error }, node }: UsageGraphsProps) {
  const result = results.find(({ id, local }) => (node === undefined ? local : id === node));
  const reason = result?.error ?? error;
  if (!result?.value) return <p class="soft graphs-missing">{reason ? `No usage data: ${reason}.` : "Loading …"}</p>;
  const { samples, cpuTotal, memoryTotal } = result.value;
  const percent = (share: number) => `${Math.round(100 * share)} %`;
  return (
    <>
      <div class="graphs">
        <Graph
          title="CPU"
          points={samples.map(({ ageMs, cpu }) => ({ ageMs, share: Math.min(1, cpu / Math.max(1, cpuTotal)) }))}
          spanMs={spanMs}
          format={percent}
          total={count(Math.round(cpuTotal / 1e9), "CPU")}
        />
        <Graph
          title="Memory"
          points={samples.map(({ ageMs, memory }) => ({ ageMs, share: memory / Math.max(1, memoryTotal) }))}
          spanMs={spanMs}
          format={(share) => bytes(share * memoryTotal)}
          total={bytes(memoryTotal)}
        />
      </div>
      <FreeDisk disk={result.value.disk} />
    </>
  );
}

export function FreeDisk({ disk }: Pick<HostUsageHistory, "disk">) {
  if (!disk) return null;
  return (
    <span class={`disk ${disk.free < (1 - FULL) * disk.total ? "warn" : "soft"}`} title={disk.path}>
      Disk: {bytes(disk.free)} free of {bytes(disk.total)}
    </span>
  );
}

interface GraphProps {
  readonly title: string;
  /** Oldest first; `share` is a fraction of the node's capacity. */
  readonly points: readonly { readonly ageMs: number; readonly share: number }[];
  readonly spanMs: number;
  readonly format: (share: number) => string;
  readonly total: string;
}

function Graph({ title, points, spanMs, format, total }: GraphProps) {
  const [pointedAge, setPointedAge] = useState<number>();
  const [first, last] = [points[0], points.at(-1)];
  if (!first || !last) return <p class="soft">{title}: no samples yet.</p>;
  const x = (ageMs: number) => (100 * (1 - ageMs / spanMs)).toFixed(2);
  const line = points.map(({ ageMs, share }) => `${x(ageMs)},${(HEIGHT * (1 - share)).toFixed(2)}`).join(" ");
  const distance = ({ ageMs }: typeof last) => Math.abs(ageMs - (pointedAge ?? 0));
  const shown = points.reduce((best, point) => (distance(point) < distance(best) ? point : best));
  const peak = format(Math.max(...points.map(({ share }) => share)));
  const span = spanMs < 60_000 ? ago(spanMs) : `${Math.round(spanMs / 60_000)} min`;
  return (
    <figure class={last.share > FULL ? "graph full" : "graph"}>
      <figcaption>
        <span class="soft">{title}</span> <b>{format(shown.share)}</b>{" "}
        <span class="soft">{shown === last ? `of ${total}` : `${ago(shown.ageMs)} ago`}</span>
      </figcaption>
      <svg
        viewBox={`0 0 100 ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title} over the last ${span}: at most ${peak}`}
        onPointerMove={({ clientX, currentTarget }) => {
          const { right, width } = currentTarget.getBoundingClientRect();
          setPointedAge((spanMs * (right - clientX)) / width);
        }}
        onPointerLeave={() => setPointedAge(undefined)}
      >
        <polygon points={`${x(first.ageMs)},${HEIGHT} ${line} 100,${HEIGHT}`} />
        <polyline points={line} />
        {shown !== last && <line x1={x(shown.ageMs)} x2={x(shown.ageMs)} y1={0} y2={HEIGHT} />}
      </svg>
      <div class="axis" aria-hidden="true">
        <span>{span} ago</span>
        <span>peak {peak}</span>
      </div>
    </figure>
  );
}
