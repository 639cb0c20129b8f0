/**
 * How the CPU time of everyday operations grows: each runs at one size and at ten times that, on three hosts of each
 * engine in turn. Ten times the objects may cost twelve times as much, and one more replica twice. Needs root.
 *
 * The arguments select subjects (`support/growth-subjects.ts`), `commands` for those of `skein` and the console, or one
 * engine: `npm run bench -- growth services ports skein`.
 */
import { mkdtempDisposableSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Browser, consoleFor } from "../test/support/browser.ts";
import { LabProject, writeProjectFiles } from "../test/support/compose-project.ts";
import { serveNames, startPebble } from "../test/support/https/authority.ts";
import { skeinOk } from "../test/support/https/client.ts";
import { httpsArchive } from "../test/support/https/images.ts";
import { eventually } from "../test/support/wait.ts";
import { type Subject, subjects } from "./support/growth-subjects.ts";
import { type Engine, MeasuredSwarm } from "./support/measured-swarm.ts";
import { checkNames, selected } from "./support/options.ts";
import { median, report, timed } from "./support/rows.ts";

const FACTOR = 10;
const LISTS = 5;
const SCALES = 3;
const PROJECT_SIZE = 5;

type Costs = Record<string, number>;

const given = process.argv.slice(2);
const names = [...(Object.keys(subjects) as (keyof typeof subjects)[]), "commands"] as const;
checkNames(given, [...names, "skein", "docker"]);

const serviceOf =
  ({ command }: MeasuredSwarm) =>
  (more = {}, deploy = {}) => ({
    image: "alpine",
    command,
    stop_signal: "SIGKILL",
    ...more,
    deploy: { update_config: { parallelism: 10, monitor: "100ms" }, ...deploy },
  });

async function operate(swarm: MeasuredSwarm, subject: Subject, count: number): Promise<Costs> {
  using dir = mkdtempDisposableSync(join(tmpdir(), "growth-"));
  const [stacks, tasks] = subject.stacks(count, serviceOf(swarm));
  const times: Costs = {};
  const deploy = async () => {
    const [files] = subject.stacks(count, serviceOf(swarm));
    writeProjectFiles(dir.path, { ...files, "secret.txt": "secret" });
    const client = await timed(async () => {
      for (const name of Object.keys(files))
        await swarm.docker("stack", "deploy", "--resolve-image=never", "-c", join(dir.path, name), name);
    });
    const all = client + (await timed(() => swarm.untilRunning(tasks)));
    times.client ??= client;
    times.all ??= all;
  };
  const create = await swarm.settledCpuMs(deploy);
  const list = await swarm.cpuMs(async () => {
    for (let turn = 0; turn < LISTS; turn++) await swarm.docker(...subject.list.split(" "));
  });
  swarm.nextVersion();
  const update = await swarm.settledCpuMs(deploy);
  const replicas = subject === subjects.replicas ? count : 1;
  const scales: number[] = [];
  for (let more = 1; more <= SCALES; more++) {
    const scale = () => swarm.docker("service", "scale", "--detach", `app_s0=${replicas + more}`);
    scales.push(await swarm.settledCpuMs(() => scale().then(() => swarm.untilRunning(tasks + more))));
  }
  const remove = await swarm.settledCpuMs(() => removeAll(swarm, Object.keys(stacks)));
  return { create, update, scale: median(scales), list: list / LISTS, remove, ...times };
}

async function removeAll(swarm: MeasuredSwarm, stacks: string[]): Promise<void> {
  const remove = () => swarm.lab.try("manager", "stack", "rm", ...stacks);
  const { code } = await remove();
  await swarm.untilRunning(0);
  // Docker refuses to remove a network until it has marked the tasks of the removed services.
  if (code !== 0) await remove();
  const networks = () => swarm.docker("network", "ls", "--quiet", "--filter=label=com.docker.stack.namespace");
  await eventually("the networks are gone", async () => (await networks()) === "", 120_000);
}

/** The console's server runs in this process. The browser's time is not counted. */
async function openPages(swarm: MeasuredSwarm, count: number): Promise<number> {
  await using server = await consoleFor(swarm.lab.host("manager").socket, false);
  await using browser = await Browser.launch();
  const page = await browser.context.newPage();
  await page.goto(server.link());
  const before = process.cpuUsage();
  const engines = await swarm.cpuMs(async () => {
    for (const path of ["/", "/services", "/stacks/app", "/services/app_s0", "/nodes/manager"]) {
      await page.goto(`http://127.0.0.1:${server.port}${path}`);
      await page
        .getByText(/s\d+/)
        .first()
        .waitFor({ timeout: 10_000 * count });
    }
  });
  const { user, system } = process.cpuUsage(before);
  return engines + (user + system) / 1000;
}

async function runCommands(swarm: MeasuredSwarm, count: number): Promise<Costs> {
  const files = () => ({ "compose.yaml": subjects.services.stacks(count, serviceOf(swarm))[0].app ?? {} });
  await using project = await LabProject.create(swarm.lab, "app", files());
  const release = (line: string) => swarm.settledCpuMs(() => project.shell(line).then(() => swarm.untilRunning(count)));
  const costs: Costs = { "skein deploy": await release("skein deploy --yes") };
  costs["skein deploy, unchanged"] = await release("skein deploy --yes");
  swarm.nextVersion();
  project.write(files());
  costs["skein deploy, all changed"] = await release("skein deploy --yes");
  swarm.nextVersion(-1);
  costs["skein rollback"] = await release("skein rollback --yes app");
  costs["skein doctor"] = await swarm.cpuMs(() => project.tryShell("skein doctor"));
  costs["skein logs"] = await swarm.cpuMs(() => project.shell("skein logs app"));
  costs["five pages of the console"] = await openPages(swarm, count);
  await removeAll(swarm, ["app"]);
  return costs;
}

/** The domains do not resolve, so no certificate is ordered. */
async function enableHttps({ lab }: MeasuredSwarm, held: AsyncDisposableStack): Promise<void> {
  await lab.ok("manager", "load", "--input", await httpsArchive("proxy"));
  held.use(await serveNames(lab, new Map()));
  const pebble = held.use(await startPebble(lab, 14_000));
  await skeinOk(lab, "manager", "https", "enable", "--yes", "--email", "ops@shop.test", ...pebble.flags);
}

/** The costs at both sizes. A round before them warms the engines up. */
async function measure(name: (typeof names)[number], engine: Engine): Promise<Costs[]> {
  const size = name === "commands" ? PROJECT_SIZE : subjects[name].size;
  const run = (swarm: MeasuredSwarm, count: number) =>
    name === "commands" ? runCommands(swarm, count) : operate(swarm, subjects[name], count);
  const costs: Costs[] = [];
  for (const counts of name === "nodes" ? [[size], [FACTOR * size]] : [[size, FACTOR * size]]) {
    await using held = new AsyncDisposableStack();
    const [first = size] = counts;
    const swarm = held.use(await MeasuredSwarm.up(engine, name === "nodes" ? first : 3));
    if (name === "domains") await enableHttps(swarm, held);
    await run(swarm, name === "nodes" ? first : 3);
    for (const count of counts) costs.push(await run(swarm, count));
  }
  return costs;
}

const seconds = (ms: number) => `${(ms / 1000).toPrecision(ms < 10_000 ? 2 : 3)} s`;
const growth = ([small, large]: readonly Costs[], operation: string) =>
  small && large
    ? [seconds(large[operation] ?? 0), ((large[operation] ?? 0) / (small[operation] ?? 0)).toFixed(1)]
    : ["", ""];

console.log("| | Skein | growth | Docker | growth |\n|---|--:|--:|--:|--:|");
for (const name of selected(given, names)) {
  const subject: Subject | undefined = name === "commands" ? undefined : subjects[name];
  const engines = selected<Engine>(given, ["skein", "docker"]);
  const ours = engines.includes("skein") ? await measure(name, "skein") : [];
  const theirs = engines.includes("docker") && subject && !subject.isSkeinOnly ? await measure(name, "docker") : [];
  const title = subject ? `${FACTOR * subject.size} ${name}` : `${FACTOR * PROJECT_SIZE} services`;
  const { client: _, all: __, ...operations } = ours[0] ?? theirs[0] ?? {};
  for (const operation of Object.keys(operations))
    console.log(
      `| ${[`${title}: ${operation}`, ...growth(ours, operation), ...growth(theirs, operation)].join(" | ")} |`,
    );
  if (name !== "services") continue;
  for (const [key, what] of Object.entries({
    client: "the client returns",
    all: "all tasks run",
    create: "CPU time",
  })) {
    const large = (costs: Costs[]) => costs.slice(1).map((cost) => (cost[key] ?? 0) / 1000);
    report({
      table: "deploy",
      name: `first deploy of ${title}: ${what}`,
      unit: "s",
      ours: large(ours),
      theirs: large(theirs),
    });
  }
}
