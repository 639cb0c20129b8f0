/** Runs a tier, or the test files that match, and prints `N passed, N failed` last. See README.md. */
import { constants } from "node:os";
import { messageOf } from "../src/base/errors.ts";
import { parseCommandLine, USAGE } from "./runner/command-line.ts";
import { summarize } from "./runner/report.ts";
import { runParts } from "./runner/run-parts.ts";

/** The exit status if nothing failed, but the time budget has left files for the next run. */
const UNFINISHED = 3;

async function main(command: ReturnType<typeof parseCommandLine>): Promise<number> {
  const { parts: selected, list, help, status, resume, budgetMs, progress, ...options } = command;
  const parts = progress && (resume || status) ? progress.remaining(selected) : selected;
  if (help || list) {
    console.log(help ? USAGE : parts.flatMap(({ name, files }) => files.map((file) => `${name}\t${file}`)).join("\n"));
    return 0;
  }
  if (progress && (status || parts.length === 0)) {
    console.log(progress.lines(selected).join("\n"));
    return parts.length > 0 ? UNFINISHED : 0;
  }
  const stop = new AbortController();
  for (const name of ["SIGINT", "SIGTERM", "SIGHUP"] as const)
    process.on(name, () => stop.abort(constants.signals[name]));
  const signal = AbortSignal.any([stop.signal, ...(budgetMs === undefined ? [] : [AbortSignal.timeout(budgetMs)])]);
  const reports = await runParts(parts, { ...options, progress, signal });
  const { lines, ok } = summarize(reports, performance.now());
  console.log([...(progress ? ["", ...progress.lines(selected)] : []), "", ...lines].join("\n"));
  if (stop.signal.aborted) {
    console.log("interrupted");
    return 128 + stop.signal.reason;
  }
  const hasFailure = reports.some(({ results }) => results.some(({ type }) => type === "failed"));
  if (budgetMs !== undefined && !hasFailure && progress?.remaining(selected).length) return UNFINISHED;
  return ok ? 0 : 1;
}

function commandLine() {
  try {
    return parseCommandLine(process.argv.slice(2));
  } catch (error) {
    console.error(`${messageOf(error)}\n${USAGE}`);
    process.exit(2);
  }
}

const status = await main(commandLine());
process.stdout.write("", () => process.exit(status));
