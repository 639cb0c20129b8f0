/** `skein top`: what each service uses, now or over the last seven days. */
import { Command, InvalidArgumentError, Option } from "commander";
import { call, type EngineAddress, EngineRefusal } from "../base/engine-client.ts";
import { invalid, messageOf, SkeinError } from "../base/errors.ts";
import { printableLine } from "../base/quoting.ts";
import { sleep, systemClock } from "../base/time/clock.ts";
import { parseDuration } from "../base/time/duration.ts";
import type { StatsReport } from "../diagnostics/stats/types.ts";
import { parseTimestamp } from "../engine/time.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { printJson } from "./follow.ts";
import { writeStdout } from "./output.ts";
import { sortedStats, type TopSort, topSorts, topText } from "./top-text.ts";

const REFRESH_MS = 5_000;

interface TopFlags extends EngineFlags {
  readonly since?: string;
  readonly until?: string;
  readonly sort: TopSort;
  readonly json?: boolean;
}

/** A duration is left to the manager's clock. A date is converted here, where the user's time zone is known. */
export function parseTopTime(text: string): string {
  const duration = text.replace(/^(\d+(?:\.\d+)?)d/, (_, days: string) => `${24 * Number(days)}h`);
  if (parseDuration(duration) !== undefined) return duration;
  try {
    if (/^\d{4}-|^\d{9}/.test(text)) return String(parseTimestamp(text.replace(" ", "T"), 0) / 1000);
  } catch {
    // The message below has examples.
  }
  throw new InvalidArgumentError("expected a duration such as 90m, 12h or 7d, or a time such as 2027-01-31T22:00");
}

async function readReport(target: EngineAddress, name: string, flags: TopFlags): Promise<StatsReport> {
  const query = new URLSearchParams({ name, since: flags.since ?? "", until: flags.until ?? "" });
  try {
    const report = (await call(target, { path: `/skein/v1/stats?${query}` })) as StatsReport;
    return { ...report, services: sortedStats(report.services, flags.sort, flags.since === undefined) };
  } catch (error) {
    if (!(error instanceof EngineRefusal) || !error.message.includes("page not found")) throw error;
    const engine = error.skeinVersion ? `Skein ${error.skeinVersion}` : "Docker Engine";
    throw new SkeinError("notImplemented", `this manager runs ${engine}, which records no statistics of services`);
  }
}

/** Redraws the screen until Ctrl-C. What does not fit is left out, so that the first services stay visible. */
async function showLive(first: string, read: () => Promise<string>): Promise<never> {
  const { stdout } = process;
  for (let text = first; ; text = await read().catch((error) => `${printableLine(messageOf(error))}; retrying\n`)) {
    const lines = text.trimEnd().split("\n");
    stdout.cursorTo(0, 0);
    stdout.clearScreenDown();
    let room = stdout.rows || Number.POSITIVE_INFINITY;
    for (const line of lines) {
      room -= Math.ceil(line.length / (stdout.columns || line.length)) || 1;
      if (room > 0) writeStdout(`${line}\n`);
    }
    await sleep(systemClock, REFRESH_MS);
  }
}

export function topCommand(): Command {
  return new Command("top")
    .description("show each service's CPU, memory, restarts, requests and errors, live or over the last seven days")
    .argument("[name]", "a project, stack or service")
    .option("--since <time>", "a duration such as 12h or 7d, or a local time such as 2027-01-31T22:00", parseTopTime)
    .option("--until <time>", "the end of that period (default: now)", parseTopTime)
    .addOption(new Option("--sort <column>", "the column to sort by and to graph").choices(topSorts).default("cpu"))
    .option("--json", "print JSON, with the points of the graphs")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (name: string = "", flags: TopFlags) => {
      const isLive = flags.since === undefined;
      if (isLive && flags.until !== undefined) throw invalid("--until needs --since");
      const target = engineOf(flags, "read");
      if (flags.json) return void printJson(await readReport(target, name, flags));
      const read = async () => topText(await readReport(target, name, flags), flags.sort, isLive);
      if (isLive && process.stdout.isTTY) await showLive(await read(), read);
      writeStdout(await read());
    });
}
