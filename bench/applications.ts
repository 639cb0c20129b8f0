/**
 * What a client of a real application notices of a release or a failure, on a swarm of each engine concurrently.
 * Usage: `npm run bench -- applications [patroni redis web postgres] [release lost frozen upgrade] [skein docker]
 * [--rounds 3] [--jobs 1] [--logs DIR]`. `--jobs` applications run at once. `--logs` saves the logs of the client, the
 * engines and the tasks. The results of one engine alone are only printed.
 */
import { cpSync, mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import { outagesOf } from "../test/support/applications/requests.ts";
import { deploy, stacks, whole } from "../test/support/applications/stacks.ts";
import { type Engine, type Swarm, startSwarm } from "../test/support/applications/swarm.ts";
import { incidents } from "./support/incidents.ts";
import { checkNames, positiveInteger, selected } from "./support/options.ts";
import { report } from "./support/rows.ts";

const LINK_MBIT = 40;
/** An engine may react to a node's return after the application has recovered. */
const AFTERMATH_MS = 5_000;
const applications = ["patroni", "redis", "web", "postgres"] as const;
type Application = (typeof applications)[number];
type Incident = keyof typeof incidents;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    rounds: { type: "string", default: "3" },
    jobs: { type: "string", default: "1" },
    logs: { type: "string" },
  },
});
checkNames(positionals, [...applications, ...Object.keys(incidents), "skein", "docker"]);
const engines = selected<Engine>(positionals, ["skein", "docker"]);
const rounds = positiveInteger("--rounds", values.rounds);
const jobs = positiveInteger("--jobs", values.jobs);

function incidentsOf(application: Application): Incident[] {
  const all: Incident[] = application === "postgres" ? ["release", "frozen", "upgrade"] : ["release", "lost"];
  return all.filter((name) => selected(positionals, Object.keys(incidents)).includes(name));
}

interface Sample {
  readonly application: Application;
  readonly incident: Incident;
  readonly engine: Engine;
  readonly round: number;
  readonly seconds: number;
  readonly failed: number;
  readonly lost: number;
}

const sum = (numbers: readonly number[]) => numbers.reduce((total, one) => total + one, 0);
const samples: Sample[] = [];

async function saveLogs({ lab, manager }: Swarm, dir: string): Promise<void> {
  mkdirSync(dir, { recursive: true });
  for (const { name, logFile } of lab.lab.spec.hosts) {
    cpSync(logFile, join(dir, `${name}.log`));
    for (const container of (await lab.ok(name, "ps", "--all", "--format={{.Names}}")).split("\n").filter(Boolean)) {
      const { stdout, stderr } = await lab.try(name, "logs", "--timestamps", container);
      writeFileSync(join(dir, `${name}-${container}.log`), stdout + stderr);
    }
  }
  cpSync(join(manager.runDir, "client.log"), join(dir, "client.log"));
}

async function setUp(application: Application, engine: Engine, held: AsyncDisposableStack) {
  const index = 2 * applications.indexOf(application) + (engine === "skein" ? 1 : 2);
  const swarm = held.use(await startSwarm(`apps${index}x`, `10.234.${index}.0/24`, engine));
  const { logs } = values;
  if (logs) held.defer(() => saveLogs(swarm, join(logs, `${application}-${engine}`)).catch(console.error));
  const client = await deploy(swarm, stacks[application]);
  await swarm.limitDownloads(LINK_MBIT);
  return { application, engine, swarm, client };
}

async function measure({ application, engine, swarm, client }: Awaited<ReturnType<typeof setUp>>): Promise<void> {
  const stack = stacks[application];
  await client.served();
  let leader = await whole(swarm, stack);
  for (let round = 1; round <= rounds; round++) {
    for (const incident of incidentsOf(application)) {
      const label = `${new Date().toISOString()} ${application} ${incident} on ${engine}, led by ${leader}`;
      const before = client.requests().length;
      await incidents[incident].cause(swarm, leader, stack);
      await delay(AFTERMATH_MS);
      leader = await whole(swarm, stack);
      await client.served();
      const all = client.requests();
      const requests = all.slice(before);
      const outages = outagesOf(requests);
      const failed = requests.filter(({ isServed }) => !isServed).length;
      // An incident can also lose writes from before it began.
      const earlier = samples.filter((one) => one.application === application && one.engine === engine);
      const lost = (await client.lost(all)).length - sum(earlier.map((one) => one.lost));
      samples.push({ application, incident, engine, round, seconds: sum(outages), failed, lost });
      console.log(
        `${label}: ${failed} of requests ${before}–${all.length} failed, ${lost} lost, outages [${outages.join(", ")}] s`,
      );
    }
  }
}

function reportRows(name: string, among: readonly Sample[], hasWrites: boolean): void {
  const byRound = (field: "seconds" | "failed" | "lost") => {
    const of = (engine: Engine) => {
      const own = among.filter((one) => one.engine === engine);
      return [...Map.groupBy(own, ({ round }) => round).values()].map((group) => sum(group.map((one) => one[field])));
    };
    return { ours: of("skein"), theirs: of("docker") };
  };
  report({ name, unit: "s", ...byRound("seconds") });
  report({ table: "failed-requests", name, unit: "", ...byRound("failed") });
  // A median would hide a loss in one round.
  const { ours, theirs } = byRound("lost");
  if (hasWrites) report({ table: "lost-writes", name, unit: "", ours: [sum(ours)], theirs: [sum(theirs)] });
}

const chosen = selected(positionals, applications).filter((name) => incidentsOf(name).length > 0);
if (chosen.length === 0) throw new Error(`no case matches ${positionals.join(" ")}`);
const incomplete = new Set<Application>();
const giveUp = (application: Application, engine: Engine) => (error: unknown) => {
  console.error(`failed to measure ${application} on ${engine}:`, error);
  incomplete.add(application);
  process.exitCode = 1;
  return undefined;
};
// Labs are started and removed only between measurements, because that takes all CPUs.
for (let first = 0; first < chosen.length; first += jobs) {
  await using held = new AsyncDisposableStack();
  const starting = chosen
    .slice(first, first + jobs)
    .flatMap((name) => engines.map((engine) => setUp(name, engine, held).catch(giveUp(name, engine))));
  const deployed = (await Promise.all(starting)).filter((one) => one !== undefined);
  await Promise.all(deployed.map((one) => measure(one).catch(giveUp(one.application, one.engine))));
}
for (const application of chosen.filter((name) => engines.length === 2 && !incomplete.has(name))) {
  for (const incident of incidentsOf(application)) {
    const own = samples.filter((one) => one.application === application && one.incident === incident);
    reportRows(`${stacks[application].title}, ${incidents[incident].title}`, own, application !== "web");
  }
}
if (positionals.length === 0 && incomplete.size === 0) reportRows("all nine cases", samples, false);
