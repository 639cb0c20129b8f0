/**
 * A swarm of 0.7 is upgraded node by node while clients commit to PostgreSQL, and is then used as people use it every day.
 * No stack file has a label unless Skein has asked for it.
 */
import assert from "node:assert/strict";
import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { LabProject } from "../support/compose-project.ts";
import { earlierDaemon, RELEASE_0_7 } from "../support/earlier-version.ts";
import { TestLab } from "../support/lab.ts";
import { POSTGRES_IMAGE, postgresArchive } from "../support/postgres.ts";
import { switchDaemon } from "../support/switch-daemon.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const released = earlierDaemon(RELEASE_0_7);
const archive = await postgresArchive();
const hosts = ["manager", "worker-1", "worker-2"];
const cleanup = new AsyncDisposableStack();
let lab: TestLab;
let project: LabProject;

const onWorkers = { placement: { constraints: ["node.role==worker"] }, restart_policy: { delay: "1s" } };
const box = { image: POSTGRES_IMAGE, init: true, deploy: onWorkers };
const postgres = (volume: string, deploy = {}) => ({
  image: POSTGRES_IMAGE,
  user: "nobody",
  stop_grace_period: "1s",
  volumes: [`${volume}:/data`],
  networks: { net: { aliases: [volume] } },
  deploy: { ...onWorkers, ...deploy },
});
const pinned = postgres("labelled", { labels: { "skein.placement.stay": "true" } });
const site = {
  web: { ...box, command: "sleep 9001", volumes: ["uploads:/uploads"] },
  worker: { ...box, command: "sleep 9002", volumes: ["uploads:/uploads", "static:/static"] },
  nginx: { ...box, command: "sleep 9003", volumes: ["static:/static:ro"] },
};

const sh = (line: string) => project.shell(line);
function deploy(stack: string, services: object, flags = "", external = {}) {
  const volumes = { plain: {}, labelled: {}, uploads: {}, static: {}, data: {}, ...external };
  project.write({ "stack.yml": { services, volumes, networks: { net: { external: true } } } });
  return sh(`docker stack deploy -d --resolve-image never ${flags} -c stack.yml ${stack} 2>&1`);
}
const ps = (service: string, format: string) =>
  sh(`docker service ps --no-trunc -f desired-state=running --format '${format}' ${service}`);
const nodesOf = (service: string, count = 1) =>
  eventually(`${service} has ${count} running tasks`, async () => {
    const nodes = (await ps(service, "{{.Node}} {{.CurrentState}}")).match(/^\S+(?= Running)/gm);
    return nodes?.length === count && nodes;
  });
const shows = (service: string, text: RegExp) =>
  eventually(`${service} shows ${text}`, async () => text.test(await ps(service, "{{.Error}}")));
const containers = () => Promise.all(hosts.map((host) => lab.ok(host, "ps", "-q")));
const acknowledged = async (volume: string) =>
  (await lab.ok("manager", "logs", volume)).match(/^[\da-f-]{36}$/gm) ?? [];

/** The service accepts commits, has every row that was acknowledged, and its volume never had two servers. */
async function hasAllRows(service: string, volume: string): Promise<void> {
  const { length } = await acknowledged(volume);
  const acks = await eventually(`${service} accepts commits`, async () => {
    const now = await acknowledged(volume);
    return now.length > length + 1 && now;
  });
  const exec = (command: string) =>
    eventually(
      command,
      despiteErrors(() => sh(`docker exec ${service}.1 ${command}`)),
    );
  const stored = new Set((await exec("psql -h /tmp -U postgres -Atc 'select id from acks'")).split("\n"));
  assert.deepEqual(
    acks.filter((ack) => !stored.has(ack)),
    [],
  );
  assert.doesNotMatch(await exec("cat /data/starts"), /OVERLAP/);
}

async function removeStack(stack: string): Promise<void> {
  await sh(`docker stack rm ${stack}`);
  for (const host of hosts)
    await eventually(
      `${stack} has left ${host}`,
      async () => !(await lab.ok(host, "ps", "-aq", "-f", `name=${stack}_`)),
    );
}

before(async () => {
  lab = cleanup.use(await TestLab.up("defpins", "10.46.31.0/24", { hosts: 3, images: [] }));
  for (const host of hosts) await switchDaemon(lab, host, released);
  await Promise.all(hosts.map((host) => lab.ok(host, "load", "-q", "-i", archive)));
  await lab.swarm();
  project = cleanup.use(await LabProject.create(lab, "shop", { "stack.yml": {} }));
  await sh("docker network create --driver overlay --attachable net");
  const together = { placement: { constraints: ["node.hostname==worker-1"] } };
  const shared = {
    web: { ...site.web, deploy: { ...together, replicas: 2 } },
    copy: { ...site.web, deploy: together },
  };
  await deploy("old", shared);
  await deploy("shop", { db: postgres("plain"), pinned });
  for (const volume of ["plain", "labelled"])
    await sh(`docker run -d --name ${volume} --network net ${POSTGRES_IMAGE} commit ${volume}`);
  await hasAllRows("shop_db", "plain");
  await hasAllRows("shop_pinned", "labelled");
  await Promise.all([nodesOf("old_web", 2), nodesOf("old_copy")]);
});
after(() => cleanup.disposeAsync());

test("the upgrade restarts nothing, keeps the pins, and makes nothing wait", async () => {
  const running = await containers();
  for (const host of hosts) {
    await switchDaemon(lab, host);
    await eventually(
      "all nodes are ready",
      despiteErrors(async () => (await sh("docker node ls --format '{{.Status}}'")).match(/Ready/g)?.length === 3),
    );
    await hasAllRows("shop_db", "plain");
  }
  await eventually("the database is pinned", async () =>
    /shop_db\.1 +running +shop_plain +worker-\d +by default\b(?!,)/.test(await sh("skein service ls")),
  );
  assert.deepEqual(await containers(), running);
  await hasAllRows("shop_pinned", "labelled");
  await sh("docker service update -d --force old_copy && docker service scale -d old_web=3");
  await nodesOf("old_web", 3);
  await eventually("the copy has restarted", async () => /Shutdown/.test(await sh("docker service ps old_copy")));
  await nodesOf("old_copy");
  await removeStack("old");
});

test("a drain for a reboot, a second replica, and stack rm lose no row", async () => {
  const [home] = await nodesOf("shop_db");
  await sh(`docker node update --availability drain ${home}`);
  await shows("shop_db", new RegExp(`waiting for node ${home}, which has volume shop_plain`));
  await sh(`docker node update --availability active ${home}`);
  await hasAllRows("shop_db", "plain");
  assert.match(await sh("docker service scale -d shop_db=2 2>&1"), /has had only one replica/);
  await shows("shop_db", /skein\.replica\.volumes=separate/);
  await hasAllRows("shop_db", "plain");
  await sh("docker stack rm shop");
  await deploy("shop", { db: postgres("plain", { replicas: 1 }) });
  await hasAllRows("shop_db", "plain");
});

test("a rename with and without --prune, and then the old file, leave one writer", async () => {
  const renamed = { postgres: postgres("plain") };
  await deploy("shop", renamed);
  await shows("shop_postgres", /waiting for service shop_db/);
  await hasAllRows("shop_db", "plain");
  await deploy("shop", renamed, "--prune");
  await nodesOf("shop_postgres");
  await hasAllRows("shop_postgres", "plain");
  await deploy("shop", { db: postgres("plain") });
  await shows("shop_db", /waiting for service shop_postgres/);
  await deploy("shop", { db: postgres("plain") }, "--prune");
  await nodesOf("shop_db");
  await hasAllRows("shop_db", "plain");
});

test("after stack rm and volume rm, a deploy starts empty at once", async () => {
  const [home = ""] = await nodesOf("shop_db");
  await sh("docker rm -f plain labelled");
  await removeStack("shop");
  await lab.ok(home, "volume", "rm", "shop_plain");
  await deploy("shop", { db: postgres("plain", { placement: { constraints: [`node.hostname!=${home}`] } }) });
  assert.notDeepEqual(await nodesOf("shop_db"), [home]);
  await removeStack("shop");
});

test("a web server, a worker and a reader share a node, and move with one command; roles run together", async () => {
  const role = (MODE: string) => ({ ...box, command: "sleep 9004", environment: { MODE }, volumes: ["data:/data"] });
  await deploy("site", { ...site, api: role("api"), beat: role("beat") });
  const nodes = async () => [
    ...new Set((await Promise.all(Object.keys(site).map((name) => nodesOf(`site_${name}`)))).flat()),
  ];
  const [home, ...others] = await nodes();
  assert.deepEqual([others, await nodesOf("site_api")], [[], await nodesOf("site_beat")]);
  await sh("docker exec site_worker.1 sh -c 'echo logo >/static/logo'");
  const target = home === "worker-1" ? "worker-2" : "worker-1";
  await sh(`skein service move site_web ${target}`);
  assert.deepEqual([await nodes(), (await sh("docker exec site_nginx.1 cat /static/logo")).trim()], [[target], "logo"]);
  await removeStack("site");
});

test("a cluster grows from one member to three with the label that its wait names", async () => {
  const member = (rest: object) => ({
    member: { ...postgres("data"), deploy: rest },
  });
  await deploy("ring", member({}));
  await nodesOf("ring_member");
  await deploy("ring", member({ replicas: 3 }));
  await shows("ring_member", /skein\.replica\.volumes=separate/);
  await deploy("ring", member({ replicas: 3, labels: { "skein.replica.volumes": "separate" } }));
  assert.deepEqual((await nodesOf("ring_member", 3)).sort(), hosts);
  await removeStack("ring");
});

test("a service on an external volume with options spreads and fails over", async () => {
  const device = mkdtempSync(join(tmpdir(), "share-"));
  writeFileSync(join(device, "file"), "shared");
  for (const host of hosts)
    await lab.ok(host, ...`volume create -o type=none -o o=bind -o device=${device} share`.split(" "));
  const app = { ...box, command: "sleep 9006", volumes: ["share:/share"] };
  await deploy("nas", { app }, "", { share: { external: true } });
  const [home] = await nodesOf("nas_app");
  await sh(`docker node update --availability drain ${home} && docker service scale -d nas_app=2`);
  await eventually("both replicas have left", async () => !(await nodesOf("nas_app", 2)).includes(home as string));
});

test("an image's VOLUME below a volume keeps its files through a restart, a move, jobs and unpin", async () => {
  for (const host of hosts) {
    await lab.ok(host, "create", "--name", "template", POSTGRES_IMAGE, "true");
    await lab.ok(host, "commit", "--change", "VOLUME /srv/data", "template", "nested");
  }
  await sh("docker node update --availability active worker-1 && docker node update --availability active worker-2");
  await deploy("nest", { app: { ...box, image: "nested", command: "sleep 9007", volumes: ["data:/srv"] } });
  const [home] = await nodesOf("nest_app");
  await sh("docker exec nest_app.1 sh -c 'echo rows >/srv/data/file'");
  const job = (access: string, script: string) =>
    `docker service create -q --no-resolve-image --name nest_${access} --mode replicated-job --restart-condition none ` +
    `--label skein.volume.access=${access} --mount src=nest_data,dst=/srv nested sh -c '${script}'`;
  for (const command of [
    `${job("live", "grep rows /srv/data/file")} && docker service logs nest_live | grep rows`,
    `docker exec nest_app.1 rm /srv/data/file && ${job("replace", "mkdir -p /srv/data; echo rows >/srv/data/file")}`,
    "docker service rm nest_live nest_replace",
    "docker service update -q --no-resolve-image --force nest_app",
    `skein service move nest_app ${home === "worker-1" ? "worker-2" : "worker-1"}`,
    "skein service unpin nest_app && docker service update -q --no-resolve-image --force nest_app",
  ]) {
    await sh(command);
    await nodesOf("nest_app");
    assert.equal((await sh("docker exec nest_app.1 cat /srv/data/file")).trim(), "rows", command);
  }
  await removeStack("nest");
});
