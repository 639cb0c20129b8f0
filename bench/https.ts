/**
 * The HTTPS proxy beside Traefik, in front of the same service on one swarm: requests per second over reused
 * connections, and the POSTs that fail during releases of a server that exits abruptly. Needs root and micromamba.
 *
 * The arguments are the seconds of each round, and the number of rounds.
 */
import { Agent } from "node:https";
import { serveNames, startPebble } from "../test/support/https/authority.ts";
import { skeinOk, Visitor } from "../test/support/https/client.ts";
import { httpsArchive, SITE_IMAGE } from "../test/support/https/images.ts";
import { duringPosts } from "../test/support/https/posts.ts";
import { TestLab } from "../test/support/lab.ts";
import { traefikProgram } from "../test/support/traefik.ts";
import { median } from "./support/table.ts";

const DOMAIN = "shop.example.com";
const CLIENTS = 32;
const [seconds = 10, rounds = 3] = process.argv.slice(2).map(Number);

await using lab = await TestLab.up("bench-https", "10.48.2.0/24", { hosts: 2, images: [] });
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
await skeinOk(lab, "manager", "https", "enable", "--yes", "--email", "ops@example.com", ...pebble.flags);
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

const medians: number[] = [];
const rates = new Map<Visitor, number[]>();
for (let round = 0; round < rounds; round++) {
  for (const visitor of Object.values(visitors))
    rates.set(visitor, [...(rates.get(visitor) ?? []), await requestsPerSecond(visitor)]);
}
for (const [name, visitor] of Object.entries(visitors)) {
  const { sent, failures } = await duringPosts(visitor, Array(8).fill("manager"), DOMAIN, async () => {
    for (let round = 0; round < rounds; round++)
      await docker("service", "update", "--quiet", "--force", "--no-resolve-image", "shop");
  });
  const measured = rates.get(visitor) ?? [];
  medians.push(median(measured));
  console.log(
    `${name}: ${measured.map(Math.round).join(", ")} requests/s; ${failures.length} of ${sent} POSTs failed in ${rounds} releases`,
  );
}
const [ours = 0, theirs = 0] = medians;
console.log(`ratio of requests per second: ${(ours / theirs).toFixed(2)}; the goals are ≥ 1, and no failed POST`);
