/** `skein hosts remove --lost` for a Compose project, without its files. The tests build on each other. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { stringify } from "yaml";
import { bundledDir } from "../../src/base/process/programs.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { cable, ensureDaemon, killDaemon } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { printedCommands, runLines, tryLine } from "../support/printed-commands.ts";
import { despiteErrors, eventually } from "../support/wait.ts";

const scratch = mkdtempSync(join(tmpdir(), "skein-lost-"));
const ENVIRONMENT = `export XDG_CONFIG_HOME=${scratch} DOCKER_CONFIG=${scratch} PATH=${bundledDir()}:$PATH`;
const LOST = "skein hosts remove third --lost";
const CREATE_STAGING =
  "docker service create -qd --no-resolve-image --name shop_staging --init --mount src=staging,dst=/data alpine sleep 9999";
let lab: TestLab;

const attempt = (line: string) => tryLine(lab, `${ENVIRONMENT}; ${line}`, scratch);
const shell = (line: string) => runLines(lab, [`${ENVIRONMENT}; ${line}`], scratch);
const files = (service: string) =>
  eventually(
    `${service} runs`,
    despiteErrors(async () => `[${await shell(`docker exec shop_${service}.1 ls /data`)}]`),
  );
const replicas = (service: string) => shell(`docker service ls -f name=shop_${service} --format '{{.Replicas}}'`);
/** When the service's latest task was last reported. `service ps` does not list a job's runs by their age. */
async function startedAt(service: string): Promise<number> {
  const times = await shell(`docker inspect -f '{{json .Status.Timestamp}}' $(docker service ps -q shop_${service})`);
  return Math.max(...times.split("\n").map((time) => Date.parse(JSON.parse(time))));
}

const image = { image: "tool", pull_policy: "never", init: true };
const server = (name: string, more = {}) => ({
  ...image,
  command: "sleep 9999",
  restart: "always",
  volumes: [`${name}:/data`],
  ...more,
});
const job = (script: string, labels: object, more = {}) => ({
  ...image,
  command: ["sh", "-c", script],
  deploy: { mode: "replicated-job", replicas: 0, restart_policy: { condition: "none" }, labels },
  ...more,
});
const restore = (name: string, script = "touch /data/restored") =>
  job(script, { "skein.schedule": "manual", "skein.volume.access": "replace" }, { volumes: [`${name}:/data`] });

const project = () => ({
  name: "shop",
  services: {
    db: server("db"),
    migrate: { ...image, command: "true", depends_on: { db: { condition: "service_started" } } },
    app: server("app", { depends_on: { migrate: { condition: "service_completed_successfully" } } }),
    gitea: server("gitea"),
    broken: server("broken"),
    idle: server("idle"),
    tied: server("tied", { volumes: ["tied:/data", `${scratch}/settings:/settings`] }),
    backup: job("echo saved", { "skein.schedule": "@yearly" }),
    "restore-db": restore("db", "sleep 5; touch /data/restored"),
    "restore-app": restore("app"),
    "restore-broken": restore("broken", "echo no snapshot; exit 3"),
    "restore-idle": restore("idle"),
    "restore-tied": restore("tied"),
  },
  volumes: Object.fromEntries(["db", "app", "gitea", "broken", "idle", "tied"].map((name) => [name, {}])),
});

before(async () => {
  lab = await TestLab.up("lost", "10.49.14.0/24", { names: ["manager", "second", "third"] });
  await lab.swarm();
  await lab.promote("manager", "second", "third");
  for (const name of ["settings", "shop", "trial"]) mkdirSync(join(scratch, name));
  writeFileSync(
    join(scratch, "config.json"),
    JSON.stringify({ cliPluginsExtraDirs: [join(bundledDir(), "cli-plugins")] }),
  );
  writeFileSync(join(scratch, "shop/compose.yaml"), stringify(project()));
  await shell("docker run --name build alpine touch /built && docker commit build tool # on third");
  await shell("for node in manager second; do docker node update --availability pause $node; done");
  assert.doesNotMatch(await shell("cd shop && skein deploy --yes # on third"), /failed to copy/);
  rmSync(join(scratch, "shop"), { recursive: true });
  const trial = { services: { db: server("data", { image: "alpine" }) }, volumes: { data: {} } };
  writeFileSync(join(scratch, "trial/compose.yaml"), stringify(trial));
  await shell("cd trial && skein deploy --yes # on third");
  await shell(CREATE_STAGING);
  await eventually("staging runs", async () => (await replicas("staging")) === "1/1");
  await shell("docker service rm shop_staging");
  await shell("skein job run shop_backup && skein compose -p shop stop idle");
  await shell("for node in manager second; do docker node update --availability active $node; done");
});

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("a host that responds is not lost", async () => {
  const { code, output } = await attempt(`${LOST} --yes`);
  assert.match(output, /third responds, so it is not lost/);
  assert.equal(code, 1);
});

test("the doctor, a waiting task and a plain removal give the one remedy, whose plan changes nothing", async () => {
  cable(lab, "third", false);
  for (const line of ["docker service ps --no-trunc shop_gitea", "skein doctor", "skein hosts remove third"])
    await eventually(`${line} gives the remedy`, async () => (await attempt(line)).output.includes(LOST));
  await shell("docker node demote third");
  const { code, output } = await attempt(LOST);
  for (const pattern of [
    /^shop_db +shop_db +shop_restore-db +restore/m,
    /^shop_gitea +shop_gitea +none +none/m,
    /settings +shop_tied +none/m,
    /^staging +shop_staging \(removed\)/m,
    /^shop_backup +\d{4}-.* ago$/m,
    /start shop_broken, shop_db, shop_migrate, shop_app$/m,
    /confirm with --yes/,
  ])
    assert.match(output, pattern);
  assert.equal(code, 1);
  assert.match((await attempt(`${LOST} --yes --empty gitea`)).output, /not 'gitea'; third has .*shop_gitea/);
  assert.doesNotMatch(await shell("skein service ls"), /held/);
});

let advice: string[] = [];

test("a second run finishes an interrupted one: it restores, starts in order, and lets nothing start empty", async () => {
  const token = () => shell("docker swarm join-token -q manager");
  const [oldToken, lostAt] = [await token(), Date.now()];
  await shell(
    `${LOST} --yes >log 2>&1 & until grep -q 'restore-db: running' log; do kill -0 $! && sleep 0.1 || exit; done; kill -9 $!`,
  );
  const { code, output } = await attempt(`${LOST} --yes`);
  advice = printedCommands(output);
  assert.equal(code, 1, "services are still down");
  assert.deepEqual([await files("db"), await files("app")], ["[restored]", "[restored]"]);
  const times = [lostAt, await startedAt("db"), await startedAt("migrate"), await startedAt("app")];
  assert.deepEqual(times, times.toSorted(), `${output}\n${await shell("docker service ps --no-trunc shop_migrate")}`);
  for (const name of ["gitea", "broken", "tied", "idle"]) assert.match(await replicas(name), /^0\//, name);
  assert.doesNotMatch(await shell("docker node ls"), /third/);
  assert.notEqual(await token(), oldToken, "a manager that was demoted first knows the keys too");
  assert.match(output, /DNS records.*CI.*shop_restore-broken has failed/s);
  await shell("skein logs shop");
});

test("a stopped service has its data when it is started", async () => {
  await shell("skein compose -p shop start idle");
  assert.equal(await files("idle"), "[restored]");
});

test("a project that waits for the removed host starts afresh after down --volumes", async () => {
  assert.match(await shell("skein compose -p trial down --volumes --yes 2>&1"), /trial_db\.1 gives up trial_data/);
  await shell("cd trial && skein deploy --yes --timeout 1m");
});

test("the last lines' commands bring back the others, after the host's removal", async () => {
  await shell("docker service update --detach --args 'touch /data/restored' shop_restore-broken");
  const { output } = await attempt("docker service ps --no-trunc shop_gitea");
  assert.ok(output.includes(LOST), output);
  for (const line of new Set(advice)) await attempt(line.startsWith("skein") ? `${line} --yes` : line);
  assert.deepEqual(
    [await files("gitea"), await files("broken"), await files("tied")],
    ["[]", "[restored]", "[restored]"],
  );
  assert.match((await attempt(LOST)).output, /has no node third/);
});

test("a service that was removed before the loss waits at its next deploy, and the same command ends that", async () => {
  await shell(CREATE_STAGING);
  const tasks = () => shell("docker service ps --no-trunc shop_staging");
  await eventually("it gives the remedy", async () => (await tasks()).includes(LOST));
  await shell(`${LOST} --yes --empty staging`);
  assert.equal(await files("staging"), "[]");
});

test("the removed host keeps no network of the swarm once it has left, although its daemon has had no session", async () => {
  await killDaemon(lab, "third");
  await ensureDaemon(lab, "third");
  await shell("docker swarm leave --force # on third");
  assert.equal(await shell("docker network ls -q -f driver=overlay # on third"), "");
});

test("without a quorum, it refuses and names the way forward", async () => {
  cable(lab, "second", false);
  await eventually("the quorum is lost", async () => (await attempt("docker node ls")).code !== 0);
  const { code, output } = await attempt("skein hosts remove second --lost --yes");
  assert.match(output, /no host was changed, because the managers have no quorum.*--force-new-cluster/s);
  assert.equal(code, 1);
  cable(lab, "second", true);
  const names = despiteErrors(() => shell("docker node ls -f role=manager --format '{{.Hostname}}'"));
  assert.equal(await eventually("the quorum is back", names), "manager\nsecond");
});
