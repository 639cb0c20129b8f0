/**
 * The HTTPS proxy beside Traefik, in front of the same service on one swarm: requests per second over reused
 * connections, and the POSTs that fail during releases of a server that exits abruptly. Needs root and micromamba.
 *
 * The proxies take turns. The client and the server share the CPUs with them, so the CPU time that each proxy uses
 * for a request is printed too.
 *
 * The arguments are the seconds of each round, and the number of rounds.
 */
import { Agent } from "node:https";
import { loadavg } from "node:os";
import { serveNames, startPebble } from "../test/support/https/authority.ts";
import { skeinOk, Visitor } from "../test/support/https/client.ts";
import { httpsArchive, SITE_IMAGE } from "../test/support/https/images.ts";
import { duringPosts } from "../test/support/https/posts.ts";
import { TestLab } from "../test/support/lab.ts";
import { traefikProgram } from "../test/support/traefik.ts";
import { median } from "./support/table.ts";

const DOMAIN = "shop.example.com";
const CLIENTS = 32;
const RELEASES = 3;
const [seconds = 3, rounds = 7] = process.argv.slice(2).map(Number);

await using lab = await TestLab.up("bhttps", "10.48.2.0/24", { hosts: 2, images: [] });
await lab.swarm();
const docker = (...args: string[]) => lab.ok("manager", ...args);
const create = (name: string, ...args: string[]) =>
  docker("service", "create", "--quiet", "--no-resolve-image", "--name", name, ...args);
for (const image of ["proxy", "site"] as const) await docker("load", "--input", await httpsArchive(image));
const container = await docker("create", SITE_IMAGE);
await docker("cp", traefikProgram(), `${container}:/traefik`);
await docker("commit", container, "traefik:v3");

await using _names = await serveNames(lab, new Map([[DOMAIN, [lab.host("manager").address]]]));
using pebble = await startPebble(lab, 14_000);
await skeinOk(lab, "manager", "https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
await docker("network", "create", "--driver", "overlay", "traefik");
const labels = [
  `skein.https.3000.domains=${DOMAIN}`,
  `traefik.http.routers.shop.rule=Host(\`${DOMAIN}\`)`,
  "traefik.http.routers.shop.tls=true",
  "traefik.http.services.shop.loadbalancer.server.port=3000",
  "traefik.swarm.lbswarm=true",
];
await create(
  "shop",
  ...["--replicas=2", "--update-order=start-first", "--network=skein-https", "--network=traefik"],
  ...labels.map((label) => `--label=${label}`),
  SITE_IMAGE,
);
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
for (const visitor of Object.values(visitors)) await visitor.serial(["manager"], DOMAIN);

async function requestsPerSecond(visitor: Visitor): Promise<number> {
  const agent = new Agent({ keepAlive: true });
  const end = performance.now() + seconds * 1000;
  let served = 0;
  const client = async () => {
    while (performance.now() < end) {
      const response = await visitor.open("manager", DOMAIN, { agent, signal: undefined });
      await response.toArray();
      if (response.statusCode === 200) served++;
    }
  };
  await Promise.all(Array.from({ length: CLIENTS }, client));
  agent.destroy();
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
  console.log(`ratio of the medians: ${(ours / theirs).toFixed(2)} (goal: ≥ 1); load average ${loadavg()[0]}`);
}

await compareRates();
for (const [name, visitor] of Object.entries(visitors)) {
  const { sent, failures } = await duringPosts(visitor, Array(8).fill("manager"), DOMAIN, async () => {
    for (let release = 0; release < RELEASES; release++)
      await docker("service", "update", "--quiet", "--force", "--no-resolve-image", "shop");
  });
  console.log(`${name}: ${failures.length} of ${sent} POSTs failed in ${RELEASES} releases`);
  for (const failure of failures) console.log(`  ${failure}`);
}
