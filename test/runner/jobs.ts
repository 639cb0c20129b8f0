/** Plans the processes of a run: which files share one, what each costs, and in which order they start. */
import type { TestFlags } from "../support/flags.ts";
import { SLOTS_PER_CPU } from "./scheduler.ts";
import { generatesLoad, hasTag, sizeOf, usesLab } from "./sources.ts";
import { folderOf, isInProcess, isProgram, needsVirtualMachine, tierOf } from "./tiers.ts";

export interface Job {
  readonly name: string;
  readonly command: readonly string[];
  /** The files whose tests the command reports. Without any, its exit status counts as one test. */
  readonly files: readonly string[];
  readonly slots: number;
  readonly needsImages: boolean;
  readonly timeoutMs: number;
}

/** Timeouts only end a hang. A test may take half as long as its process. */
const TIMEOUT_MS = 20 * 60_000;
/** The first run of a machine builds kernel modules. */
const MACHINE_TIMEOUT_MS = 2 * TIMEOUT_MS;
const LONG_TIMEOUT_MS = 12 * 3_600_000;

const check = (name: string, program: string, ...args: string[]): Job => ({
  name,
  command: [`node_modules/.bin/${program}`, ...args],
  files: [],
  slots: SLOTS_PER_CPU,
  needsImages: false,
  timeoutMs: TIMEOUT_MS,
});

/** The link in .bin may be that of the older compiler, which generates docs/openapi.json. */
const TSC = "../typescript/bin/tsc";

export const checks = [
  check("format", "biome", "format", "."),
  check("lint", "biome", "lint", "--error-on-warnings", "."),
  check("types", TSC, "--noEmit"),
  check("types of the console's page", TSC, "--noEmit", "-p", "console"),
];

/** The command that runs these files in one process. */
export function commandOf(files: readonly string[], testTimeoutMs: number): string[] {
  const [file = ""] = files;
  if (isProgram(file)) return [process.execPath, file];
  if (needsVirtualMachine(file)) {
    return [
      process.execPath,
      "test/vm/run.ts",
      ...(hasTag(file, "user-mode") ? ["--user-mode"] : []),
      "--report",
      file,
    ];
  }
  return [
    process.execPath,
    "--disable-warning=ExperimentalWarning",
    `--import=${import.meta.resolve("./preload.ts")}`,
    `--test-reporter=${import.meta.resolve("./reporter.ts")}`,
    `--test-timeout=${testTimeoutMs}`,
    ...(files.length > 1 ? ["test/runner/batch-entry.ts"] : []),
    ...files,
  ];
}

function slotsOf(file: string): number {
  if (isInProcess(file)) return SLOTS_PER_CPU;
  // These have many hosts or whole machines, and some share a subnet.
  if (tierOf(file) === "extended") return Number.POSITIVE_INFINITY;
  return needsVirtualMachine(file) || generatesLoad(file) ? SLOTS_PER_CPU : 1;
}

/**
 * The files of a folder and its subfolders share a process: unit tests because loading the code under test takes longer than most
 * of them, and end-to-end tests because they share a lab.
 */
const processOf = (file: string): string =>
  ["unit", "e2e"].includes(folderOf(file)) && !hasTag(file, "isolated") ? file.split("/", 3).join("/") : file;

/**
 * Higher ranks start first. A lab has one CPU weight per host, and all daemons outside of labs share a single one. Beside labs
 * they would miss their protocols' timeouts, so they run before them. Otherwise, what is likely to take longest is first.
 */
function rankOf(file: string): number {
  if (isInProcess(file)) return 0;
  if (hasTag(file, "slow")) return 5;
  if (needsVirtualMachine(file)) return 2;
  if (usesLab(file) || folderOf(file) === "e2e") return 1;
  // The smallest kernel tests take a second, so little is still running when the labs start.
  return folderOf(file) === "kernel" ? 3 : 4;
}

/** Returns the jobs by rank, and then by size. */
export function jobsOf(all: readonly string[], flags: Partial<TestFlags>): Job[] {
  const planned = [...Map.groupBy(all, processOf)].map(([group, files]) => {
    const [file = ""] = files;
    const isLong = flags.long || flags.rounds || flags.docker || tierOf(file) === "extended";
    const timeoutMs = isLong ? LONG_TIMEOUT_MS : needsVirtualMachine(file) ? MACHINE_TIMEOUT_MS : TIMEOUT_MS;
    const needsImages = !isInProcess(file) && usesLab(file);
    const job: Job = {
      name: files.length > 1 ? group : file,
      command: commandOf(files, timeoutMs / 2),
      files: isProgram(file) ? [] : files,
      slots: Math.max(...files.map(slotsOf)),
      needsImages,
      timeoutMs,
    };
    return { job, rank: rankOf(file), size: files.reduce((sum, each) => sum + sizeOf(each), 0) };
  });
  return planned.sort((a, b) => b.rank - a.rank || b.size - a.size).map(({ job }) => job);
}
