/** A project that 0.5 has deployed, after the upgrade of the command and of the daemons. */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { bundledDir } from "../../src/base/process/programs.ts";
import { hostOf } from "../../src/lab/lab.ts";
import { LabProject } from "../support/compose-project.ts";
import { earlierCheckout, earlierDaemon, RELEASE_0_7 } from "../support/earlier-version.ts";
import { TestLab } from "../support/lab.ts";
import { startRegistry } from "../support/registry.ts";
import { switchDaemon } from "../support/switch-daemon.ts";
import { eventually } from "../support/wait.ts";

const earlier = earlierCheckout("2274cd1c");
/** A running swarm cannot skip these releases. */
const between = ["f2eb8beb", RELEASE_0_7].map(earlierDaemon);
const hosts = ["manager", "worker-1"];
const cleanup = new AsyncDisposableStack();
let lab: TestLab;
let project: LabProject;
let image = "";
let deployed = "";

/** Has a case of each default that 0.5 lacked. */
function composeFile(environment = {}) {
  const server = { init: true, restart: "always", command: "httpd -f -h /etc" };
  const healthcheck = { test: "true", interval: "3s" };
  const services = {
    db: { ...server, image, healthcheck, environment, volumes: ["data:/named", "/anonymous"] },
    migrate: { image, command: "true", volumes: ["/scratch"], depends_on: { db: { condition: "service_healthy" } } },
    web: {
      ...server,
      build: "web",
      healthcheck,
      ports: ["8080:80"],
      volumes: ["./settings:/settings:ro", "/etc/localtime:/etc/localtime:ro"],
      secrets: ["key"],
      depends_on: { migrate: { condition: "service_completed_successfully" } },
    },
    files: { ...server, image: "busybox", scale: 2, volumes: ["./uploads:/uploads", "/cache"] },
  };
  return { "compose.yaml": { services, volumes: { data: {} }, secrets: { key: { file: "key" } } } };
}

const tasks = () => project.shell("docker stack ps shop --format '{{.Name}} {{.ID}} {{.DesiredState}}' | sort");

async function assertUnchanged(): Promise<void> {
  assert.match(await project.deploy(), /Nothing needs to change/);
  assert.equal(await tasks(), deployed);
}

before(async () => {
  lab = cleanup.use(await TestLab.up("deployup", "10.46.9.0/24", { hosts: 2 }));
  for (const name of hosts) await switchDaemon(lab, name, `${earlier}/bin/skeind`);
  await lab.swarm();
  const { host, state } = hostOf(lab.lab, "manager");
  const registry = cleanup.use(await startRegistry({ scratch: host.stateDir, state }, 5000, { address: host.address }));
  image = `${registry.address}/base`;
  const files = { "web/Dockerfile": `FROM ${image}\nRUN date >/built`, settings: "a", key: "b", "uploads/file": "c" };
  project = cleanup.use(await LabProject.create(lab, "shop", { ...composeFile(), ...files }));
  await project.shell(`docker tag alpine ${image} && docker push ${image} && docker rmi ${image}`);
  await project.shell(`SKEIN_PROGRAMS=${bundledDir()} ${earlier}/bin/skein deploy --yes`);
  await project.shell("docker exec shop_db.1 touch /named/row /anonymous/row");
  deployed = await tasks();
});
after(() => cleanup.disposeAsync());

async function upgradeTo(program?: string): Promise<void> {
  for (const name of hosts) {
    await switchDaemon(lab, name, program);
    await eventually("both nodes are ready", async () => {
      return (await lab.try("manager", "node", "ls", "--format", "{{.Status}}")).stdout.trim() === "Ready\nReady";
    });
  }
}

test("the new command refuses the project on the daemons of 0.6", async () => {
  await upgradeTo(between[0]);
  const { code, stderr } = await project.tryDeploy("--yes");
  assert.equal(code, 1);
  assert.match(stderr, /is Skein 0\.6\.0 and does not support this command.*skein hosts upgrade/s);
  assert.equal(await tasks(), deployed);
});

test("the upgrade of the daemons and the next deploy restart nothing", async () => {
  await upgradeTo(between[1]);
  await upgradeTo();
  await eventually("the store is migrated", async () => (await project.tryDeploy("--dry-run")).code === 0);
  await assertUnchanged();
});

const rowsOf = (task: string) => project.shell(`docker exec ${task} find /named /anonymous -type f`);

test("a changed service gets the new defaults, and keeps its data and its host name", async () => {
  const hostname = await project.shell("docker exec shop_db.1 hostname");
  project.write(composeFile({ RELEASE: "2" }));
  const plan = await project.deploy("--yes");
  assert.deepEqual(plan.match(/(?<=^ +(?:restart|update|create|left over) +)\w+ \w+/gm), ["service shop_db"], plan);
  assert.match(plan, /StartPeriod/);
  assert.doesNotMatch(plan, /stays behind/);
  assert.equal(await rowsOf("shop_db.1"), "/named/row\n/anonymous/row\n");
  assert.equal(await project.shell("docker exec shop_db.1 hostname"), hostname);
  deployed = await tasks();
  await assertUnchanged();
});

test("scaled replicas that may write together share the named volume, but not the anonymous one", async () => {
  await project.shell("docker service update --label-add skein.placement.writers=multiple --replicas 3 shop_db");
  for (const task of ["shop_db.2", "shop_db.3"]) assert.equal(await rowsOf(task), "/named/row\n");
  await project.deploy("--yes");
  assert.equal(await rowsOf("shop_db.1"), "/named/row\n/anonymous/row\n");
});

test("the first replica's volumes can still move, and a one-off finds them", async () => {
  await project.shell("skein service move shop_db");
  assert.equal(await project.shell("skein compose run --rm -T db ls /anonymous </dev/null"), "row\n");
  assert.match(await project.deploy(), /Nothing needs to change/);
});
