/** The keys of Compose 5.8. The release's Compose reads each project, and its `docker` sends the specs. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: Compose substitutes these variables
import assert from "node:assert/strict";
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { valueAt } from "../../../../src/base/collections/object.ts";
import { jsonResponse } from "../../../../src/base/stacks/endpoint.ts";
import { DockerClients } from "../../../../src/cli/deploy/clients.ts";
import { type ComposeFlags, inspectClientFile, loadProject } from "../../../../src/cli/deploy/compose.ts";
import { runStackCli } from "../../../../src/cli/deploy/stack-cli.ts";
import { unknownSwarm } from "../../../../src/cli/deploy/survey.ts";
import { DeployFindings } from "../../../../src/cli/deploy/translate/findings.ts";
import { decodeProject } from "../../../../src/cli/deploy/translate/project.ts";
import { translateProject } from "../../../../src/cli/deploy/translate/translate.ts";
import { readWrittenPaths } from "../../../../src/cli/deploy/written-paths.ts";
import { type ProjectFiles, writeProjectFiles } from "../../../support/compose-project.ts";

async function read(files: ProjectFiles, flags: ComposeFlags = {}, ignored: string[] = []) {
  using resources = new DisposableStack();
  const directory = join(resources.use(mkdtempDisposableSync(join(tmpdir(), "skein-newer-keys-"))).path, "shop");
  writeProjectFiles(directory, files);
  const clients = resources.use(new DockerClients({ kind: "unix", path: "/none" }));
  const findings = new DeployFindings(ignored);
  const loaded = await loadProject(clients, { projectDirectory: directory, ...flags }, findings);
  const inputs = { ...loaded, swarm: unknownSwarm, isRemote: false, images: new Map(), fileAt: inspectClientFile };
  const stack = translateProject(inputs, findings);
  const kept = resources.move();
  return { clients, directory, loaded, stack, findings, [Symbol.dispose]: () => kept.dispose() };
}

/** Returns a reader of the specs that the CLI creates on an empty swarm, by paths such as "shop_web Name". */
async function sentSpecs({ clients, stack }: Awaited<ReturnType<typeof read>>) {
  const specs: Record<string, unknown> = {};
  const info = { Swarm: { LocalNodeState: "active", ControlAvailable: true } };
  const engine = async ({ method, path, body }: { method: string; path: string; body: unknown }) => {
    if (path === "/services/create") specs[String(valueAt(body, ["Name"]))] = body;
    const response = jsonResponse(method === "POST" ? { ID: "new" } : path === "/info" ? info : []);
    return { ...response, headers: { "api-version": "1.47" } };
  };
  await runStackCli(clients, stack, [], engine, {});
  return (path: string) => valueAt(specs, path.split(" "));
}

const WITH_JOBS = `x-app: &app
  image: app
  environment: { LEVEL: "\${LEVEL}", FORMAT: "{{.Text}} $$HOME" }
x-nightly: &nightly
  triggers:
    schedule:
      - { cron: "\${WHEN}", timezone: Europe/Berlin, concurrency: forbid }
jobs:
  report:
    <<: [*app, *nightly]
    command: report --all
    depends_on: { web: { condition: service_healthy } }
  'vacuum': { <<: *app, triggers: { manual: true } }
  hidden: { image: app, profiles: [rare], triggers: { schedule: ["@daily"] } }
services:
  web: *app`;

test("jobs become jobs that run on their schedule or on request", async () => {
  using project = await read({
    "compose.yaml": WITH_JOBS,
    "compose.override.yaml": "jobs:\n  vacuum:\n    command: [vacuum]\n",
    ".env": "LEVEL=debug\nWHEN=0 3 * * *",
  });
  const { loaded, findings, directory } = project;
  assert.deepEqual([...findings.problems], []);
  const sent = await sentSpecs(project);
  assert.equal(sent("shop_report Labels skein.schedule"), "CRON_TZ=Europe/Berlin 0 3 * * *");
  assert.equal(sent("shop_report Labels skein.after"), "web");
  assert.deepEqual(sent("shop_report TaskTemplate ContainerSpec Args"), ["report", "--all"]);
  assert.equal(sent("shop_vacuum Labels skein.schedule"), "manual");
  assert.deepEqual(sent("shop_vacuum TaskTemplate ContainerSpec Args"), ["vacuum"]);
  for (const name of ["shop_report", "shop_vacuum"]) {
    assert.ok(sent(`${name} Mode ReplicatedJob`));
    assert.equal(sent(`${name} TaskTemplate RestartPolicy Condition`), "none");
    assert.deepEqual(sent(`${name} TaskTemplate ContainerSpec Env`), ['FORMAT={{"{{"}}.Text}} $HOME', "LEVEL=debug"]);
  }
  assert.deepEqual([sent("shop_hidden"), sent("shop_web Labels skein.schedule")], [undefined, undefined]);
  // `--prune` spares the jobs of other profiles.
  assert.match(await loaded.compose(["--profile=*", "config", "--services"]), /hidden/);
  assert.deepEqual(
    loaded.files,
    ["compose.yaml", "compose.override.yaml", ".env"].map((name) => join(directory, name)),
  );
  assert.deepEqual((await loaded.override?.readMain())?.services.vacuum?.command, []);
});

test("an included job keeps its directory, and an error names the user's file", async () => {
  const job = { build: ".", volumes: ["./out:/out"], triggers: { manual: true } };
  using project = await read({
    "compose.yaml":
      "include:\n  - path: tools/jobs.yaml\n  - more.yaml\nservices:\n  web: { image: web, volumes: [./web:/web] }",
    "tools/jobs.yaml": { jobs: { dump: job } },
    "more.yaml": { jobs: { load: { image: "app", triggers: { manual: true } } } },
  });
  const { loaded, clients, directory } = project;
  assert.deepEqual(Object.keys(loaded.project.services), ["dump", "load", "web"]);
  assert.equal(loaded.project.services.dump?.build?.context, join(directory, "tools"));
  assert.deepEqual([...(await readWrittenPaths(loaded, clients.scratch)).values()], ["./tools/out", "./web"]);
  await assert.rejects(
    read({ "compose.yaml": { jobs: { dump: { ...job, imag: "x" } } } }),
    /shop\/compose\.yaml.*imag/,
  );
  await assert.rejects(read({ "compose.yaml": { services: { dump: {} }, jobs: { dump: job } } }), /both a service and/);
});

test("a service can do without its name's alias, and have settings for swap and submounts", async () => {
  const web = {
    image: "web",
    build: { context: ".", no_cache_filter: "last" },
    networks: { default: null, shared: { use_service_name_alias: false, aliases: ["shop"] } },
    mem_limit: "1m",
    memswap_limit: "3m",
    mem_swappiness: 10,
    volumes: [{ type: "bind", source: "/mnt", target: "/mnt", bind: { recursive: "disabled" } }],
  };
  using project = await read({ "compose.yaml": { services: { web }, networks: { shared: {} } } });
  assert.deepEqual([...project.findings.problems], []);
  assert.deepEqual(project.loaded.project.services.web?.build?.no_cache_filter, ["last"]);
  const sent = await sentSpecs(project);
  assert.deepEqual(sent("shop_web TaskTemplate Networks"), [
    { Target: "shop_default", Aliases: ["shop-web-1", "web"] },
    { Target: "shop_shared", Aliases: ["shop", "shop-web-1"] },
  ]);
  const resources = { Limits: { MemoryBytes: 2 ** 20 }, SwapBytes: 2 ** 21, MemorySwappiness: 10 };
  assert.deepEqual(sent("shop_web TaskTemplate Resources"), resources);
  assert.match(JSON.stringify(sent("shop_web TaskTemplate ContainerSpec Mounts")), /"NonRecursive":true/);
});

test("the keys that tasks lack are refused with a reason, unless --ignore names them", async () => {
  const files = { "compose.yaml": "services:\n  web: { image: web, umask: 0, pre_start: [{ command: init }] }" };
  using refused = await read(files);
  assert.match(
    [...refused.findings.problems].sort().join(),
    /^services.web.pre_start: tasks have no init.*web.umask: /,
  );
  using accepted = await read(files, {}, ["umask", "pre_start"]);
  assert.deepEqual([...accepted.findings.problems], []);
});

test("what a job cannot do is refused", () => {
  const problemsOf = (job: object, services = {}) => {
    const findings = new DeployFindings();
    const other = { triggers: { manual: true } };
    decodeProject({ name: "shop", services, jobs: { other, job: { ...other, ...job } } }, findings);
    return [...findings.problems].join("\n");
  };
  const scheduled = (more: object) => ({ triggers: { schedule: [{ cron: "@daily", ...more }] } });
  for (const [job, problem] of [
    [scheduled({ concurrency: "forbid", missed_fires: "one" }), /^$/],
    [scheduled({ concurrency: "queue" }), /^jobs.job.triggers.schedule.concurrency: a run is skipped/],
    [scheduled({ missed_fires: "skip" }), /^jobs.job.triggers.schedule.missed_fires: /],
    [scheduled({ zone: "UTC" }), /schedule.zone: this version of Skein does not know/],
    [scheduled({ cron: null }), /expected a cron expression/],
    [{ triggers: { schedule: ["@daily", "@weekly"] } }, /has one schedule/],
    [{ triggers: { schedule: ["@daily"], manual: false } }, /can start any job/],
    [{ triggers: { manual: "false" } }, /give the job a schedule/],
    [{ triggers: null }, /give the job a schedule/],
    [{ restart: "always" }, /^jobs.job.restart: only a service/],
    [{ privileged: true }, /^jobs.job.privileged: .*--ignore privileged$/],
    [{ depends_on: { other: {} } }, /starts no other job/],
  ] as const)
    assert.match(problemsOf(job), problem);
  assert.match(problemsOf({}, { web: { depends_on: { job: {} } } }), /move job to `services`/);
});
