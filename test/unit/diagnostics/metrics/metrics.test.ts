/** Prometheus metrics: the text format, an engine's values, the alert rules, the dashboard and the documentation. */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { parse } from "yaml";
import * as z from "zod";
import { Histogram } from "../../../../src/base/collections/histogram.ts";
import { nullLogger } from "../../../../src/base/log.ts";
import { serveMetrics } from "../../../../src/daemon/metrics.ts";
import { trackedKinds } from "../../../../src/diagnostics/health/kinds.ts";
import { exposition } from "../../../../src/diagnostics/metrics/text.ts";
import { flags } from "../../../support/flags.ts";
import { request, testHost } from "../../engine/fakes.ts";

const root = fileURLToPath(new URL("../../../..", import.meta.url));

test("the text format: escapes, histograms, empty families", () => {
  const took = new Histogram([0.1, 1]);
  for (const seconds of [0.05, 0.1, 0.5, 3]) took.add(seconds);
  const text = exposition([
    {
      name: "a",
      help: "x\\y\nz",
      type: "gauge",
      samples: [{ labels: { l: 'q"\\\n' }, value: Number.POSITIVE_INFINITY }],
    },
    { name: "b", help: "none", type: "counter", samples: [] },
    { name: "c", help: "times", type: "histogram", samples: [{ labels: { k: "v" }, value: took }] },
  ]);
  assert.equal(
    text,
    [
      ...["# HELP a x\\\\y\\nz", "# TYPE a gauge", 'a{l="q\\"\\\\\\n"} +Inf', "# HELP c times", "# TYPE c histogram"],
      ...['c_bucket{k="v",le="0.1"} 2', 'c_bucket{k="v",le="1"} 3', 'c_bucket{k="v",le="+Inf"} 4'],
      ...['c_sum{k="v"} 3.65', 'c_count{k="v"} 4', ""],
    ].join("\n"),
  );
});

test("metrics follow the engine's activity", async () => {
  await using host = await testHost();
  const value = async (name: string) =>
    Number(
      (await host.diagnostics.metrics())
        .split("\n")
        .find((line) => line.startsWith(`${name} `))
        ?.split(" ")
        .at(-1),
    );
  assert.equal(await value('engine_daemon_container_states_containers{state="stopped"}'), 0);
  for (const name of ["one", "two"]) await host.engine.containers.create(request({ name }));
  await host.engine.containers.start("one");
  assert.equal(await value('engine_daemon_container_states_containers{state="running"}'), 1);
  assert.equal(await value('engine_daemon_container_states_containers{state="stopped"}'), 1);
  assert.equal(await value('engine_daemon_container_actions_seconds_count{action="create"}'), 2);
  assert.equal(await value('engine_daemon_container_actions_seconds_count{action="start"}'), 1);
  await host.engine.containers.remove("two", { force: false, volumes: false });
  assert.equal(await value('engine_daemon_container_actions_seconds_count{action="delete"}'), 1);
  assert.ok((await value("engine_daemon_events_total")) >= 4);
  assert.equal(await value('skein_balancer_backends{service="web",network="n",state="serving"}'), 2);
  assert.equal(await value("skein_dns_queries_total"), 7);
  const lines = (await host.diagnostics.metrics()).split("\n");
  const series = lines.filter((line) => line !== "" && !line.startsWith("#")).map((line) => line.replace(/ \S+$/, ""));
  assert.equal(new Set(series).size, series.length, "no series is exported twice");
});

test("the conntrack tables and DNS queries are exported", async () => {
  await using host = await testHost();
  const { view } = host.engine.network;
  const measures = view.measures();
  Object.assign(view, { measures: () => ({ ...measures, tables: [{ owner: "host", count: 12, max: 100 }] }) });
  const lines = (await host.diagnostics.metrics()).split("\n");
  const samplesOf = (name: string) =>
    lines.filter((line) => line.split(/[ {]/)[0] === name).map((line) => line.slice(name.length));
  assert.deepEqual(
    [
      "skein_conntrack_entries",
      "skein_conntrack_entries_limit",
      "skein_conntrack_tables_full",
      "skein_dns_queries_total",
    ].map(samplesOf),
    [['{table="host"} 12', '{table="fullest container"} 0'], [" 100"], [" 0"], [" 7"]],
  );
});

test("the endpoint serves only /metrics and survives a failed scrape", async () => {
  let text = "x 1\n";
  const read = async () => {
    if (text === "") throw new Error("broken");
    return text;
  };
  const place = { host: "127.0.0.1", port: 19_323 };
  const server = await serveMetrics(place, read, nullLogger);
  const ask = (path: string, method = "GET") => fetch(`http://127.0.0.1:19323${path}`, { method });
  try {
    const answer = await ask("/metrics?x=1");
    assert.match(answer.headers.get("content-type") ?? "", /^text\/plain; version=0\.0\.4/);
    assert.equal(await answer.text(), "x 1\n");
    assert.equal((await ask("/")).status, 404);
    assert.equal((await ask("/metrics", "POST")).status, 405);
    text = "";
    assert.equal((await ask("/metrics")).status, 500);
    await assert.rejects(serveMetrics(place, read, nullLogger), /--metrics-addr 127\.0\.0\.1:19323: .*EADDRINUSE/);
  } finally {
    await server[Symbol.asyncDispose]();
  }
});

/** Metric names and help texts, extracted from the source. */
const known = new Map(
  globSync("src/diagnostics/metrics/*.ts", { cwd: root })
    .sort()
    .flatMap((file) => [
      ...readFileSync(join(root, file), "utf8").matchAll(
        /"((?:engine|swarm|skein|process|nodejs)_[a-z\d_]+)",\s*(?:help: )?"([^"]+)"/g,
      ),
    ])
    .map(([, name = "", help = ""]) => [name, help] as const),
);

test("docs/metrics.md lists every metric; --update regenerates its table", () => {
  const path = join(root, "docs/metrics.md");
  const page = readFileSync(path, "utf8");
  const head = "| Metric | Description |\n|---|---|";
  const rows = [...known].map(([name, help]) => `| \`${name}\` | ${help} |`);
  const wanted = `${page.slice(0, page.indexOf(head))}${[head, ...rows].join("\n")}\n`;
  assert.ok(known.size > 40, `found only ${known.size} metrics`);
  if (flags.update) writeFileSync(path, wanted);
  assert.equal(readFileSync(path, "utf8"), wanted);
});

const rules = z.object({
  groups: z.array(z.object({ rules: z.array(z.object({ alert: z.string(), expr: z.string() })) })),
});
const dashboard = z.object({
  panels: z.array(z.object({ title: z.string(), targets: z.array(z.object({ expr: z.string() })) })),
});

test("alerts and the dashboard use only existing metrics, and each alert is documented", () => {
  const read = (name: string) => readFileSync(join(root, "etc/prometheus", name), "utf8");
  const alerts = rules.parse(parse(read("skein-alerts.yml"))).groups.flatMap((group) => group.rules);
  const { panels } = dashboard.parse(JSON.parse(read("grafana-dashboard.json")));
  const asked = [...alerts, ...panels.flatMap(({ targets }) => targets)].flatMap(({ expr }) => [
    ...expr.matchAll(/\b(?:engine|swarm|skein|process)_[a-z\d_]+/g),
  ]);
  assert.ok(asked.length > 30);
  const missing = asked.map(([name]) => name.replace(/_(?:bucket|sum|count)$/, "")).filter((name) => !known.has(name));
  assert.deepEqual(missing, []);
  const page = readFileSync(join(root, "docs/metrics.md"), "utf8");
  for (const { alert } of alerts) assert.ok(page.includes(`| \`${alert}\` |`), alert);
});

const skip = spawnSync("promtool", ["--version"]).error !== undefined && "needs promtool";

test("each alert fires when it should, and no other does", { skip }, () => {
  const path = join(import.meta.dirname, "alerts.yml");
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", path], { encoding: "utf8" });
  assert.equal(status, 0, `${stdout}${stderr}`);
  const tried = readFileSync(path, "utf8");
  for (const [, name = ""] of readFileSync(join(root, "etc/prometheus/skein-alerts.yml"), "utf8").matchAll(
    /alert: (\w+)/g,
  ))
    assert.equal(tried.split(`alertname: ${name}`).length, 3, `${name} is raised once and silent once`);
});

test("every kind of problem fires a rule if it lasts, comes and goes, or changes its level", { skip }, (t) => {
  const codes = Object.entries(trackedKinds).flatMap(([code, { level }]) => (level === "info" ? [] : code));
  const histories = {
    error: { bad: "1x40" },
    warning: { warn: "1x40" },
    intermittent: { bad: "1 stale _ _ _ ".repeat(8).trim() },
    alternating: {
      bad: "1 stale _ _ _ _ _ _ _ _ ".repeat(4).trim(),
      warn: "_ _ _ _ _ 1 stale _ _ _ ".repeat(4).trim(),
    },
  };
  const series = Object.entries(histories).flatMap(([instance, levels]) =>
    Object.entries(levels).flatMap(([level, values]) =>
      codes.map((code) => ({
        series: `skein_problems{instance="${instance}",code="${code}",level="${level}"}`,
        values,
      })),
    ),
  );
  const firing = {
    expr: 'count by (instance) (ALERTS{alertstate="firing"})',
    eval_time: "6m",
    exp_samples: Object.keys(histories).map((instance) => ({
      labels: `{instance="${instance}"}`,
      value: codes.length,
    })),
  };
  const dir = mkdtempSync(join(tmpdir(), "skein-rules-"));
  t.after(() => rmSync(dir, { recursive: true }));
  const tests = [{ interval: "20s", input_series: series, promql_expr_test: [firing] }];
  const ruleFiles = [join(root, "etc/prometheus/skein-alerts.yml")];
  writeFileSync(join(dir, "test.yml"), JSON.stringify({ rule_files: ruleFiles, evaluation_interval: "20s", tests }));
  const { status, stdout, stderr } = spawnSync("promtool", ["test", "rules", join(dir, "test.yml")], {
    encoding: "utf8",
  });
  assert.equal(status, 0, `${stdout}${stderr}`);
});
