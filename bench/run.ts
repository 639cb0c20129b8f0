/**
 * Measures beside the real Docker Engine of this machine and writes the figures into docs/benchmarks.md. Root, a machine
 * that does nothing else, a checkout that `bin/setup test` has prepared.
 *
 * `npm run bench`, or one group and, if need be, its words: `npm run bench -- engine run`. Beside another `dockerd`, which
 * SKEIN_LAB_DOCKERD names, only the ratios to that are written.
 */
import { execFileSync, spawn } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { hasFeature } from "../src/kernel/feature.ts";
import { MOST_STOLEN, watchStolen } from "./support/cpu-steal.ts";
import { type Figure, withFigures } from "./support/table.ts";

const groups = ["engine", "images", "build", "tasks", "overlay", "encrypted"];
const root = join(import.meta.dirname, "..");
const page = join(root, "docs", "benchmarks.md");
const [only, ...words] = process.argv.slice(2);
if (only !== undefined && !groups.includes(only)) {
  console.error(`no group ${only}: there are ${groups.join(", ")}`);
  process.exit(2);
}

/** The Docker that is measured where it is not this machine's own: "Docker 28.5". */
const given = process.env.SKEIN_LAB_DOCKERD;
const told = given ? execFileSync(given, ["--version"], { encoding: "utf8" }) : "";
const release = /version (\d+\.\d+)/.exec(told)?.[1];
if (given && !release) throw new Error(`${given} tells no version`);

const parsed = (lines: readonly string[]) => lines.map((line) => JSON.parse(line) as Figure);

/** Runs to its end; gives the status, and what `take` wants of the output, which is not shown. */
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

const env = { ...process.env, SKEIN_LAB_OFFLINE: "1" };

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

/** On Debian's kernel as a process of this machine. Nothing but its output comes back, and its /dev has no stdout. */
async function inMachine(script: string, args: readonly string[]) {
  const line = `SKEIN_BENCH_FIGURES=/proc/self/fd/1 bin/node bench/${script}.ts ${args.join(" ")}`;
  const machine = ["bin/setup", "vm", "--user-mode", "--", line];
  const { status, taken } = await run(machine, env, (text) => text.startsWith('{"name":'));
  return { status, figures: parsed(taken) };
}

const measure = (group: string) => {
  if (group !== "encrypted") return here(group, words);
  return (hasFeature("esp") && hasFeature("wireguard") ? here : inMachine)("overlay", ["encrypted"]);
};

for (const group of only === undefined ? groups : [only]) {
  console.log(`\n# ${group}`);
  const stolen = watchStolen();
  const { status, figures } = await measure(group);
  const share = stolen();
  if (share > MOST_STOLEN) {
    console.error(`not written: this machine's host gave ${Math.round(100 * share)} % of its processor time to others`);
    process.exitCode = 1;
    continue;
  }
  // Figures that were measured before a failure are still valid. The page lists a selection, and only those rows are updated.
  const text = readFileSync(page, "utf8");
  const listed = figures.filter(({ name }) => text.includes(`\n| ${name} |`));
  if (listed.length > 0) writeFileSync(page, withFigures(text, group, listed, release && `Docker ${release}`));
  if (status !== 0) process.exitCode = 1;
}
