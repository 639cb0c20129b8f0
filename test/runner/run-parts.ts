/** Prepares what the tests share, runs the parts one after another, and removes whatever they leave behind. */
import { spawnSync } from "node:child_process";
import { messageOf } from "../../src/base/errors.ts";
import { imageCache } from "../../src/lab/demo.ts";
import { archiveOf, collections } from "../../src/lab/image/library.ts";
import { ownLabs } from "../../src/lab/owner.ts";
import { flags } from "../support/flags.ts";
import { makeSeeds } from "../support/preloaded-data.ts";
import { withoutLabPrivileges } from "../support/privileges.ts";
import "../support/programs.ts";
import { compileAhead } from "./compiled.ts";
import { execute } from "./execute.ts";
import { checks, jobsOf } from "./jobs.ts";
import { removeLeftovers, removeRun } from "./leftovers.ts";
import type { Progress } from "./progress.ts";
import { Report } from "./report.ts";
import { schedule, type Work } from "./scheduler.ts";
import { makeScratch } from "./scratch.ts";
import type { Part } from "./selection.ts";
import { needsRoot, root } from "./tiers.ts";

/** From this number of processes on, preparing something once is cheaper than leaving it to each. */
const MANY = 5;

interface RunOptions {
  readonly withChecks: boolean;
  readonly slots: number;
  readonly signal: AbortSignal;
  readonly progress?: Progress | undefined;
}

/** Builds the images in advance, so that labs do not race to build them. */
async function prepareImages(labs: number, report: Report): Promise<void> {
  try {
    if (labs > 1) for (const collection of collections) await archiveOf(imageCache, collection);
    if (labs >= MANY) await makeSeeds();
  } catch (error) {
    report.add("images", { type: "failed", name: "preparation", ms: 0, detail: messageOf(error) });
  }
}

async function runPart(part: Part, { withChecks, slots, signal, progress }: RunOptions): Promise<Report> {
  const report = new Report(part.name, console.log, flags.verbose);
  const { files = [], denied = [] } = Object.groupBy(part.files, (file) =>
    withoutLabPrivileges && needsRoot(file) ? "denied" : "files",
  );
  if (withoutLabPrivileges) for (const file of denied) report.skipFile(file, withoutLabPrivileges);
  const partFlags = { ...part.flags, ...flags };
  const jobs = [...(withChecks ? checks : []), ...jobsOf(files, partFlags)];
  process.env.NODE_COMPILE_CACHE ??= `${root}/.cache/compiled`;
  if (jobs.length >= MANY) await compileAhead(files, process.env.NODE_COMPILE_CACHE);
  const labs = withoutLabPrivileges ? 0 : jobs.filter((job) => job.needsImages).length;
  // This mostly waits for downloads.
  const images: Work = { slots: 0, run: () => prepareImages(labs, report) };
  const work = jobs.map(
    (job): Work => ({
      slots: job.slots,
      after: job.needsImages ? images : undefined,
      async run() {
        if (signal.aborted || progress?.fits(part.name, job) === false) return;
        const hasSucceeded = await execute(job, partFlags, report, signal);
        progress?.record(job, report);
        // A process that was killed could not clean up.
        if (!hasSucceeded && !flags.keep) await removeLeftovers();
      },
    }),
  );
  await schedule([images, ...work], slots);
  return report;
}

export async function runParts(parts: readonly Part[], options: RunOptions): Promise<Report[]> {
  process.chdir(root);
  // No test depends on what a registry has, or on how long it takes to find out that there is none.
  process.env.SKEIN_LAB_OFFLINE = "1";
  // SCHED_BATCH saves a third of the context switches. If the kernel refuses, the tests run as usual.
  spawnSync("chrt", ["--batch", "--pid", "0", String(process.pid)]);
  const scratch = makeScratch();
  ownLabs();
  const reports: Report[] = [];
  try {
    for (const name of await removeLeftovers()) console.log(`removed the lab ${name} of an earlier run`);
    for (const part of parts) {
      if (options.signal.aborted) break;
      if (parts.length > 1) console.log(`\n# ${part.name}`);
      reports.push(await runPart(part, options));
    }
  } finally {
    if (!flags.keep) await removeRun(scratch);
  }
  return reports;
}
