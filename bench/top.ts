/**
 * What recording the services costs a node, and how long `skein top` takes for a week.
 * The recorder runs for two minutes in a process of its own, on the tasks' cgroups, and all its CPU time counts. Each
 * stored row has a busy service's values. The targets with 60 services are 0.3 % of a CPU, 50 MB and one second.
 * The argument 6 or 60 selects one number of services.
 */
import assert from "node:assert/strict";
import { globSync, mkdtempSync, statSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as delay } from "node:timers/promises";
import { nullLogger } from "../src/base/log.ts";
import { readText } from "../src/base/storage/file.ts";
import { removeTree } from "../src/base/storage/remove-tree.ts";
import { systemClock } from "../src/base/time/clock.ts";
import { cellOf, MINUTE_MS, RECORDED, STATS_RETENTION_MS, type StatsRows } from "../src/diagnostics/stats/cells.ts";
import { StatsRecorder } from "../src/diagnostics/stats/recorder.ts";
import { StatsStore } from "../src/diagnostics/stats/store.ts";
import type { StatsReport } from "../src/diagnostics/stats/types.ts";
import type { EngineContext } from "../src/engine/context.ts";
import { createEvents } from "../src/engine/events.ts";
import { SERVICE_NAME_LABEL } from "../src/engine/swarm/container.ts";
import { cgroupFiles, readUsage } from "../src/runtime/stats.ts";
import { ensureDaemon, killDaemon } from "../test/support/faults.ts";
import { skeinOk } from "../test/support/https/client.ts";
import { TestLab } from "../test/support/lab.ts";
import { despiteErrors, eventually } from "../test/support/wait.ts";
import { checkNames, selected } from "./support/options.ts";
import { inTurns, row, timed } from "./support/rows.ts";

const SLEEP = "864135";
const MINUTES = 2;
const nameOf = (index: number) => `project_service-${index}`;

/** The tasks' processes as this machine sees them. */
const taskPids = () =>
  globSync("[0-9]*", { cwd: "/proc" }).filter((pid) => readText(`/proc/${pid}/cmdline`) === `sleep\0${SLEEP}\0`);

/** Returns the percentage of a CPU that this process uses in each minute. */
async function recordingCpu(): Promise<number[]> {
  const containers = taskPids().map((pid, index) => {
    const cgroups = readText(`/proc/${pid}/cgroup`);
    const files = cgroupFiles((/^\d+:memory:(.*)$/m.exec(cgroups) ?? /^0::(.*)$/m.exec(cgroups))?.[1] ?? "");
    assert.ok(readUsage(files)?.memory);
    return {
      id: pid,
      record: { task: {}, config: { Labels: { [SERVICE_NAME_LABEL]: nameOf(index) } } },
      run: { process: { pid, exit: new Promise(() => {}), usage: () => readUsage(files) } },
    };
  });
  await using held = new AsyncDisposableStack();
  const ctx = {
    clock: systemClock,
    log: nullLogger,
    events: createEvents(systemClock),
    paths: { root: held.adopt(mkdtempSync(join(tmpdir(), "skein-top-")), removeTree) },
    registry: { all: () => containers },
    network: { sandbox: () => ({ path: "its own" }) },
    swarm: () => undefined,
  };
  const recorder = held.use(new StatsRecorder(ctx as unknown as EngineContext));
  const samples: number[] = [];
  while (samples.length < MINUTES) {
    const before = process.cpuUsage();
    await delay(MINUTE_MS);
    const { user, system } = process.cpuUsage(before);
    samples.push((user + system) / 10 / MINUTE_MS);
  }
  assert.equal(recorder.totals().length, containers.length);
  return samples;
}

/** Returns the size of the store in MB. */
function fillWeek(dir: string, services: number): number {
  const busy = { ms: 60_000, cpuMs: 45_000, throttledMs: 900, memory: 3e9, received: 4e7, sent: 2e8 };
  const requests = { requests: 6_000, errors: 3, responseMs: 500_000 };
  const now = Math.floor(Date.now() / MINUTE_MS);
  using store = new StatsStore(dir, nullLogger);
  for (let minute = now - STATS_RETENTION_MS / MINUTE_MS; minute < now; minute++) {
    const cell = { ...cellOf(() => 0), ...busy, ...requests, first: 60 * minute, last: 60 * minute + 60 };
    const names = [RECORDED, ...Array.from({ length: services }, (_, index) => nameOf(index))];
    store.add(minute, new Map(names.map((name) => [name, { stack: "project", cell }])) satisfies StatsRows);
  }
  return globSync(join(dir, "*")).reduce((sum, file) => sum + statSync(file).size, 0) / 1e6;
}

checkNames(process.argv.slice(2), ["6", "60"]);
const sizes = selected(process.argv.slice(2), ["6", "60"]);
await using lab = await TestLab.up("btop", "10.48.10.0/24", { hosts: 1 });
await lab.swarm();
let created = 0;
for (const services of sizes.map(Number)) {
  for (; created < services; created++) {
    const flags = ["--detach", "--no-resolve-image", "--stop-signal=KILL", "--name", nameOf(created)];
    await lab.ok("manager", "service", "create", ...flags, "alpine", "sleep", SLEEP);
  }
  await eventually("all tasks run", () => taskPids().length === services);
  row(`recording ${services} services, CPU`, "%", await recordingCpu());

  await killDaemon(lab, "manager");
  const dir = join(lab.host("manager").stateDir, "stats");
  removeTree(dir);
  row(`a week of ${services} services, disk`, "MB", [fillWeek(dir, services)]);
  await ensureDaemon(lab, "manager");
  const top = (...flags: string[]) => skeinOk(lab, "manager", "top", "--since", "7d", ...flags);
  const isWhole = async () => {
    const report: StatsReport = JSON.parse(await top("--json"));
    return report.services.filter(({ requests }) => (requests ?? 0) > 6e7).length === services;
  };
  await eventually("the week is shown", despiteErrors(isWhole));
  const [times] = await inTurns(7, () => timed(top));
  row(`a week of ${services} services, skein top`, "ms", times);
}
