/** Records the result of each file of the extended tier outside the repository, so that a later run can continue. */
import { appendFileSync, existsSync, mkdirSync, readFileSync } from "node:fs";
import { homedir } from "node:os";
import { dirname, join } from "node:path";
import type { Revision } from "./revision.ts";
import type { Part } from "./selection.ts";

export interface FileOutcome {
  readonly part: string;
  readonly file: string;
  readonly passed: number;
  readonly failed: number;
  readonly skipped: number;
  readonly ms: number;
}

export type RecordedResult = FileOutcome & Revision;

/** Whether a result from that revision counts for the code that is tested now. */
export type Counts = (revision: Revision) => boolean;

export const defaultResultsFile = (): string =>
  join(process.env.XDG_STATE_HOME || join(homedir(), ".local/state"), "skein/test-results.jsonl");

/** Returns the results, oldest first. A run that was killed may have left half a line. */
export function readResults(path: string): RecordedResult[] {
  return (existsSync(path) ? readFileSync(path, "utf8").split("\n") : []).flatMap((line) => {
    try {
      return JSON.parse(line) ?? [];
    } catch {
      return [];
    }
  });
}

export function appendResult(path: string, result: RecordedResult): void {
  mkdirSync(dirname(path), { recursive: true });
  appendFileSync(path, `\n${JSON.stringify(result)}`);
}

export const latestResult = (results: readonly RecordedResult[], part: string, file: string, counts?: Counts) =>
  results.findLast((result) => result.part === part && result.file === file && (!counts || counts(result)));

/** A file whose tests were all skipped has shown nothing. */
const hasPassed = (result: RecordedResult | undefined): boolean => !!result && result.passed > 0 && result.failed === 0;

/** Returns the parts without the files whose latest result that counts is a pass. */
export const remainingParts = (parts: readonly Part[], results: readonly RecordedResult[], counts: Counts): Part[] =>
  parts
    .map((part) => ({
      ...part,
      files: part.files.filter((file) => !hasPassed(latestResult(results, part.name, file, counts))),
    }))
    .filter(({ files }) => files.length > 0);

const commitName = ({ commit, isModified }: Revision) => `${commit.slice(0, 8)}${isModified ? " with changes" : ""}`;

function whyLeft(result: RecordedResult | undefined): string {
  if (!result) return "not run";
  if (hasPassed(result)) return `passed at ${commitName(result)}, which has other code`;
  return `${result.failed > 0 ? "failed" : "skipped"} at ${commitName(result)}`;
}

/** A line for each part with its counts and commits, and one for each file that is left. */
export function progressLines(parts: readonly Part[], results: readonly RecordedResult[], counts: Counts): string[] {
  const totals = parts.map(({ name, files }) => {
    const valid = files.flatMap((file) => latestResult(results, name, file, counts) ?? []);
    const tests = (["passed", "failed", "skipped"] as const).map(
      (type) => `${valid.reduce((sum, result) => sum + result[type], 0)} ${type}`,
    );
    const commits = [...new Set(valid.map(commitName))].join(", ");
    const details = valid.length > 0 ? ` at ${commits} (tests: ${tests.join(", ")})` : "";
    return `part ${name}: ${valid.filter(hasPassed).length} of ${files.length} files passed${details}`;
  });
  const left = remainingParts(parts, results, counts).flatMap(({ name, files }) =>
    files.map((file) => {
      const result = latestResult(results, name, file, counts) ?? latestResult(results, name, file);
      return `left: ${name} ${file} (${whyLeft(result)})`;
    }),
  );
  return ["# Recorded results", ...left, ...totals];
}
