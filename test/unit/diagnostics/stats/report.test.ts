/** How the nodes' rows become one report, and the text of `skein top`. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { parseTopTime } from "../../../../src/cli/top.ts";
import { sortedStats, topText } from "../../../../src/cli/top-text.ts";
import { cellOf, PROXY_UNREAD, RECORDED } from "../../../../src/diagnostics/stats/cells.ts";
import {
  type KnownService,
  type ReportingNode,
  statsPeriods,
  statsReport,
} from "../../../../src/diagnostics/stats/report.ts";
import type { StatsCell } from "../../../../src/swarm/calls/stats-calls.ts";

const HOUR_MS = 3_600_000;
const NOW = 500_000 * HOUR_MS;
const periods = statsPeriods({ name: "", since: NOW - 3 * HOUR_MS, points: 3 }, NOW);

type Cells = (Partial<StatsCell> | null)[];

/** `first` and `last` are seconds into the hour. */
function node(name: string, services: Record<string, Cells>, hasProxy = false): ReportingNode {
  const rows = Object.entries<Cells>({ [RECORDED]: [{}, {}, {}], ...services }).map(([service, cells]) => ({
    name: service,
    stack: "",
    cells: cells.map((cell, index) => {
      const start = (periods.bounds[index] ?? 0) / 1000;
      const { first = 0, last = 3600 } = cell ?? {};
      return (
        cell && { ...cellOf(() => 0), ms: 1000 * (last - first), ...cell, first: start + first, last: start + last }
      );
    }),
  }));
  return { name, joinedAt: 0, hasProxy, stats: { services: rows } };
}

const known = (name: string, more: Partial<KnownService> = {}): KnownService => ({
  ...{ name, stack: "", hasDomain: false, restartsAlways: true, nodes: new Set<string>() },
  ...more,
});

test("replicas add up, and a service that has moved is not doubled", () => {
  const replica = { cpuMs: HOUR_MS, memory: 100 };
  const half = { cpuMs: HOUR_MS / 2, memory: 100 };
  const nodes = [
    node("a", { web: [replica, replica, replica], db: [replica, { ...half, last: 1800 }, null] }),
    node("b", { web: [replica, replica, replica], db: [null, { ...half, first: 1800 }, replica] }),
  ];
  const { services, missing } = statsReport(periods, nodes, [known("web")], NOW);
  assert.deepEqual(missing, []);
  assert.partialDeepStrictEqual(services, [
    { name: "db", cpu: 1, cpuSeconds: 3 * 3600, memoryBytes: 100, isRemoved: true },
    { name: "web", cpu: 2, memoryBytes: 200, requests: null },
  ]);
});

test("a gap is never zero, and its node is named", () => {
  const nodes: ReportingNode[] = [
    node("a", { [RECORDED]: [{}, null, {}], web: [{ cpuMs: HOUR_MS }, null, {}] }),
    { name: "old", joinedAt: 0, hasProxy: false, stats: "it runs an older version of Skein" },
    { ...node("new", { [RECORDED]: [null, null, {}] }), joinedAt: NOW - HOUR_MS },
  ];
  const report = statsReport(periods, nodes, [known("web"), known("db", { nodes: new Set(["old"]) })], NOW);
  const [note, ...lines] = topText(
    { ...report, services: sortedStats(report.services, "cpu", false) },
    "cpu",
    false,
  ).split("\n");
  assert.match(note ?? "", /^[\d :-]+ to [\d :-]+: mean CPU/);
  assert.deepEqual(
    lines.map((line) => line.replace(/ +/g, " ")),
    [
      "Rows of node a are missing: it has no rows for 60 min of this time.",
      "Rows of node old are missing: it runs an older version of Skein.",
      "Values with * may be too low.",
      "",
      "SERVICE CPU THROTTLED MEMORY OOM RESTARTS NET IN / OUT CPU GRAPH",
      "web* 50 % 0 - 0 0 0 B / 0 B █·▁",
      "db* - - - - - - ···",
      "",
    ],
  );
});

test("requests are zero only while every proxy was read, and their time is weighted", () => {
  const proxied = (requests: number, responseMs: number) => ({ ms: 0, requests, responseMs });
  const nodes = [
    node("a", { web: [{}, {}, { requests: 9, responseMs: 90 }] }, true),
    node("b", { web: [null, null, proxied(1, 910)], [PROXY_UNREAD]: [null, {}, null] }, true),
  ];
  const { services, missing } = statsReport(periods, nodes, [known("web", { hasDomain: true })], NOW);
  assert.partialDeepStrictEqual(services, [
    { responseMs: 100, missingNodes: ["b"], points: [{ requests: 0 }, { requests: null }, { requests: 10 }] },
  ]);
  assert.match(missing[0]?.reason ?? "", /could not read its proxy's counters for 60 min/);
});

test("a kill for memory is named with its time and node, and a completed job is no restart", () => {
  const killed = (oomAt: number) => ({ oomKills: 1, oomAt, failures: 1, exits: 1 });
  const nodes = [
    node("a", { db: [killed(5), {}, {}], job: [{ exits: 4 }] }),
    node("b", { db: [null, killed(9), null] }),
  ];
  const report = statsReport(periods, nodes, [known("db"), known("job", { restartsAlways: false })], NOW);
  assert.partialDeepStrictEqual(report.services, [
    { restarts: 4, lastOomKill: { at: 9000, node: "b" } },
    { restarts: 0 },
  ]);
  assert.match(topText(report, "cpu", false), /^db was killed for memory 2 times, last at .* on b\.$/m);
});

test("periods are limited to the last seven days, and impossible times are refused", () => {
  const query = { name: "", points: 24 };
  const { bounds, stepMs } = statsPeriods({ ...query, since: 0 }, NOW);
  assert.deepEqual([bounds[0], bounds.at(-1), stepMs], [NOW - 168 * HOUR_MS, NOW, 8 * HOUR_MS]);
  assert.throws(() => statsPeriods({ ...query, since: NOW + 1 }, NOW), /before the present/);
  assert.throws(() => statsPeriods({ ...query, since: NOW - 1, until: NOW - 2 }, NOW), /before until/);
  assert.throws(() => statsPeriods({ ...query, since: 0, until: 1 }, NOW), /seven days/);
  assert.deepEqual(["7d", "1d12h", "90m", "2027-01-31T22:00Z"].map(parseTopTime), [
    "168h",
    "24h12h",
    "90m",
    "1801432800",
  ]);
  for (const text of ["7", "", "yesterday", "2027-13-45", "-1h"])
    assert.throws(() => parseTopTime(text), /expected a duration/);
});
