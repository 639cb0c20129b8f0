/**
 * Deploys bad releases, and good ones in a changing world, on both engines, while a client asks every task in DNS twice a second. Only a few services run at
 * a time, because load slows a rollout down and so hides its faults. Exits with 1 if a requirement is missed.
 *
 * Usage: `npm run bench -- bad-releases [FAULT…] [SETTING…] [1|3] [--at-once 3] [--subnet 10.234]`. The names are in
 * `support/release-matrix.ts`. Only the whole matrix updates the table.
 */
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { parseArgs } from "node:util";
import { inParallel } from "../src/base/async.ts";
import { serveNoNames } from "../test/interop/support/nxdomain-server.ts";
import { TestLab } from "../test/support/lab.ts";
import { eventually } from "../test/support/wait.ts";
import { ask } from "./support/api.ts";
import { checkNames, positiveInteger, selected } from "./support/options.ts";
import {
  changes,
  DEPENDENT_SERVER,
  faults,
  isChange,
  isMeaningful,
  type MatrixCell,
  mustKeepServing,
  SERVER,
  settings,
} from "./support/release-matrix.ts";
import { row } from "./support/rows.ts";

const hosts = ["manager", "worker-1", "worker-2"];
const IMAGE = "127.0.0.1:9/app:1";
/** The first version has run for longer than the default monitor period. */
const TRIAL_MS = 6_000;
/** Longer than a restart delay or a monitor period. */
const QUIET_MS = 8_000;
/** An update that is still in progress gets this long for its next step, and a late crash to show. */
const LONG_QUIET_MS = 25_000;
const MAX_CELL_MS = 120_000;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: { "at-once": { type: "string", default: "3" }, subnet: { type: "string", default: "10.234" } },
});
const atOnce = positiveInteger("--at-once", values["at-once"]);
const faultNames = Object.keys({ ...faults, ...changes }) as MatrixCell["fault"][];
const settingNames = Object.keys(settings) as MatrixCell["setting"][];
checkNames(positionals, [...faultNames, ...settingNames, "1", "3"]);
const cells = selected(positionals, faultNames)
  .flatMap((fault) =>
    selected(positionals, settingNames).flatMap((setting) =>
      selected(positionals, ["1", "3"]).map((replicas) => ({ fault, setting, replicas: Number(replicas) })),
    ),
  )
  .filter(isMeaningful);
if (cells.length === 0) throw new Error("no case has all of these names");

interface CellResult {
  /** The replicas of the working version that respond at the end. */
  readonly kept: number;
  /** Whether no task of any version responded in two consecutive rounds. One round can fall into a handover. */
  readonly wasDown: boolean;
}

/** Prints one line for each round, with the versions that responded. */
const clientScript = (service: string) => `
while true; do
  addresses=$(timeout 1 nslookup -type=a tasks.${service}. | awk '/^Address: [0-9.]*$/ {print $2}')
  echo round $(for address in $addresses; do timeout 1 wget -qO- $address & done; wait)
  sleep 0.5
done 2>/dev/null`;

async function measureCell(lab: TestLab, { fault, setting, replicas }: MatrixCell): Promise<CellResult> {
  const name = `${fault}-${setting}-${replicas}`;
  const client = `client-${name}`;
  const docker = (...args: string[]) => lab.ok("manager", ...args);
  const get = async (path: string) => (await ask(lab.host("manager"), "GET", path)).text;
  const rounds = async () => {
    const lines = (await get(`/containers/${client}/logs?stdout=1`)).match(/round.*(?=\r?\n)/g) ?? [];
    return lines.map((line) => line.split(" ").slice(1));
  };
  const responding = (wanted: string, round: readonly string[] = []) =>
    round.filter((version) => version === wanted).length;
  const working = (round?: readonly string[]) => responding(isChange(fault) ? "new" : "good", round);
  const updateState = async (): Promise<string> => JSON.parse(await get(`/services/${name}`)).UpdateStatus?.State ?? "";
  const update = (...args: string[]) => docker("service", "update", "-d", "--no-resolve-image", ...args, name);
  using cleanup = new DisposableStack();
  const world = cleanup.adopt(mkdtempSync(join(tmpdir(), "skein-world-")), (dir) => rmSync(dir, { recursive: true }));
  chmodSync(world, 0o755);

  const files = ["--secret=source=good,target=key", "--config=source=good,target=/setting"];
  const spec = [
    `--name=${name}`,
    // A replicated task would leave the sick node.
    fault === "sick-node" ? "--mode=global" : `--replicas=${replicas}`,
    ...(isChange(fault) ? ["--hostname={{.Node.Hostname}}", `--mount=type=bind,src=${world},dst=/world,ro`] : []),
    "--init",
    "--network=net",
    "--endpoint-mode=dnsrr",
    "--env=VERSION=good",
  ];
  await docker(
    "service",
    "create",
    "-d",
    "--no-resolve-image",
    ...spec,
    ...files,
    ...settings[setting],
    IMAGE,
    "sh",
    "-c",
    isChange(fault) ? DEPENDENT_SERVER : SERVER,
  );
  await docker("run", "-dt", "--init", `--name=${client}`, "--network=net", IMAGE, "sh", "-c", clientScript(name));
  await eventually(`${name} serves`, async () => responding("good", (await rounds()).at(-1)) === replicas);
  await delay(TRIAL_MS);

  const skipped = (await rounds()).length;
  if (!isChange(fault)) await update(...faults[fault](replicas));
  else {
    await changes[fault]({
      world,
      update,
      set: (...files) => {
        for (const file of files) writeFileSync(join(world, file), "");
      },
      clear: (file) => rmSync(join(world, file)),
      decided: () =>
        eventually(`${name} is decided`, async () => /paused|completed/.test(await updateState())).catch(
          async (cause) => {
            throw new Error(await docker("service", "ps", "--no-trunc", name), { cause });
          },
        ),
      pause: delay,
    });
  }
  const startedAt = performance.now();
  let last = { state: "", at: startedAt };
  while (performance.now() - startedAt < MAX_CELL_MS) {
    await delay(1_000);
    const status = await updateState();
    const state = `${status} ${working((await rounds()).at(-1))}`;
    if (state !== last.state) last = { state, at: performance.now() };
    const isDecided = /paused|completed/.test(status) && fault !== "crash-after-20s";
    // Recovery takes several restarts in which nothing seems to change, so only its end cuts the wait short.
    if (isChange(fault) && working((await rounds()).at(-1)) < replicas - Number(fault === "sick-node")) continue;
    if (performance.now() - last.at > (isDecided ? QUIET_MS : LONG_QUIET_MS)) break;
  }

  const observed = (await rounds()).slice(skipped);
  await Promise.all([docker("service", "rm", name), docker("rm", "--force", client)]);
  return {
    // In a handover, two tasks of one replica respond.
    kept: Math.min(working(observed.at(-1)), replicas),
    wasDown: observed.some((round, index) => round.length === 0 && observed[index + 1]?.length === 0),
  };
}

async function prepare(resources: AsyncDisposableStack, name: string, subnet: string, dockerd: string[]) {
  const lab = resources.use(await TestLab.up(name, subnet, { names: hosts, dockerd }));
  resources.use(await serveNoNames(lab));
  await lab.swarm();
  for (const host of hosts) await lab.ok(host, "tag", "busybox", IMAGE);
  await lab.ok("manager", "network", "create", "--driver=overlay", "--attachable", "--subnet=10.20.0.0/20", "net");
  // Docker can reject a task that arrives on a node just as the network's last task leaves it.
  const anchor = ["--name=anchor", "--mode=global", "--init", "--network=net", "--update-monitor=100ms"];
  await lab.ok("manager", "service", "create", "-q", "--no-resolve-image", ...anchor, IMAGE, "sleep", "99999");
  for (const kind of ["secrets", "configs"]) {
    for (const text of ["good", "bad"])
      await ask(lab.host("manager"), "POST", `/${kind}/create`, { Name: text, Data: btoa(text) });
  }
  return lab;
}

function missedRequirement(cell: MatrixCell, ours: CellResult, theirs: CellResult): string | undefined {
  if (mustKeepServing(cell) && (ours.wasDown || ours.kept === 0)) return "the service must keep serving";
  // Where only a crashing version is left on both engines, it is chance whether its replicas are down together.
  // So it is where the world has stopped every task.
  const comparesOutages = theirs.kept > 0 && (!isChange(cell.fault) || cell.fault === "sick-node");
  const isWorse = ours.kept < theirs.kept || (comparesOutages && ours.wasDown && !theirs.wasDown);
  return isWorse ? "worse than Docker" : undefined;
}

await using resources = new AsyncDisposableStack();
const skein = await prepare(resources, "badsk", `${values.subnet}.21.0/24`, []);
const docker = await prepare(resources, "baddo", `${values.subnet}.22.0/24`, hosts);
const results: { ours: CellResult; theirs: CellResult }[] = [];
await inParallel(cells, atOnce, async (cell) => {
  const [ours, theirs] = await Promise.all([measureCell(skein, cell), measureCell(docker, cell)]);
  results.push({ ours, theirs });
  const missed = missedRequirement(cell, ours, theirs);
  if (missed) process.exitCode = 1;
  const text = ({ kept, wasDown }: CellResult) => `${kept} kept${wasDown ? ", was down" : ""}`.padEnd(18);
  const name = `${cell.fault} ${cell.setting} ${cell.replicas}`.padEnd(32);
  console.log(`${name} skein ${text(ours)} docker ${text(theirs)} ${missed ? `MISSED: ${missed}` : ""}`);
});

function total(name: string, applies: (own: CellResult, other: CellResult) => boolean): void {
  const ourCount = results.filter(({ ours, theirs }) => applies(ours, theirs)).length;
  const theirCount = results.filter(({ ours, theirs }) => applies(theirs, ours)).length;
  row(`of ${cells.length} releases: ${name}`, "", [ourCount], [theirCount]);
}
total("nothing served at some moment", ({ wasDown }) => wasDown);
total("no working replica is left", ({ kept }) => kept === 0);
total("fewer are left than on the other engine", (own, other) => own.kept < other.kept);
