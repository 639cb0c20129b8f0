/** `skein logs`: prints the lines of a stack's services, or of one service, in time order. */
import { once } from "node:events";
import { Command } from "commander";
import { engineRequest, lineBatches } from "../base/engine-client.ts";
import { unavailable } from "../base/errors.ts";
import { logOrigin } from "../base/log-text.ts";
import { printableLine } from "../base/quoting.ts";
import type { LogDocument, LogRow } from "../diagnostics/inspect/types.ts";
import type { VerdictList } from "../diagnostics/rows/types.ts";
import { parseTimestamp } from "../engine/time.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { closedStdout, writeStderr, writeStdout } from "./output.ts";

interface LogsFlags extends EngineFlags {
  readonly follow?: boolean;
  readonly since?: string;
  readonly tail?: string;
  readonly timestamps?: boolean;
  readonly json?: boolean;
}

export function logsCommand(): Command {
  return new Command("logs")
    .description(
      "print the logs of a stack or a service in time order, including those of removed tasks; exits with 1 if a node's lines are missing",
    )
    .argument("<name>", "a stack or a service")
    .option("-f, --follow", "keep printing new lines")
    .option(
      "--since <time>",
      "only lines since a local time such as 2027-01-08T10:30, or within a duration such as 10m or 7d",
    )
    .option("-n, --tail <lines>", "only the last lines of each task; a node's removed tasks count as one")
    .option("-t, --timestamps", "print each line's time")
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print one JSON document per line")
    .action(printLogs);
}

/** A date without a zone is in the client's, as for `docker`. The engine's durations end at hours. */
export const sinceParameter = (text: string): string =>
  /^\d{4}-/.test(text)
    ? String(parseTimestamp(text, Date.now()) / 1000)
    : text.replace(/^(\d+)d/, (_, days) => `${days * 24}h`);

async function printLogs(name: string, flags: LogsFlags): Promise<void> {
  const target = engineOf(flags, "read");
  const { follow = false, tail = "all" } = flags;
  const since = sinceParameter(flags.since ?? "");
  // The name selects the same services as for `skein wait`.
  const { services } = (await engineRequest(target, `/skein/v1/verdicts/${encodeURIComponent(name)}`)) as VerdictList;
  const query = new URLSearchParams({ stdout: "1", stderr: "1", follow: String(follow), since, tail, removed: "1" });
  for (const { id } of services) query.append("service", id);
  for await (const documents of lineBatches(target, `/skein/v1/logs?${query}`, closedStdout)) {
    if (closedStdout.aborted) return;
    printLogBatch(documents as LogDocument[], flags);
    if (process.stdout.writableNeedDrain) await once(process.stdout, "drain", { signal: closedStdout }).catch(() => {});
  }
  if (follow && !closedStdout.aborted) throw unavailable("the engine ended the log stream");
}

/** Writes consecutive lines together, because a write for each would take most of the command's time. */
export function printLogBatch(documents: readonly LogDocument[], flags: LogsFlags, write = writeStdout): void {
  const textOf = flags.json ? (row: LogRow) => JSON.stringify(row) : logLineFormatter(flags);
  let text = "";
  const flush = () => {
    if (text) write(text);
    text = "";
  };
  for (const row of documents) {
    if (!("note" in row || "warning" in row)) {
      text += `${textOf(row)}\n`;
      continue;
    }
    flush();
    writeStderr(`skein: ${printableLine("note" in row ? row.note : row.warning)}\n`);
    if ("warning" in row && !flags.follow) process.exitCode = 1;
  }
  flush();
}

/** Matches terminal colour codes. They are removed, because they would be printed escaped and clutter the line. */
const colourCodes = new RegExp(`${String.fromCharCode(0x1b)}\\[[\\d;]*m`, "g");

function logLineFormatter({ timestamps }: LogsFlags): (row: LogRow) => string {
  const origins = new Map<string, string>();
  return (row) => {
    const { time, task, node, line } = row;
    const origin = origins.get(task) ?? origins.getOrInsert(task, printableLine(`${logOrigin(row)}@${node}`));
    const text = line.replace(colourCodes, "").replaceAll("\n", "\\n");
    return `${timestamps ? `${new Date(time).toJSON()} ` : ""}${origin} | ${text}`;
  };
}
