/** `skein wait`: waits until a deploy has succeeded or failed, explains a failure, and sets the exit status. */
import { Command, InvalidArgumentError } from "commander";
import type { LastLines } from "../api/swarm/last-lines.ts";
import { call, type EngineAddress, EngineRefusal, formatAddress } from "../base/engine-client.ts";
import { invalid, messageOf, SkeinError } from "../base/errors.ts";
import { printableLine, withPrintableLines } from "../base/quoting.ts";
import { shown } from "../base/text.ts";
import { systemClock } from "../base/time/clock.ts";
import { parseDuration } from "../base/time/duration.ts";
import type { Finding } from "../diagnostics/health/types.ts";
import type { NamedVerdict, VerdictList } from "../diagnostics/rows/types.ts";
import { idleTexts, servingText } from "../diagnostics/rows/verdict-text.ts";
import { withoutWaitingMark } from "../swarm/specs/start-order.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { type OutputFlags, printJson, report } from "./follow.ts";
import { type ReleaseOutcome, watchRelease } from "./release-watch.ts";
import { withoutLogLines, withoutOutput } from "../engine/swarm/failure-reason.ts";

export interface WaitFlags extends OutputFlags {
  /** In milliseconds. */
  readonly timeout?: number;
}

interface ReportedService extends NamedVerdict, Partial<LastLines> {
  /** About published ports that refuse connections. They do not change the result. */
  readonly warnings?: readonly string[];
}

export interface WaitReport {
  readonly name: string;
  readonly result: ReleaseOutcome["result"];
  readonly services: readonly ReportedService[];
}

export function parseTimeout(text: string): number {
  const ms = text === "0" ? 0 : parseDuration(text);
  if (ms === undefined || ms < 0) throw new InvalidArgumentError("expected a duration such as 90s or 15m, or 0");
  return ms;
}

export const waitTimeoutOption = [
  "--timeout <duration>",
  "give up after this long without progress; 0 for no limit (default: 10m, plus the update's delay)",
  parseTimeout,
] as const;

export async function readVerdicts(target: EngineAddress, name: string): Promise<readonly NamedVerdict[]> {
  try {
    return ((await call(target, { path: `/skein/v1/verdicts/${encodeURIComponent(name)}` })) as VerdictList).services;
  } catch (error) {
    if (!(error instanceof EngineRefusal) || error.code !== "notFound") throw error;
    if (error.skeinVersion && !error.message.includes("page not found")) throw error;
    const engine = error.skeinVersion ? `is Skein ${error.skeinVersion}` : "is not Skein";
    const message = `the engine at ${formatAddress(target)} ${engine} and does not support this command`;
    throw new SkeinError("notImplemented", message);
  }
}

async function withLastLines(target: EngineAddress, service: NamedVerdict): Promise<ReportedService> {
  if (!service.failedTask) return service;
  const path = `/skein/v1/tasks/${encodeURIComponent(service.failedTask)}/last-lines`;
  try {
    return { ...service, ...((await call(target, { path })) as LastLines) };
  } catch (error) {
    // An earlier manager lacks the route. The reason then shows the lines that the task's node has redacted.
    const isUnsupported = error instanceof EngineRefusal && error.message.includes("page not found");
    return { ...service, lastLines: [], ...(!isUnsupported && { logError: messageOf(error) }) };
  }
}

/** The release has its result already, so a manager that cannot check the ports only leaves the warnings out. */
async function withPortWarnings(target: EngineAddress, services: readonly ReportedService[]) {
  const ids = services.flatMap(({ id, state }) => (state === "ready" ? id : []));
  const response = await call(target, { path: `/skein/v1/doctor/ports?services=${ids.join(",")}` }).catch(
    () => undefined,
  );
  const { findings = [] } = (response ?? {}) as { findings?: readonly Finding[] };
  return services.map((service) => {
    const warnings = findings
      .filter(({ about }) => about === service.id)
      .map(({ code, what, why, remedy }) => {
        const slowStartHint =
          code === "listener-missing" ? " If it is only slow to start, give it a health check." : "";
        return `${what}: ${why}. ${remedy}${slowStartHint}`;
      });
    return warnings.length > 0 ? { ...service, warnings } : service;
  });
}

function progressLine({ name, done, wanted, cause, summary, reason, serving }: NamedVerdict): string {
  // The report at the end has the output of a task that has exited.
  const shortReason = reason.includes("task: non-zero exit") ? withoutOutput(reason) : reason;
  const running = serving.reduce((sum, version) => sum + version.tasks, 0);
  const updated = serving.some(({ latest }) => !latest) ? ` updated, ${running} running` : "";
  const tasks = wanted > 0 && cause !== "rolled-back" ? ` (${done}/${wanted}${updated})` : "";
  return `${name}: ${summary}${tasks}${reason && `: ${withoutWaitingMark(shortReason)}`}`;
}

function failureLines(service: ReportedService): string[] {
  const { name, summary, reason, failedTask, logError, serving, heldBack } = withPrintableLines(service);
  // Stack traces are indented with tabs.
  const lastLines = (service.lastLines ?? []).map((line) => printableLine(line.replaceAll("\t", "    ")));
  const lines = ["", `service ${name}: ${summary}`];
  if (reason) lines.push(`  Reason: ${lastLines.length > 0 ? withoutLogLines(reason) : withoutWaitingMark(reason)}`);
  if (lastLines.length > 0)
    lines.push(
      `  Last lines of task ${failedTask}:`,
      ...lastLines.map((line) => `    ${line}`),
      `  Whole log: docker service logs ${failedTask}`,
    );
  if (logError) lines.push(`  The log of task ${failedTask} could not be read: ${logError}`);
  if (heldBack && heldBack !== reason) lines.push(`  Held back: ${heldBack}`);
  return [...lines, `  Serving now: ${servingText({ serving })}`];
}

const isIdleJob = ({ summary }: NamedVerdict): boolean =>
  summary === idleTexts.scheduled || summary === idleTexts.manual;

function reportText({ name, result, services }: WaitReport): string {
  if (result === "ready") {
    const empty = services.flatMap((service) => (service.summary === idleTexts.empty ? service.name : []));
    if (empty.length > 0) return `${name} is deployed, with no replicas of ${shown(empty)}`;
    return services.every(isIdleJob) ? `${name} is deployed` : `${name} is ready`;
  }
  const unready = services.filter(({ state }) => state !== "ready");
  // Failed services come last, because people read the end of a CI log first.
  unready.sort((first, second) => Number(first.state === "failed") - Number(second.state === "failed"));
  const conclusion =
    result === "failed" ? "has failed" : "has made no progress within the timeout; it is not cancelled";
  return [...unready.flatMap(failureLines), "", `the release of ${name} ${conclusion}`].join("\n");
}

/**
 * Prints the progress and the result for people. The caller prints the JSON and sets the exit status. With `only`, the
 * stack's other services do not count. `verify` can fail a release whose services are ready.
 */
export async function waitForRelease(
  target: EngineAddress,
  name: string,
  flags: WaitFlags,
  only?: readonly string[],
  signal?: AbortSignal,
  verify?: () => Promise<boolean>,
): Promise<WaitReport> {
  if (name === "") throw invalid("the name of the stack or service is empty");
  const printed = new Map<string, string>();
  const { result, services } = await watchRelease({
    read: async () => (await readVerdicts(target, name)).filter((service) => only?.includes(service.name) ?? true),
    show(verdicts) {
      for (const verdict of verdicts.filter((service) => !isIdleJob(service))) {
        // A deploy or rollback starts the stopped services that it waits for, so their remedy does not apply.
        const line = progressLine(withPrintableLines(only && verdict.stopped ? { ...verdict, reason: "" } : verdict));
        if (printed.get(verdict.id) !== line) report(flags, line);
        printed.set(verdict.id, line);
      }
    },
    timeoutMs: flags.timeout,
    clock: systemClock,
    signal,
  });
  const outcome: WaitReport = {
    name,
    result: result === "ready" && verify && !(await verify()) ? "failed" : result,
    services: await withPortWarnings(
      target,
      await Promise.all(services.map((service) => withLastLines(target, service))),
    ),
  };
  for (const { name: service, warnings = [] } of outcome.services)
    for (const warning of warnings) report(flags, printableLine(`warning: service ${service}: ${warning}`));
  report(flags, reportText(outcome));
  return outcome;
}

export function waitCommand(): Command {
  return new Command("wait")
    .description("wait until the latest deploy runs everywhere and has passed its trial; exit with 1 if it fails")
    .argument("<name>", "a stack or a service")
    .option(...waitTimeoutOption)
    .option("--json", "print the result as JSON, and the progress on standard error")
    .option(...hostOption)
    .option(...contextOption)
    .action(async (name: string, flags: EngineFlags & WaitFlags) => {
      const outcome = await waitForRelease(engineOf(flags, "read"), name, flags);
      if (flags.json) printJson(outcome);
      if (outcome.result !== "ready") process.exitCode = 1;
    });
}
