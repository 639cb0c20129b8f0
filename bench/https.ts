/**
 * The HTTPS proxy beside Traefik on one swarm: requests per second over reused connections, and the requests that fail
 * during releases of a server that exits abruptly. Last, what wrong passwords cost another site. Needs root and micromamba.
 *
 * The proxies take turns. They share the CPUs with the client and the server, so those are h2load and a fixed response
 * of HAProxy, and the CPU time that each proxy uses for a request is printed too.
 *
 * The arguments are the seconds of each round, and the number of rounds.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { writeFileSync } from "node:fs";
import { loadavg, machine } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { DEFAULT_PROXY_IMAGE } from "../src/swarm/https/proxy-spec.ts";
import { debianLatest } from "../test/support/debian-latest.ts";
import { serveNames, startPebble } from "../test/support/https/authority.ts";
import { skeinOk, Visitor } from "../test/support/https/client.ts";
import { httpsArchive, SITE_IMAGE } from "../test/support/https/images.ts";
import { duringRequests } from "../test/support/https/load.ts";
import { hashes } from "../test/support/https/passwords.ts";
import { TestLab } from "../test/support/lab.ts";
import { traefikProgram } from "../test/support/traefik.ts";
import { median } from "./support/table.ts";

const DOMAIN = "shop.example.com";
const FIXED = "fixed.example.com";
const LOCKED = "locked.example.com";
const CLIENTS = 32;
const RELEASES = 3;
const [seconds = 3, rounds = 7] = process.argv.slice(2).map(Number);

const h2loadRoot = debianLatest(
  "h2load",
  ["nghttp2-client", "libnghttp2-14", "libev4", "libjemalloc2", "libc-ares2"],
  "bookworm",
);

await using lab = await TestLab.up("bhttps", "10.48.2.0/24", { hosts: 2, images: [] });
await lab.swarm();
const docker = (...args: string[]) => lab.ok("manager", ...args);
const create = (name: string, ...args: string[]) =>
  docker("service", "create", "--quiet", "--no-resolve-image", "--name", name, ...args);
for (const image of ["proxy", "site"] as const) await docker("load", "--input", await httpsArchive(image));
const container = await docker("create", SITE_IMAGE);
await docker("cp", traefikProgram(), `${container}:/traefik`);
await docker("commit", container, "traefik:v3");

await using _names = await serveNames(
  lab,
  new Map([DOMAIN, FIXED, LOCKED].map((domain) => [domain, [lab.host("manager").address]])),
);
using pebble = await startPebble(lab, 14_000);
await skeinOk(lab, "manager", "https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
await docker("network", "create", "--driver", "overlay", "traefik");
const site = (name: string, domain: string) => [
  ...["--replicas=2", "--update-order=start-first", "--network=skein-https", "--network=traefik"],
  `--label=skein.https.3000.domains=${domain}`,
  `--label=traefik.http.routers.${name}.rule=Host(\`${domain}\`)`,
  `--label=traefik.http.routers.${name}.tls=true`,
  `--label=traefik.http.services.${name}.loadbalancer.server.port=3000`,
  "--label=traefik.swarm.lbswarm=true",
];
await create("shop", ...site("shop", DOMAIN), SITE_IMAGE);
const fixed = `frontend fixed
  mode http
  maxconn 1000
  timeout client 1m
  bind :3000
  http-request return content-type text/html string ${"x".repeat(300)}`;
const serveFixed = ["sh", "-c", 'echo "$0" >/tmp/fixed.cfg; exec haproxy -db -f /tmp/fixed.cfg', fixed];
await create("fixed", ...site("fixed", FIXED), "--mount=type=tmpfs,target=/tmp", DEFAULT_PROXY_IMAGE, ...serveFixed);
const users = join(lab.host("manager").runDir, "users");
writeFileSync(users, `ann:${hashes.costliest}\n`);
await docker("secret", "create", "users", users);
await create("locked", ...site("locked", LOCKED), "--replicas=0", "--label=skein.https.password=users", SITE_IMAGE);
// Both proxies write an access log. Traefik serves its self-signed certificate, and has no CA to turn to.
await create(
  "traefik",
  ...["--network=traefik", "--publish=8443:443", "--constraint=node.role==manager", "--log-opt=max-size=10m"],
  `--mount=type=bind,source=${lab.host("manager").socket},target=/var/run/docker.sock`,
  ...["traefik:v3", "/traefik", "--entrypoints.https.address=:443", "--providers.swarm.network=traefik", "--accesslog"],
  "--global.checkNewVersion=false",
);

const visitors = { Skein: new Visitor(lab, pebble.root), Traefik: new Visitor(lab) };
visitors.Traefik.defaults = { port: 8443, rejectUnauthorized: false };
for (const visitor of Object.values(visitors))
  for (const domain of [DOMAIN, FIXED]) await visitor.serial(["manager"], domain);

/** Sends HTTP/1.1 requests for one round, and returns the number of responses for each class of status. */
async function h2load({ defaults: { port = 443 } }: Visitor, domain: string, ...flags: string[]) {
  const target = [`--connect-to=${lab.host("manager").address}:${port}`, `https://${domain}/`];
  const { stdout } = await promisify(execFile)(
    join(h2loadRoot, "usr/bin/h2load"),
    ["--h1", `--duration=${seconds}`, ...flags, ...target],
    { env: { LD_LIBRARY_PATH: join(h2loadRoot, `usr/lib/${machine()}-linux-gnu`) } },
  );
  const count = (name: string) => Number(new RegExp(`(\\d+) ${name}`).exec(stdout)?.[1]);
  const [, slowest, mean] = /time for request: +\S+ +(\S+) +(\S+)/.exec(stdout) ?? [];
  return {
    served: count("2xx"),
    refused: count("4xx"),
    failed: count("failed"),
    latency: `mean ${mean}, slowest ${slowest}`,
  };
}

async function requestsPerSecond(visitor: Visitor): Promise<number> {
  const { served, failed } = await h2load(visitor, FIXED, `--clients=${CLIENTS}`);
  assert.equal(failed, 0, "requests failed");
  return served / seconds;
}

/** The CPU time of all processes in the manager's task of a service. */
async function cpuSeconds(service: string): Promise<number> {
  const id = await docker("ps", "--quiet", "--filter", `label=com.docker.swarm.service.name=${service}`);
  return Number(
    await docker("exec", id, "sh", "-c", "cat /proc/[0-9]*/stat | awk '{ t += $14 + $15 } END { print t / 100 }'"),
  );
}

async function compareRates(): Promise<void> {
  const proxies = [
    { service: "skein-https", visitor: visitors.Skein, rates: [] as number[] },
    { service: "traefik", visitor: visitors.Traefik, rates: [] as number[] },
  ];
  // The first round warms up the client and the server.
  for (const { visitor } of proxies) await requestsPerSecond(visitor);
  const before = await Promise.all(proxies.map(({ service }) => cpuSeconds(service)));
  for (let round = 0; round < rounds; round++)
    for (const { visitor, rates } of proxies) rates.push(await requestsPerSecond(visitor));
  for (const [index, { service, rates }] of proxies.entries()) {
    const requests = rates.reduce((sum, rate) => sum + rate * seconds, 0);
    const micros = (((await cpuSeconds(service)) - (before[index] ?? 0)) / requests) * 1e6;
    console.log(`${service}: ${rates.map(Math.round).join(", ")} requests/s; ${Math.round(micros)} µs of CPU each`);
  }
  const [ours = 0, theirs = 0] = proxies.map(({ rates }) => median(rates));
  console.log(`ratio of the medians: ${(ours / theirs).toFixed(2)} (goal: ≥ 2); load average ${loadavg()[0]}`);
}

await compareRates();
for (const [name, visitor] of Object.entries(visitors)) {
  const { sent, failures } = await duringRequests(visitor, Array(8).fill("manager"), DOMAIN, async () => {
    for (let release = 0; release < RELEASES; release++)
      await docker("service", "update", "--quiet", "--force", "--no-resolve-image", "shop");
  });
  console.log(`${name}: ${failures.length} of ${sent} requests failed in ${RELEASES} releases`);
  for (const failure of failures) console.log(`  ${failure}`);
}

for (const password of ["", "wrong"]) {
  const login = password ? [`--header=authorization: Basic ${btoa(`ann:${password}`)}`] : [];
  const [flood, other] = await Promise.all([
    h2load(visitors.Skein, LOCKED, "--clients=8", "--rps=50", ...login),
    h2load(visitors.Skein, FIXED, "--clients=4", "--rps=50"),
  ]);
  console.log(`another site during ${flood.refused} requests with ${password || "no"} password: ${other.latency}`);
}
