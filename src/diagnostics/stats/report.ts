/** Divides a query's time into periods, and combines the nodes' rows into a report. Pure. */
import { maxOf, minOf } from "../../base/collections/list.ts";
import { invalid } from "../../base/errors.ts";
import { ago } from "../../base/time/duration.ts";
import type { NodeStats, StatsCell } from "../../swarm/calls/stats-calls.ts";
import { LIVE_SAMPLES, MINUTE_MS, PROXY_UNREAD, RECORDED, SAMPLE_MS, STATS_RETENTION_MS } from "./cells.ts";
import type { ServiceStats, StatsQuery, StatsReport, StatsValues } from "./types.ts";

const stepsInMinutes = [1, 2, 3, 5, 10, 15, 20, 30, 60, 120, 180, 240, 360, 480, 720, 1440];
/** A restart of the daemon, and the sample that is not complete yet, are no gap worth a message. */
const TOLERATED_GAP_MS = 45_000;

export interface StatsPeriods {
  /** The start of each period, and the end of the last. */
  readonly bounds: readonly number[];
  readonly stepMs: number;
  readonly isLive: boolean;
}

/** Periods begin at multiples of their length, so that the nodes can read whole hours. */
export function statsPeriods({ since, until, points }: StatsQuery, now: number): StatsPeriods {
  if (since === undefined) {
    if (until !== undefined) throw invalid("until needs since");
    const bounds = Array.from({ length: LIVE_SAMPLES + 1 }, (_, index) => now - (LIVE_SAMPLES - index) * SAMPLE_MS);
    return { bounds, stepMs: SAMPLE_MS, isLive: true };
  }
  const end = Math.min(until ?? now, now);
  if (since >= end) throw invalid(`since must be before ${end === now ? "the present" : "until"}`);
  if (end <= now - STATS_RETENTION_MS) throw invalid("the nodes store only the last seven days");
  const from = Math.floor(Math.max(since, now - STATS_RETENTION_MS) / MINUTE_MS) * MINUTE_MS;
  const to = Math.ceil(end / MINUTE_MS) * MINUTE_MS;
  const stepMs =
    MINUTE_MS * (stepsInMinutes.find((step) => step * MINUTE_MS * points >= end - from - MINUTE_MS) ?? 1440);
  const bounds = [from];
  for (let at = (Math.floor(from / stepMs) + 1) * stepMs; at < to; at += stepMs) bounds.push(at);
  return { bounds: [...bounds, to], stepMs, isLive: false };
}

export interface ReportingNode {
  readonly name: string;
  /** It has no rows from before this time, in milliseconds since the epoch. */
  readonly joinedAt: number;
  readonly hasProxy: boolean;
  /** Its rows, or why there are none. */
  readonly stats: NodeStats | string;
}

/** A service that the swarm has now. */
export interface KnownService {
  readonly name: string;
  readonly stack: string;
  readonly hasDomain: boolean;
  /** A task that exits with status 0 is restarted too. */
  readonly restartsAlways: boolean;
  /** The names of the nodes that have its tasks. */
  readonly nodes: ReadonlySet<string>;
}

const sumOf = <T>(items: readonly T[], read: (item: T) => number): number =>
  items.reduce((sum, item) => sum + read(item), 0);

/** Each node's peak counts only together with those of its time, so that a service that has moved is not doubled. */
const peakMemory = (cells: readonly StatsCell[]): number =>
  maxOf(
    new Set(cells.map(({ first, last }) => (first + last) / 2))
      .values()
      .map((at) => sumOf(cells, ({ first, last, memory }) => (first <= at && at <= last ? memory : 0))),
  );

/** How long any node had a task. */
function runningMs(cells: readonly StatsCell[]): number {
  const spanMs = 1000 * (maxOf(cells.map(({ last }) => last)) - minOf(cells.map(({ first }) => first)));
  const sumMs = sumOf(cells, ({ ms }) => ms);
  return maxOf(
    cells.map(({ ms }) => ms),
    Math.min(sumMs, spanMs),
  );
}

/** `periods` has the nodes' cells of each period. With `isCounted`, no request means that there was none. */
function valuesOf(periods: readonly StatsCell[][], restartsAlways: boolean, isCounted: boolean): StatsValues {
  const all = periods.flat();
  const running = periods.map((cells) => cells.filter(({ ms }) => ms > 0)).filter(({ length }) => length > 0);
  const sum = (field: keyof StatsCell) => sumOf(all, (cell) => cell[field]);
  const ifRan = (value: number) => (running.length > 0 ? value : null);
  const requests = sum("requests");
  const ifCounted = (value: number) => (requests > 0 || isCounted ? value : null);
  return {
    cpu: ifRan(sum("cpuMs") / sumOf(running, runningMs)),
    cpuSeconds: ifRan(sum("cpuMs") / 1000),
    throttledSeconds: ifRan(sum("throttledMs") / 1000),
    // A task that has ended before its first sample has an unknown size.
    memoryBytes: ifRan(maxOf(running.map(peakMemory))) || null,
    oomKills: ifRan(sum("oomKills")),
    restarts: ifRan(sum("failures") + (restartsAlways ? sum("exits") : 0)),
    receivedBytes: ifRan(sum("received")),
    sentBytes: ifRan(sum("sent")),
    requests: ifCounted(requests),
    errors: ifCounted(sum("errors")),
    responseMs: requests > 0 ? sum("responseMs") / requests : null,
  };
}

export function statsReport(
  { bounds, stepMs }: StatsPeriods,
  nodes: readonly ReportingNode[],
  known: readonly KnownService[],
  now: number,
): StatsReport {
  const starts = bounds.slice(0, -1);
  const since = bounds[0] ?? now;
  const until = Math.min(now, bounds.at(-1) ?? now);
  const sources = nodes.map((node) => {
    const services = new Map(typeof node.stats === "string" ? [] : node.stats.services.map((row) => [row.name, row]));
    const msOf = (name: string) => starts.map((_, index) => services.get(name)?.cells[index]?.ms ?? 0);
    return { ...node, services, recorded: msOf(RECORDED), unread: msOf(PROXY_UNREAD) };
  });

  const missing = sources.flatMap(({ name: node, stats, joinedAt, recorded, unread }) => {
    if (joinedAt >= until) return [];
    if (typeof stats === "string") return { node, reason: stats };
    const gapMs = until - Math.max(since, joinedAt) - sumOf(recorded, Number);
    const unreadMs = sumOf(unread, Number);
    const reasons = [
      gapMs > TOLERATED_GAP_MS && `it has no rows for ${ago(gapMs)} of this time`,
      unreadMs > TOLERATED_GAP_MS && `it could not read its proxy's counters for ${ago(unreadMs)} of this time`,
      stats.problem,
    ].filter(Boolean);
    return reasons.length > 0 ? { node, reason: reasons.join("; ") } : [];
  });
  const proxies = sources.filter(({ hasProxy }) => hasProxy);
  const counted = starts.map((_, index) => {
    const joined = proxies.filter(({ joinedAt }) => joinedAt < (bounds[index + 1] ?? 0));
    return (
      joined.length > 0 && joined.every(({ recorded, unread }) => (recorded[index] ?? 0) > 2 * (unread[index] ?? 0))
    );
  });

  const current = new Map(known.map((service) => [service.name, service]));
  const recordedNames = sources.flatMap(({ services }) => [...services.keys()].filter((name) => !name.startsWith("/")));
  const services = [...new Set([...current.keys(), ...recordedNames])].sort().map((name): ServiceStats => {
    const service = current.get(name);
    const { hasDomain = false, restartsAlways = false } = service ?? {};
    const rows = sources.flatMap(({ name: node, services }) => {
      const row = services.get(name);
      return row ? { ...row, node } : [];
    });
    const periods = starts.map((_, index) => rows.flatMap(({ cells }) => cells[index] ?? []));
    const isCounted = periods.map((cells, index) => hasDomain && cells.length > 0 && counted[index] === true);
    const [lastOomKill] = rows
      .map(({ node, cells }) => ({
        at: Math.round(
          1000 *
            maxOf(
              cells.map((cell) => cell?.oomAt ?? 0),
              0,
            ),
        ),
        node,
      }))
      .sort((first, second) => second.at - first.at);
    const isAffected = (node: string) =>
      service?.nodes.has(node) ||
      rows.some((row) => row.node === node) ||
      (hasDomain && proxies.some((proxy) => proxy.name === node));
    return {
      name,
      stack: service?.stack ?? rows.find(({ stack }) => stack !== "")?.stack ?? "",
      isRemoved: !service,
      missingNodes: missing.map(({ node }) => node).filter(isAffected),
      ...valuesOf(periods, restartsAlways, isCounted.includes(true)),
      ...(lastOomKill?.at && { lastOomKill }),
      points: periods.map((cells, index) => valuesOf([cells], restartsAlways, isCounted[index] === true)),
    };
  });
  const seconds = (index: number) =>
    Math.round(
      maxOf(
        sources.map(({ recorded }) => recorded[index] ?? 0),
        0,
      ),
    ) / 1000;
  return {
    since,
    until,
    stepMs,
    periods: starts.map((at, index) => ({ at, seconds: seconds(index) })),
    services,
    missing,
  };
}
