/** The charts of a service or a stack over the last hour to week, and the Overview's largest users. */
import { useState } from "preact/hooks";
import type { ReleaseList } from "../../src/base/stacks/types.ts";
import { localMinute } from "../../src/base/time/local-minute.ts";
import { bytesText, cpuText } from "../../src/diagnostics/stats/format.ts";
import type { ServiceStats, StatsReport } from "../../src/diagnostics/stats/types.ts";
import { useApi } from "../api.ts";
import { count } from "../format.ts";
import { choose, serviceAt, useLocation } from "../router.ts";
import { type ChartSeries, chartSeries, stretchesOf } from "../stats.ts";

const REFRESH_MS = 15_000;
const HEIGHT = 40;
const LARGEST_USERS = 5;

const spans = [
  { since: "1h", label: "1 hour", points: 60 },
  { since: "6h", label: "6 hours", points: 72 },
  { since: "24h", label: "1 day", points: 96 },
  { since: "168h", label: "1 week", points: 84 },
] as const;

const useStats = (name: string, since: string, points: number) =>
  useApi<StatsReport>(`/api/stats?${new URLSearchParams({ name, since, points: String(points) })}`, 0, REFRESH_MS);

interface ReleaseMark {
  readonly number: number;
  readonly at: number;
}

/** Without `service`, it shows the whole stack. */
export function StatsCharts({ stack, service }: { readonly stack: string; readonly service?: string }) {
  const chosen = useLocation().query.get("since");
  const span = spans.find(({ since }) => since === chosen) ?? spans[0];
  const { value: report, error } = useStats(service ?? stack, span.since, span.points);
  const history = useApi<ReleaseList>(stack && `/api/stacks/${encodeURIComponent(stack)}/releases`, 0, REFRESH_MS);
  const services = report?.services.filter((own) => (service ? own.name === service : own.stack === stack)) ?? [];
  const releases = (history.value?.releases ?? []).filter(({ at }) => report && at >= report.since).toReversed();
  return (
    <section aria-label="Usage">
      <div class="head">
        <h2>Usage</h2>
        <span class="buttons spaced push">
          {spans.map(({ since, label }) => (
            <button
              key={since}
              type="button"
              aria-pressed={since === span.since}
              onClick={() => choose({ since: since === spans[0].since ? "" : since })}
            >
              {label}
            </button>
          ))}
        </span>
      </div>
      {!report && <p class="soft">{error ? `No usage data: ${error}.` : "Loading …"}</p>}
      {report && (
        <>
          <div class="graphs charts">
            {chartSeries(report.periods, services).map((series) => (
              <Chart key={series.title} series={series} report={report} releases={releases} />
            ))}
          </div>
          {releases.length > 0 && (
            <p class="soft">
              Dashed lines: {releases.map(({ number, at }) => `release ${number} at ${localMinute(at)}`).join(", ")}.
            </p>
          )}
          <OomKills services={services} />
          <MissingRows report={report} />
        </>
      )}
    </section>
  );
}

const MissingRows = ({ report }: { readonly report: StatsReport }) =>
  report.missing.map(({ node, reason }) => (
    <p key={node} class="warn">
      Rows of node {node} are missing: {reason}.
    </p>
  ));

const OomKills = ({ services }: { readonly services: readonly ServiceStats[] }) =>
  services.map(
    ({ name, oomKills, lastOomKill: kill }) =>
      kill && (
        <p key={name} class="bad">
          {name} was killed for memory {count(oomKills ?? 1, "time")}, last at {localMinute(kill.at)} on {kill.node}.
        </p>
      ),
  );

interface ChartProps {
  readonly series: ChartSeries;
  readonly report: StatsReport;
  readonly releases: readonly ReleaseMark[];
}

function Chart({ series: { title, format, values, isError }, report, releases }: ChartProps) {
  const [pointedAt, setPointedAt] = useState<number>();
  const { since, until, periods } = report;
  const highest = Math.max(0, ...values.map((value) => value ?? 0));
  const stretches = stretchesOf(values);
  const x = (at: number) => Math.min(100, (100 * (at - since)) / (until - since)).toFixed(2);
  const startOf = (index: number) => periods[index]?.at ?? until;
  const step = (index: number) => {
    const y = (HEIGHT * (1 - (0.95 * (values[index] ?? 0)) / (highest || 1))).toFixed(2);
    return `${x(startOf(index))},${y} ${x(startOf(index + 1))},${y}`;
  };
  const pointed = pointedAt === undefined ? undefined : periods.findLastIndex(({ at }) => at <= pointedAt);
  const value = pointed === undefined ? (stretches.length > 0 ? highest : null) : (values[pointed] ?? null);
  const summary = stretches.length > 0 ? `at most ${format(highest)}` : "no data";
  return (
    <figure class={isError && highest > 0 ? "graph failing" : "graph"}>
      <figcaption>
        <span class="soft">{title}</span> <b>{value === null ? "no data" : format(value)}</b>{" "}
        <span class="soft">{pointed === undefined ? value !== null && "at most" : localMinute(startOf(pointed))}</span>
      </figcaption>
      <svg
        viewBox={`0 0 100 ${HEIGHT}`}
        preserveAspectRatio="none"
        role="img"
        aria-label={`${title} since ${localMinute(since)}: ${summary}`}
        onPointerMove={({ clientX, currentTarget }) => {
          const { left, width } = currentTarget.getBoundingClientRect();
          setPointedAt(since + ((until - since) * Math.max(0, clientX - left)) / width);
        }}
        onPointerLeave={() => setPointedAt(undefined)}
      >
        {stretches.map((stretch) => {
          const line = stretch.map(step).join(" ");
          const first = stretch[0] ?? 0;
          return (
            <g key={first}>
              <polygon
                points={`${x(startOf(first))},${HEIGHT} ${line} ${x(startOf(first + stretch.length))},${HEIGHT}`}
              />
              <polyline points={line} />
            </g>
          );
        })}
        {releases.map(({ number, at }) => (
          <line key={number} class="release" x1={x(at)} x2={x(at)} y1={0} y2={HEIGHT} />
        ))}
        {pointedAt !== undefined && <line x1={x(pointedAt)} x2={x(pointedAt)} y1={0} y2={HEIGHT} />}
      </svg>
      <div class="axis" aria-hidden="true">
        <span>{localMinute(since).slice(5)}</span>
        <span>now</span>
      </div>
    </figure>
  );
}

export function LargestUsers() {
  const { value: report } = useStats("", "1h", 12);
  const services = report?.services.filter(({ isRemoved, cpu }) => !isRemoved && cpu !== null) ?? [];
  if (!report || services.length === 0) return null;
  const ranking = (title: string, field: "cpu" | "memoryBytes", format: (value: number) => string) => (
    <div>
      <h3 class="soft">{title}</h3>
      <ul class="lines" aria-label={title}>
        {services
          .toSorted((first, second) => (second[field] ?? 0) - (first[field] ?? 0))
          .slice(0, LARGEST_USERS)
          .map((service) => (
            <li key={service.name}>
              <a href={serviceAt(service.name)}>{service.name}</a>
              <span class="tight">{format(service[field] ?? 0)}</span>
            </li>
          ))}
      </ul>
    </div>
  );
  return (
    <section aria-label="Largest users">
      <h2>Largest users of the last hour</h2>
      <div class="columns two">
        {ranking("Mean CPU", "cpu", cpuText)}
        {ranking("Peak memory", "memoryBytes", bytesText)}
      </div>
      <MissingRows report={report} />
    </section>
  );
}
