/** A real Prometheus scrapes a two-node swarm and evaluates the shipped rules and every dashboard panel. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { copyFileSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { fileURLToPath } from "node:url";
import * as z from "zod";
import { startDetached } from "../../src/base/process/process.ts";
import { inside } from "../../src/lab/host.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { alertReceiver, skeinAlerts } from "../support/alerts.ts";
import { soonStable, TestLab } from "../support/lab.ts";
import { eventually } from "../support/wait.ts";

const files = fileURLToPath(new URL("../../etc/prometheus", import.meta.url));
const PORT = 9323;
let lab: TestLab;
let targets: string[] = [];

before(async () => {
  lab = await TestLab.up("metrics", "10.62.0.0/24", {
    names: ["one", "two"],
    settings: { "metrics-addr": `0.0.0.0:${PORT}` },
  });
  targets = ["one", "two"].map((name) => `${lab.host(name).address}:${PORT}`);
  await lab.swarm();
  await lab.ok("one", "network", "create", "-d", "overlay", "--attachable", "net");
  const service = ["--name", "web", "--network", "net", "--publish", "8080:80", "--replicas", "2", ...soonStable];
  await lab.ok("one", "service", "create", "--quiet", ...service, "skein/hello");
  await lab.ok("two", "run", "-d", "--name", "box", "--network", "net", "skein/box", "sleep", "1000");
  await lab.ok(
    "two",
    "exec",
    "box",
    "sh",
    "-c",
    "for i in 1 2 3; do until wget -qO- http://web/; do sleep 0.1; done; done",
  );
});
after(async () => {
  await lab?.[Symbol.asyncDispose]();
});

const page = async (host: string) =>
  (await lab.in("one", "curl", "-sf", `http://${lab.host(host).address}:${PORT}/metrics`)).stdout;

async function metricValue(host: string, series: string): Promise<number> {
  const line = (await page(host)).split("\n").find((one) => one.startsWith(`${series} `));
  return Number(line?.split(" ").at(-1));
}

const expect = (host: string, series: string, right: (value: number) => boolean) =>
  eventually(`${series} on ${host}`, async () => right(await metricValue(host, series)));

test("both nodes report accurate swarm metrics", async () => {
  await expect("one", 'swarm_manager_nodes{state="ready"}', (value) => value === 2);
  // Two service tasks, plus the standalone container's network attachment, which SwarmKit also counts.
  await expect("one", 'swarm_manager_tasks_total{state="running"}', (value) => value === 3);
  await expect("one", "skein_tasks_missing", (value) => value === 0);
  await expect("one", "swarm_manager_leader", (value) => value === 1);
  assert.ok(Number.isNaN(await metricValue("two", "swarm_manager_leader")), "a worker does not export it");
  for (const host of ["one", "two"]) {
    await expect(host, "skein_node_active", (value) => value === 1);
    await expect(host, "skein_node_certificate_used_ratio", (value) => value > 0 && value < 0.01);
    await expect(host, 'skein_gossip_members{state="alive"}', (value) => value === 2);
    await expect(host, 'skein_balancer_backends{service="web",network="net",state="serving"}', (value) => value === 2);
  }
  await expect("two", "skein_dns_queries_total", (value) => value >= 3);
  await expect("two", "skein_convergence_seconds_count", (value) => value >= 1);
  await expect("two", 'engine_daemon_container_states_containers{state="running"}', (value) => value === 2);
});

test("promtool objects only to Docker's own metric names", async () => {
  for (const host of ["one", "two"]) {
    let findings = "";
    try {
      execFileSync("promtool", ["check", "metrics"], { input: await page(host), encoding: "utf8", stdio: "pipe" });
    } catch (error) {
      findings = String((error as { stderr?: unknown }).stderr);
    }
    const ours = findings.split("\n").filter((line) => line !== "" && !/^(?:engine_daemon|swarm)_/.test(line));
    assert.deepEqual(ours, []);
  }
});

test("a counter is exported before its first event", async () => {
  assert.match(await page("two"), /^skein_gossip_dropped_total\{reason="tablesFull"\} 0$/m);
});

test("external changes to a host's network are counted", async () => {
  await lab.in("two", "ip", "link", "set", "docker0", "down");
  const total = async () =>
    (await page("two"))
      .split("\n")
      .filter((line) => line.startsWith("skein_repairs_total{"))
      .reduce((sum, line) => sum + Number(line.split(" ").at(-1)), 0);
  await eventually("a repair is counted", async () => (await total()) > 0);
});

test("skein alerts delivers a test message, and keeps the URL secret", async () => {
  await using receiver = await alertReceiver(lab);
  const alerts = (...args: string[]) => skeinAlerts(lab, "one", ...args);
  const { stdout } = await alerts("add", `${receiver.url}/token`);
  const [, id = ""] = /^added (\w+) \(json, /.exec(stdout) ?? assert.fail(stdout);
  assert.equal((await alerts("test")).code, 0);
  assert.match(receiver.bodies("/token").join(), /This is a test/);
  receiver.status = 404;
  const failed = await alerts("test", id);
  assert.deepEqual([failed.code, /failed: HTTP status 404/.test(failed.stdout)], [1, true]);
  assert.doesNotMatch((await alerts("ls", "--json")).stdout, /token/);
  assert.equal(await lab.ok("one", "secret", "ls", "-q"), "");
  assert.equal((await alerts("rm", id)).code, 0);
  assert.equal((await alerts("ls")).stdout.trim(), "no receivers");
});

const queryResponse = z.object({ status: z.literal("success"), data: z.object({ result: z.array(z.unknown()) }) });
const rulesResponse = z.object({
  data: z.object({
    groups: z.array(
      z.object({
        rules: z.array(z.object({ name: z.string(), health: z.string(), lastError: z.string().optional() })),
      }),
    ),
  }),
});
const labelResponse = z.object({ data: z.array(z.string()) });
const dashboard = z.object({
  templating: z.object({ list: z.array(z.object({ name: z.string(), query: z.unknown() })) }),
  panels: z.array(z.object({ title: z.string(), targets: z.array(z.object({ expr: z.string() })) })),
});

test("Prometheus scrapes both nodes, evaluates every rule, and has data for each panel", async () => {
  const dir = join(lab.host("one").stateDir, "prometheus");
  mkdirSync(dir);
  copyFileSync(join(files, "skein-alerts.yml"), join(dir, "skein-alerts.yml"));
  const config = {
    global: { scrape_interval: "1s", evaluation_interval: "1s" },
    rule_files: ["skein-alerts.yml"],
    scrape_configs: [{ job_name: "skein", static_configs: [{ targets }] }],
  };
  // JSON is YAML.
  writeFileSync(join(dir, "prometheus.yml"), JSON.stringify(config));
  const words = [`--config.file=${dir}/prometheus.yml`, `--storage.tsdb.path=${dir}/data`];
  startDetached(
    inside(hostOf(lab.lab, "one").state, ["prometheus", ...words, "--web.listen-address=127.0.0.1:9090"]),
    join(dir, "log"),
  );
  const get = async (path: string, ...more: string[]) => {
    const { stdout } = await lab.in("one", "curl", "-sfG", `http://127.0.0.1:9090/api/v1/${path}`, ...more);
    return stdout === "" ? undefined : (JSON.parse(stdout) as unknown);
  };
  let chosen = ".*";
  const query = async (expr: string) => {
    const asked = expr.replaceAll("$instance", chosen);
    const found = queryResponse.safeParse(await get("query", "--data-urlencode", `query=${asked}`));
    return found.success ? found.data.data.result.length : 0;
  };
  await eventually(
    "both nodes are scraped twice",
    async () => (await query("count_over_time(up[1m]) > 1 and up == 1")) === 2,
  );
  await eventually("every rule was evaluated", async () => {
    const rules = rulesResponse.parse(await get("rules")).data.groups.flatMap((group) => group.rules);
    return rules.length > 10 && rules.every(({ health }) => health === "ok");
  });
  const { panels, templating } = dashboard.parse(
    JSON.parse(readFileSync(join(files, "grafana-dashboard.json"), "utf8")),
  );
  // The dashboard's host variable, and how Grafana interpolates several selected hosts into a query.
  const { query: choice } = templating.list.find(({ name }) => name === "instance") ?? {};
  const [, metric = "", label = ""] = /label_values\((\w+), (\w+)\)/.exec(JSON.stringify(choice)) ?? [];
  const found = await get(`label/${label}/values`, "--data-urlencode", `match[]=${metric}`);
  const hosts = labelResponse.parse(found).data;
  assert.deepEqual(hosts.sort(), targets.sort());
  chosen = `(${hosts.map((host) => host.replaceAll(".", "\\\\.")).join("|")})`;
  for (const { title, targets: asked } of panels) {
    for (const { expr } of asked) {
      // This lab has no HTTPS proxy, so another counter with the same labels stands in for the proxy's three.
      const served = expr.replace(/_service_(requests|errors|response_seconds)_total/g, "_service_cpu_seconds_total");
      await eventually(`${title}: ${expr}`, async () => (await query(served)) > 0);
    }
  }
});
