/**
 * Runs benchmarks with both engines' defaults, and writes the results to docs/benchmarks.md. Needs root, an idle machine,
 * and a checkout prepared with `npm run test:integration`. SKEIN_LAB_DOCKERD names another `dockerd`.
 *
 * `npm run bench -- NAME [ARGUMENT…]` runs bench/NAME.ts, which describes its arguments. Without a name, all that have a
 * generated table run. `summary` only regenerates the summary and its chart from the tables.
 */
import { execFileSync, spawn } from "node:child_process";
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { createInterface } from "node:readline";
import { hasKernelFeature } from "../src/kernel/feature.ts";
import { newerDocker } from "../test/support/newer-docker.ts";
import { chartOf } from "./support/chart.ts";
import { MAX_STOLEN, watchStolen } from "./support/cpu-steal.ts";
import { checkNames } from "./support/options.ts";
import { summaryOf, withSummary } from "./support/summary.ts";
import { type Figure, tableNames, withFigures } from "./support/table.ts";

const root = join(import.meta.dirname, "..");
const page = join(root, "docs", "benchmarks.md");
const scripts = globSync("*.ts", { cwd: import.meta.dirname }).map((file) => basename(file, ".ts"));
const benchmarks = [...scripts.filter((name) => name !== "run"), "encrypted"].sort();
const tables = tableNames(readFileSync(page, "utf8"));
const [only, ...selection] = process.argv.slice(2);
if (only !== undefined) checkNames([only], [...benchmarks, "summary"]);

function writePage(text: string): void {
  writeFileSync(page, withSummary(text));
  writeFileSync(join(root, "docs", "benchmarks.svg"), chartOf(summaryOf(text)));
}

if (only === "summary") {
  writePage(readFileSync(page, "utf8"));
  process.exit();
}

const parsed = (lines: readonly string[]) => lines.map((line) => JSON.parse(line) as Figure);

/** Runs a command to completion and returns its status. Output lines that `take` accepts are not printed. */
function run(command: readonly string[], env: NodeJS.ProcessEnv, take: (line: string) => boolean) {
  return new Promise<{ status: number | null; taken: string[] }>((resolve, reject) => {
    const [program = "", ...args] = command;
    const child = spawn(program, args, { stdio: ["ignore", "pipe", "inherit"], env, cwd: root });
    const taken: string[] = [];
    createInterface({ input: child.stdout }).on("line", (line) => {
      if (take(line)) taken.push(line);
      else console.log(line);
    });
    child.once("error", reject).once("close", (status) => resolve({ status, taken }));
  });
}

const env = { ...process.env, SKEIN_LAB_DOCKERD: newerDocker(), SKEIN_LAB_OFFLINE: "1", SKEIN_LAB_RUNTIME: undefined };

async function here(script: string, args: readonly string[]) {
  const scratch = mkdtempSync(join(tmpdir(), "skein-bench-"));
  try {
    const path = join(scratch, "figures");
    writeFileSync(path, "");
    const command = [process.execPath, `bench/${script}.ts`, ...args];
    const { status } = await run(command, { ...env, SKEIN_BENCH_FIGURES: path }, () => false);
    return { status, figures: parsed(readFileSync(path, "utf8").split("\n").filter(Boolean)) };
  } finally {
    rmSync(scratch, { recursive: true });
  }
}

/**
 * Runs a benchmark on Debian's kernel under QEMU, whose clock counts instructions and so ignores this machine's load. Only
 * its output comes back. Nothing there loads the AES-NI driver, without which ESP would be unfairly slow.
 */
async function inMachine(script: string, args: readonly string[]) {
  const lines = [
    `export SKEIN_LAB_DOCKERD=${env.SKEIN_LAB_DOCKERD} SKEIN_BENCH_FIGURES=/tmp/figures`,
    "trap 'cat /tmp/figures' EXIT",
    `modprobe aesni_intel && bin/node bench/${script}.ts ${args.join(" ")}`,
  ];
  const machine = ["bin/setup", "vm", "--", lines.join("\n")];
  const { status, taken } = await run(machine, env, (text) => text.startsWith('{"name":'));
  return { status, figures: parsed(taken) };
}

const measure = (group: string) => {
  if (group !== "encrypted") return here(group, selection);
  return (hasKernelFeature("esp") && hasKernelFeature("wireguard") ? here : inMachine)("overlay", ["encrypted"]);
};

function currentOrigin(): string {
  const git = (...args: string[]) => execFileSync("git", args, { cwd: root, encoding: "utf8" }).trim();
  const changes = git("status", "--porcelain", "src", "proto") ? " with local changes" : "";
  return `on ${new Date().toISOString().slice(0, 10)} at \`${git("rev-parse", "--short=8", "HEAD")}\`${changes}`;
}

// With a stale bundle, the daemon would run from its sources, which a release does not.
execFileSync(join(root, "bin/build"), { stdio: "inherit" });
for (const group of only === undefined ? benchmarks.filter((name) => tables.includes(name)) : [only]) {
  console.log(`\n# ${group}`);
  const origin = currentOrigin();
  const stolen = watchStolen();
  const { status, figures } = await measure(group);
  if (status !== 0) process.exitCode = 1;
  const share = stolen();
  if (share > MAX_STOLEN) {
    console.error(`not written: CPU steal was ${Math.round(100 * share)} %`);
    process.exitCode = 1;
    continue;
  }
  // Results measured before a failure are still valid.
  for (const [table, own] of Map.groupBy(figures, (figure) => figure.table ?? group)) {
    if (tables.includes(table)) writePage(withFigures(readFileSync(page, "utf8"), table, own, origin));
  }
}
