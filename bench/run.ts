/**
 * Runs the benchmarks against Docker Engine 28.5 and writes the results to docs/benchmarks.md. Needs root, an
 * idle machine, and a checkout prepared with `npm run test:integration`.
 *
 * Run `npm run bench`, or select a group and optionally its cases: `npm run bench -- engine run`.
 * SKEIN_LAB_DOCKERD names another `dockerd`.
 */
import { spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { hasFeature } from "../src/kernel/feature.ts";
import { MAX_STOLEN, watchStolen } from "./support/cpu-steal.ts";
import { type Figure, withFigures } from "./support/table.ts";
import { newerDocker } from "../test/support/newer-docker.ts";

const groups = ["engine", "resolver", "images", "build", "tasks", "overlay", "encrypted"];
const root = join(import.meta.dirname, "..");
const page = join(root, "docs", "benchmarks.md");
const [only, ...selection] = process.argv.slice(2);
if (only !== undefined && !groups.includes(only)) {
  console.error(`no group ${only}: there are ${groups.join(", ")}`);
  process.exit(2);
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

const env = { ...process.env, SKEIN_LAB_DOCKERD: newerDocker(), SKEIN_LAB_OFFLINE: "1" };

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

/** Runs a benchmark on Debian's kernel in user mode. Only its output comes back, and its /dev has no stdout. */
async function inMachine(script: string, args: readonly string[]) {
  const line = `SKEIN_LAB_DOCKERD=${env.SKEIN_LAB_DOCKERD} SKEIN_BENCH_FIGURES=/proc/self/fd/1 bin/node bench/${script}.ts ${args.join(" ")}`;
  const machine = ["bin/setup", "vm", "--user-mode", "--", line];
  const { status, taken } = await run(machine, env, (text) => text.startsWith('{"name":'));
  return { status, figures: parsed(taken) };
}

const measure = (group: string) => {
  if (group !== "encrypted") return here(group, selection);
  return (hasFeature("esp") && hasFeature("wireguard") ? here : inMachine)("overlay", ["encrypted"]);
};

for (const group of only === undefined ? groups : [only]) {
  console.log(`\n# ${group}`);
  const stolen = watchStolen();
  const { status, figures } = await measure(group);
  const share = stolen();
  if (share > MAX_STOLEN) {
    console.error(`not written: CPU steal was ${Math.round(100 * share)} %`);
    process.exitCode = 1;
    continue;
  }
  // Results measured before a failure are still valid. The page lists a selection, and only those rows are updated.
  const text = readFileSync(page, "utf8");
  const listed = figures.filter(({ name }) => text.includes(`\n| ${name} |`));
  if (listed.length > 0) writeFileSync(page, withFigures(text, group, listed));
  if (status !== 0) process.exitCode = 1;
}
