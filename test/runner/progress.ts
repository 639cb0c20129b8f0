/** What a run of the extended tier records, skips and leaves for the next one. */
import type { TestFlags } from "../support/flags.ts";
import type { Job } from "./jobs.ts";
import type { Report } from "./report.ts";
import { appendResult, type Counts, latestResult, progressLines, readResults, remainingParts } from "./results.ts";
import { commitsSince, type Revision, revisionOf } from "./revision.ts";
import type { Part } from "./selection.ts";

export interface ProgressOptions {
  readonly file: string;
  /** Results from this commit on count too, although the code has changed since. */
  readonly since?: string | undefined;
  readonly budgetMs?: number | undefined;
}

/** These flags change which tests a file runs, so its result says nothing about the file as a whole. */
export const changesTests = ({ seed, rounds, docker, update, with: inputs }: TestFlags): boolean =>
  seed !== undefined || rounds !== undefined || !!docker || !!update || Object.keys(inputs).length > 0;

const filesOf = (job: Job): readonly string[] => (job.files.length > 0 ? job.files : [job.name]);

export class Progress {
  readonly #root: string;
  readonly #file: string;
  readonly #revision: Revision;
  readonly #counts: Counts;
  readonly #deadline: number;

  constructor(root: string, { file, since, budgetMs = Number.POSITIVE_INFINITY }: ProgressOptions) {
    const accepted = since === undefined ? new Set() : commitsSince(root, since);
    this.#root = root;
    this.#file = file;
    this.#revision = revisionOf(root);
    this.#counts = ({ code, commit, isModified }) =>
      code === this.#revision.code || (!isModified && accepted.has(commit));
    this.#deadline = performance.now() + budgetMs;
  }

  remaining(parts: readonly Part[]): Part[] {
    return remainingParts(parts, readResults(this.#file), this.#counts);
  }

  lines(parts: readonly Part[]): string[] {
    return progressLines(parts, readResults(this.#file), this.#counts);
  }

  /** Whether the job would end within the budget if it took as long as last time. */
  fits(part: string, job: Job): boolean {
    const results = readResults(this.#file);
    const ms = filesOf(job).reduce((sum, file) => sum + (latestResult(results, part, file)?.ms ?? 0), 0);
    return performance.now() + ms < this.#deadline;
  }

  /** Records nothing once the code has been edited during the run, because the tests load it from the checkout. */
  record(job: Job, report: Report): void {
    if (revisionOf(this.#root).code !== this.#revision.code) return;
    for (const file of filesOf(job)) {
      // A process that fails after its last file is reported under the job's name.
      const results = report.results.filter((result) => result.file === file || result.file === job.name);
      const count = (type: string) => results.filter((result) => result.type === type).length;
      const ended = report.files.find((other) => other.file === file);
      // An interrupted file has no result, unless it had already failed.
      if (!ended && count("failed") === 0) continue;
      appendResult(this.#file, {
        part: report.name,
        file,
        passed: count("passed"),
        failed: count("failed"),
        skipped: count("skipped"),
        ms: Math.round(ended?.ms ?? 0),
        ...this.#revision,
      });
    }
  }
}
