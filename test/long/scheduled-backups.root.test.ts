/** docs/reference/jobs.md and docs/examples/restic.yml on three managers, with the `docker` CLI, PostgreSQL, restic and a browser. */
import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test } from "node:test";
import { parse } from "yaml";
import { call } from "../../src/base/engine-client.ts";
import { removeTree } from "../../src/base/storage/remove-tree.ts";
import { dockerOk } from "../../src/lab/docker.ts";
import { runCommand } from "../../src/lab/process.ts";
import type { JobList } from "../../src/swarm/manager/deciding/jobs/types.ts";
import { accessibilityViolations, Browser, consoleFor } from "../support/browser.ts";
import { cable } from "../support/faults.ts";
import { TestLab } from "../support/lab.ts";
import { POSTGRES_IMAGE, postgresArchive } from "../support/postgres.ts";
import { standInArchive } from "../support/stand-ins.ts";
import { despiteErrors, eventually, HANG_TIMEOUT_MS } from "../support/wait.ts";

const root = new URL("../..", import.meta.url).pathname;
const example = `${root}docs/examples/restic.yml`;
const archives = [await postgresArchive(), await standInArchive("restic")];
const scratch = mkdtempSync(join(tmpdir(), "skein-jobs-"));
const repository = join(scratch, "repository");
/** It runs every task, and begins as a follower. */
const HOME = "worker-1";
const AT_HOME = `node.hostname==${HOME}`;
let lab: TestLab;

const docker = (command: string, ...rest: string[]) => lab.ok(HOME, ...command.split(" "), ...rest);
const skein = (command: string) =>
  runCommand([`${root}bin/skein`, ...command.split(" "), "-H", `unix://${lab.host(HOME).socket}`], {
    timeoutMs: 2 * HANG_TIMEOUT_MS,
  });
const restic = (command: string) =>
  docker(
    `run --rm --network none -e RESTIC_PASSWORD=secret -v ${repository}:/repository -v shop_data:/data:ro restic/restic -r /repository ${command}`,
  );
const until = <T>(what: string, check: () => Promise<T>) => eventually(what, despiteErrors(check), 2 * HANG_TIMEOUT_MS);
const sql = (query: string) =>
  until("the database responds", () => docker("exec shop_db.1 psql -h /tmp -U postgres -Atc", query));

async function job(name: string) {
  const { jobs } = (await call({ kind: "unix", path: lab.host(HOME).socket }, { path: "/skein/v1/jobs" })) as JobList;
  return jobs.find((one) => one.name === name) ?? assert.fail(`no job ${name}`);
}

async function succeeds(command: string): Promise<string> {
  const { code, stdout, stderr } = await skein(command);
  assert.equal(code, 0, stdout + stderr);
  return stdout;
}

/** The example with the test's image. Its backup waits while the repository has a file with the release's name. */
async function deploy(schedule: string, release: string): Promise<void> {
  const placement = { constraints: [AT_HOME] };
  const [backUp] = parse(readFileSync(example, "utf8")).services.backup.command;
  const services = {
    db: { image: POSTGRES_IMAGE, user: "nobody", volumes: ["data:/data"], deploy: { placement } },
    backup: {
      command: [`echo ${release}; while [ -e /repository/${release} ]; do sleep 1; done; ${backUp}`],
      deploy: { labels: { "skein.schedule": schedule } },
    },
    retention: { deploy: { placement, labels: { "skein.schedule": "manual" } } },
  };
  writeFileSync(join(scratch, "override.json"), JSON.stringify({ version: "3.9", services }));
  await docker(`stack deploy --resolve-image never -c ${example} -c ${scratch}/override.json shop`);
}

before(async () => {
  lab = await TestLab.up("jobs", "10.238.1.0/24", { hosts: 3, images: [] });
  await lab.swarm();
  for (const archive of archives)
    await dockerOk(lab.host(HOME), ["load", "-q", "-i", archive], { timeoutMs: 3 * HANG_TIMEOUT_MS });
  await lab.promote("manager", HOME, "worker-2");
  process.env.BACKUP_DIR = repository;
  mkdirSync(repository);
  writeFileSync(join(scratch, "password"), "secret");
  for (const name of ["db_password", "restic_password"]) await docker(`secret create ${name} ${scratch}/password`);
});

after(async () => {
  await lab?.[Symbol.asyncDispose]();
  removeTree(scratch);
});

test("the docker CLI neither runs nor awaits a job, and job run returns its output and status", async () => {
  const options = `--mode replicated-job --restart-condition none --stop-grace-period 0s --constraint ${AT_HOME}`;
  await docker(
    `service create --no-resolve-image --name report ${options} --label skein.schedule=manual --entrypoint sh restic/restic -c`,
    "seq 500; echo broken >&2; sleep $PAUSE; exit 7",
  );
  await docker("service update --env-add PAUSE=1 report");
  await docker("service scale report=0");
  await docker("service rollback report");
  assert.match((await lab.try(HOME, "service", "scale", "report=1")).stderr, /job report was not run/);
  assert.equal(await docker("service ps -q report"), "");

  const { code, stdout, stderr } = await skein("job run report");
  assert.deepEqual([code, stdout], [7, Array.from({ length: 500 }, (_, at) => `${at + 1}\n`).join("")], stderr);
  assert.match(stderr, /^broken$/m);
  assert.match(await succeeds("job ls"), /report +manual +\S+Z +failed +\d+ s +- +task: non-zero exit \(7\)/);
  assert.match(await docker("info -f {{.Warnings}}"), /service report: its last run failed/);
  assert.match((await skein("doctor --json")).stdout, /"job-failed"/);
});

test("the console shows the failure, and runs and stops the job", async () => {
  await docker("service update --env-add PAUSE=9999 report");
  await using server = await consoleFor(lab.host(HOME).socket, true);
  await using browser = await Browser.launch();
  const page = await browser.context.newPage();
  await page.goto(server.link());
  await page.getByText("its last run failed").first().waitFor();
  await page.goto(`http://127.0.0.1:${server.port}/services/report`);
  for (const [verb, state] of [
    ["Run", "running"],
    ["Stop", "shutdown"],
  ] as const) {
    await page.getByRole("button", { name: `${verb} …` }).click();
    await page.getByRole("dialog").getByRole("button", { name: verb, exact: true }).click();
    await page.getByRole("row", { name: new RegExp(`^0 ${state}`) }).waitFor();
  }
  await page.getByText(/stopped after \d+/).waitFor();
  assert.deepEqual(await accessibilityViolations(page), []);
  assert.match(await docker("service ps --no-trunc report"), /Shutdown.*stopped on request/);
  assert.equal((await docker("service logs --raw report")).match(/^500$/gm)?.length, 2);
  await succeeds("job run --detach report");
  assert.match(await succeeds("job stop report"), /run 3: stopped/);
});

test("without the share, a backup fails and writes nothing", async () => {
  await deploy("manual", "release-1");
  await sql("create table notes as select 'saved' as text");
  assert.match((await skein("job run shop_backup")).stderr, /Is there a repository[\s\S]*run 1: failed/);
  assert.deepEqual(readdirSync(repository), []);
});

test("backups continue after the leader is lost and through a deploy, and are restored", async () => {
  await restic("init");
  const leader = /(\S+) Leader/.exec(await docker("node ls --format", "{{.Hostname}} {{.ManagerStatus}}"))?.[1] ?? "";
  assert.notEqual(leader, HOME);
  await deploy("* * * * *", "release-2");
  await until("a tick has succeeded", async () => (await job("shop_backup")).last?.state === "succeeded");
  writeFileSync(join(repository, "release-3"), "");
  await deploy("* * * * *", "release-3");
  cable(lab, leader, false);
  await until("the next leader starts a run", async () =>
    (await docker("service logs shop_backup")).includes("release-3"),
  );
  const { active } = await job("shop_backup");
  await deploy("manual", "release-4");
  rmSync(join(repository, "release-3"));
  await until("the run ends", async () => !(await job("shop_backup")).active);
  const { last } = await job("shop_backup");
  assert.deepEqual([last?.number, last?.state], [active?.number, "succeeded"]);

  await sql("update notes set text = 'damaged'");
  await succeeds("job run shop_restore");
  assert.equal(await sql("select text from notes"), "saved");
});

test("retention and the latest snapshot leave other series alone, which are restored by ID", async () => {
  await sql("update notes set text = 'foreign'");
  for (const _ of [1, 2]) await restic("backup --host db /data");
  await succeeds("job run shop_retention");
  const snapshots: { hostname: string; id: string }[] = JSON.parse(await restic("snapshots --json"));
  const foreign = snapshots.filter(({ hostname }) => hostname !== "stack-shop");
  assert.equal(foreign.length, 2);
  await succeeds("job run shop_restore");
  assert.equal(await sql("select text from notes"), "saved");
  await docker(`service update --env-add SNAPSHOT=${foreign[0]?.id} shop_restore`);
  await succeeds("job run shop_restore");
  assert.equal(await sql("select text from notes"), "foreign");
});
