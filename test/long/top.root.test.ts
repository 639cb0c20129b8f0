/** `skein top`, the problem of failing domains and the check of the first page, on two hosts. The tests build on each other. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { mkdirSync, mkdtempSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { Agent } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, test } from "node:test";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import type { DoctorReport } from "../../src/diagnostics/doctor/types.ts";
import type { ServiceStats, StatsReport } from "../../src/diagnostics/stats/types.ts";
import { ensureDaemon, killDaemon } from "../support/faults.ts";
import { serveNames, startPebble } from "../support/https/authority.ts";
import { skeinOk, trySkein, Visitor } from "../support/https/client.ts";
import { httpsArchive, SITE_IMAGE } from "../support/https/images.ts";
import { TestLab } from "../support/lab.ts";
import { eventually, hold } from "../support/wait.ts";

const SHOP = "shop.example.com";
const MIB = 1 << 20;
const nodes = ["manager", "worker-1"];
/** `/` leads to `/login`, which fails in a broken release. A slow one responds with 503 at first. */
const APPLICATION = `require("http").createServer(({ url }, response) => {
  const { MODE } = process.env;
  if (MODE === "slow" && process.uptime() < 25) return response.writeHead(503).end();
  if (url === "/") return response.writeHead(302, { location: "https://${SHOP}/login" }).end();
  setTimeout(() => response.writeHead(url === "/fail" || MODE === "broken" ? 500 : 200).end(), url === "/slow" ? 400 : 0);
}).listen(3000)`;

const held = new AsyncDisposableStack();
const scratch = held.adopt(mkdtempSync(join(tmpdir(), "skein-top-")), removeTree);
const alerts: string[] = [];
let lab: TestLab;
let visitor: Visitor;

const docker = (...args: string[]) => lab.ok("manager", ...args);
const skein = (...args: string[]) => skeinOk(lab, "manager", ...args);
const top = async (...args: string[]): Promise<StatsReport> => JSON.parse(await skein("top", "--json", ...args));
const statsOf = async (name: string): Promise<ServiceStats> =>
  (await top(name, "--since", "1h")).services[0] ?? assert.fail(name);
const create = (name: string, script: string, ...flags: string[]) => {
  const placed = ["--name", name, "--constraint", "node.role==worker", "--stop-signal", "KILL"];
  return docker("service", "create", "-d", "--no-resolve-image", ...placed, ...flags, "alpine", "sh", "-c", script);
};

function deploy(mode: string, labels: object = {}) {
  const web = {
    image: SITE_IMAGE,
    command: ["node", "-e", APPLICATION],
    environment: { MODE: mode },
    deploy: { labels: { "skein.https.3000.domains": SHOP, ...labels } },
  };
  mkdirSync(join(scratch, "shop"), { recursive: true });
  writeFileSync(join(scratch, "shop/compose.yaml"), JSON.stringify({ services: { web } }));
  return trySkein(lab, "manager", "deploy", "--yes", "--file", join(scratch, "shop/compose.yaml"));
}

async function siteFindings() {
  const { findings }: DoctorReport = JSON.parse((await trySkein(lab, "manager", "doctor", "--json")).stdout);
  return findings.filter(({ code }) => code.startsWith("site-errors"));
}

before(async () => {
  lab = held.use(await TestLab.up("top", "10.48.9.0/24", { hosts: 2 }));
  await lab.swarm();
  for (const image of ["proxy", "site"] as const) await docker("load", "--input", await httpsArchive(image));
  held.use(await serveNames(lab, new Map([[SHOP, [lab.host("manager").address]]])));
  const pebble = held.use(await startPebble(lab, 14_000));
  await skein("https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
  visitor = new Visitor(lab, pebble.root);
  const receiver = createServer(async (request, response) => {
    alerts.push(await text(request));
    response.end();
  });
  const { gateway } = lab.lab.spec;
  await once(held.use(receiver).listen(14_080, gateway), "listening");
  await skein("alerts", "add", `http://${gateway}:14080/`);
  const { code, stdout, stderr } = await deploy("good");
  assert.equal(code, 0, stdout + stderr);
});

after(() => held.disposeAsync());

test("CPU and memory agree with docker stats, and cache does not count", async () => {
  const fill = "head -c 40m /dev/zero >/dev/shm/data; dd if=/dev/zero of=/cache bs=1M count=60 conv=fsync";
  await create("busy", `${fill}; while :; do :; done`, "--limit-cpu", "0.1");
  const point = await eventually("three samples are stored", async () => {
    const [{ points } = assert.fail()] = (await top("busy")).services;
    return points.at(-3)?.cpu ? points.at(-1) : undefined;
  });
  const id = await lab.ok("worker-1", "ps", "-q", "--filter", "name=busy");
  const [cpu = 0, memory = 0] = (
    await lab.ok("worker-1", "stats", "--no-stream", "--format", "{{.CPUPerc}} {{.MemUsage}}", id)
  )
    .split(" ")
    .map(Number.parseFloat);
  assert.ok(Math.abs(100 * (point.cpu ?? 0) - cpu) < 3, `${point.cpu} and ${cpu} %`);
  assert.ok(Math.abs((point.memoryBytes ?? 0) / MIB - memory) < 2, `${point.memoryBytes} and ${memory} MiB`);
  assert.ok((point.throttledSeconds ?? 0) > 0);
  await docker("service", "rm", "busy");
  assert.partialDeepStrictEqual(await statsOf("busy"), { isRemoved: true, restarts: 0, requests: null });
});

test("the requests agree with the client's own counts, across a reload of the proxies", async () => {
  const sent = { requests: 0, errors: 0, ms: 0 };
  async function send() {
    const agent = new Agent({ keepAlive: true });
    for (let n = 0; n < 100; n++) {
      const path = n % 20 === 0 ? "/slow" : n % 7 === 0 ? "/fail" : "/login";
      const began = performance.now();
      const { status } = await visitor.fetch(nodes[n % 2] ?? "", SHOP, { path, agent, method: n % 3 ? "GET" : "POST" });
      sent.requests++;
      sent.errors += Number(status === 500);
      sent.ms += performance.now() - began;
    }
    agent.destroy();
  }
  const isServed = (domain: string) => async () => {
    const { proxies, domains } = JSON.parse(await skein("https", "ls", "--json"));
    return proxies.current === 2 && domains.some((own: { domain: string }) => own.domain === domain);
  };
  await eventually("the site is served", isServed(SHOP));
  await send();
  await docker(
    "service",
    "update",
    "-d",
    "--no-resolve-image",
    "--label-add=skein.https.redirects=w.example.com",
    "shop_web",
  );
  await eventually("the proxies have reloaded", isServed("w.example.com"));
  await send();
  await hold("two samples", 21_000);
  const { requests, errors, responseMs, receivedBytes } = await statsOf("shop_web");
  assert.deepEqual([requests, errors], [sent.requests, sent.errors]);
  // One request in twenty takes 400 ms, and the client's time includes the proxy's.
  assert.ok(responseMs && responseMs >= 19 && responseMs <= sent.ms / sent.requests + 1, `${responseMs} ms`);
  assert.ok((receivedBytes ?? 0) > 100 * sent.requests);
  assert.deepEqual(await siteFindings(), []);
});

test("one command finds a task that was killed for memory within a second, after a restart of its daemon", async () => {
  await create(
    "leak",
    "tail /dev/zero",
    "--limit-memory",
    "30m",
    "--restart-max-attempts",
    "1",
    "--restart-delay",
    "1s",
  );
  await eventually("both tasks are recorded", async () => (await statsOf("leak")).restarts === 2);
  await killDaemon(lab, "worker-1");
  assert.match(await skein("top", "--since", "1d"), /^Rows of node worker-1 are missing: /m);
  await ensureDaemon(lab, "worker-1");
  await eventually("the node responds", async () => (await statsOf("leak")).oomKills === 2);
  const shown = await skein("top", "--since", "1d", "--sort", "oom");
  assert.match(shown, /^leak was killed for memory 2 times, last at [\d: -]+ on worker-1\.$/m);
  assert.match(shown, /GRAPH\nleak\*? .* 30 MiB +2 +2 /);
  await docker("service", "rm", "leak");
});

test("a release that breaks the first page fails, and becomes a problem and an alert", async () => {
  const { code, stdout } = await deploy("broken");
  assert.equal(code, 1, stdout);
  assert.match(
    stdout,
    /service shop_web: https:\/\/shop.example.com\/ gives 500 after .*\n.*run: skein rollback shop\n/,
  );
  assert.doesNotMatch(stdout, /shop is ready/);
  let sent = 0;
  const visit = () => visitor.fetch(nodes[sent++ % 2] ?? "", SHOP, { path: "/login" });
  while (sent < 170 && !alerts.some((alert) => alert.includes("site-errors"))) {
    assert.equal((await visit()).status, 500);
    await hold("the pace of the visitors", 1_500);
  }
  const what = `most requests for ${SHOP} have failed with a status of 500 or more since release 2`;
  assert.ok(
    alerts.some((alert) => alert.includes(what) && alert.includes("skein rollback shop")),
    alerts.join("\n"),
  );
  assert.partialDeepStrictEqual(await siteFindings(), [{ code: "site-errors-release", name: "shop_web", what }]);
  await skein("rollback", "--yes", "shop");
  await eventually(
    "the problem has ended",
    async () => (await visit()).status === 200 && (await siteFindings()).length === 0,
  );
});

test("a deploy waits for a site that is starting, and not for one with the label", async () => {
  const slow = await deploy("slow");
  assert.equal(slow.code, 0, slow.stdout);
  assert.match(slow.stdout, /gives 503; waiting.*gives 200\n.*shop is ready/s);
  const maintenance = await deploy("broken", { "skein.https.check": "false" });
  assert.equal(maintenance.code, 0, maintenance.stdout);
});
