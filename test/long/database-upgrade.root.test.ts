/**
 * A swarm of 0.7 is upgraded node by node while clients commit to PostgreSQL, whose image has a name that says nothing.
 * Nothing restarts, nothing that runs begins to wait, and a renamed copy never starts.
 */
import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { LabProject } from "../support/compose-project.ts";
import { earlierDaemon, RELEASE_0_7 } from "../support/earlier-version.ts";
import { TestLab } from "../support/lab.ts";
import { POSTGRES_IMAGE, postgresArchive } from "../support/postgres.ts";
import { ownDirectories, StackSteps } from "../support/stack-steps.ts";
import { switchDaemon } from "../support/switch-daemon.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const released = earlierDaemon(RELEASE_0_7);
const archive = await postgresArchive();
/** In the order of the upgrade. `HOME` runs the stack, so it meets the new manager while it is still old. */
const HOME = "worker-1";
const hosts = ["manager", HOME];
const databases = ["named", "bound", "anonymous"];
const cleanup = new AsyncDisposableStack();
let lab: TestLab;
let project: LabProject;
let steps: StackSteps;

const sh = (line: string) => project.shell(line);
const containerOf = (service: string) => lab.ok(HOME, "ps", "-q", "-f", `name=^shop_${service}\\.1\\.`);
const acknowledged = async (name: string) => (await lab.ok("manager", "logs", name)).match(/^[\da-f-]{36}$/gm) ?? [];

async function hasAllRows(name: string): Promise<void> {
  const { length } = await acknowledged(name);
  const acks = await eventually(`${name} accepts commits`, async () => {
    const now = await acknowledged(name);
    return now.length > length + 1 && now;
  });
  const exec = (...command: string[]) =>
    eventually(
      command.join(" "),
      despiteErrors(async () => lab.ok(HOME, "exec", await containerOf(name), ...command)),
    );
  const stored = new Set(
    (await exec("psql", "-h", "/tmp", "-U", "postgres", "-Atc", "select id from acks")).split("\n"),
  );
  assert.deepEqual(
    acks.filter((ack) => !stored.has(ack)),
    [],
  );
  assert.doesNotMatch(await exec("cat", "/data/starts"), /OVERLAP/);
}

before(async () => {
  const disks = cleanup.use(new DisposableStack());
  lab = cleanup.use(await TestLab.up("dbup", "10.46.143.0/24", { hosts: 2, images: [] }));
  const srv = disks.use(await ownDirectories(lab, ["pg"])).path;
  for (const host of hosts) {
    await switchDaemon(lab, host, released);
    await lab.ok(host, "load", "-q", "-i", archive);
    await lab.ok(host, "tag", POSTGRES_IMAGE, "acme/store");
  }
  await lab.swarm();
  project = cleanup.use(await LabProject.create(lab, "shop", { "compose.yaml": {} }));
  steps = new StackSteps(lab, project);
  await sh(
    "docker network create --driver overlay --attachable net && docker node update --availability pause manager",
  );
  const common = {
    image: "acme/store",
    user: "nobody",
    stop_grace_period: "1s",
    networks: ["net"],
    deploy: { restart_policy: { delay: "1s" } },
  };
  const named = { ...common, volumes: ["data:/data"] };
  const services = {
    named,
    bound: { ...common, volumes: [`${srv}/pg:/data`] },
    anonymous: { ...common, volumes: ["/data"] },
    sidecar: { ...named, init: true, command: "sleep 9001" },
    worker: { ...common, init: true, command: "sleep 9002", volumes: ["files:/files"] },
  };
  const file = { services, volumes: { data: {}, files: {} }, networks: { net: { external: true } } };
  await steps.deploy("shop", file);
  for (const name of Object.keys(services)) await steps.nodesOf(`shop_${name}`);
  await sh("docker node update --availability active manager");
  for (const name of databases) await sh(`docker run -d --name ${name} --network net acme/store commit shop_${name}`);
  await Promise.all(databases.map(hasAllRows));
  await steps.deploy("shop", { ...file, services: { ...services, copy: named } });
  await sh("docker service scale -d shop_worker=2");
  await steps.shows("shop_copy", /waiting for service shop_named/);
  await steps.shows("shop_worker", /only one replica/);
});
after(() => cleanup.disposeAsync());

test("the upgrade restarts nothing, and the copy keeps waiting", async () => {
  const containers = () => Promise.all([...databases, "sidecar", "worker", "copy"].map(containerOf));
  const running = await containers();
  for (const host of hosts) {
    await switchDaemon(lab, host);
    const isReady = async () => (await sh("docker node ls --format '{{.Status}}'")).match(/Ready/g)?.length === 2;
    await eventually("all nodes are ready", despiteErrors(isReady));
    await Promise.all(databases.map(hasAllRows));
    await steps.shows("shop_copy", /waiting for service shop_named/);
  }
  for (const name of databases) {
    const row = new RegExp(`^shop_${name}\\.1 +running .* by default \\(.*\\) +PostgreSQL `, "m");
    await eventually(`${name} is a pinned database`, async () => row.test(await sh("skein service ls")));
  }
  await steps.nodesOf("shop_worker", 2);
  await steps.shows("shop_copy", /waiting for service shop_named/);
  assert.deepEqual(await containers(), running);
});

test("the sidecar restarts without a wait, and the databases keep their rows through a drain", async () => {
  const old = await containerOf("sidecar");
  await lab.ok(HOME, "kill", old);
  await eventually("the sidecar runs again", async () => ![old, ""].includes(await containerOf("sidecar")));
  await sh(`docker node update --availability drain ${HOME}`);
  for (const name of databases) await steps.shows(`shop_${name}`, new RegExp(`waiting for node ${HOME}`));
  await eventually("the tasks have stopped", async () => (await lab.ok(HOME, "ps", "-q")) === "");
  await lab.ok(HOME, "system", "prune", "-f", "--volumes");
  await sh(`docker node update --availability active ${HOME}`);
  await Promise.all(databases.map(hasAllRows));
  await steps.nodesOf("shop_sidecar");
  await steps.shows("shop_copy", /waiting for service shop_named/);
});
