/** Runs the steps of `skein takeover` in a terminal: it asks for confirmation, and prints progress and reports. */
import { invalid, SkeinError } from "../base/errors.ts";
import { back, check, finish, prepare, run, type TakeoverUser, units } from "../takeover/commands.ts";
import { findingId } from "../takeover/consent.ts";
import type { TakeoverReport } from "../takeover/preflight.ts";
import { confirmChange } from "./confirm.ts";
import { reportError } from "./errors.ts";
import { readSecret } from "./secret-input.ts";
import { fields } from "./show/table.ts";
import { count } from "../base/text.ts";
import { formatSize } from "../base/size.ts";
import { writeStderr, writeStdout } from "./output.ts";

export type TakeoverVerb = "check" | "prepare" | "run" | "back" | "finish" | "units";
export interface TakeoverOptions {
  readonly host: string;
  readonly json?: boolean;
  readonly yes?: boolean;
  readonly accept?: boolean;
  readonly acceptFinding?: readonly string[];
  readonly remove?: boolean;
}

const say = (line: string) => void writeStdout(`${line}\n`);

function reportText(report: TakeoverReport): string {
  const { counts, space, restarts, findings } = report;
  const objects = (["images", "containers", "networks", "volumes"] as const).map((kind) =>
    count(counts[kind], kind.slice(0, -1)),
  );
  const summary = fields([
    [
      "Engine",
      `${report.from}${report.from === "Docker" ? ` ${report.version}` : ""} (${report.role}), to be replaced with ${report.to}`,
    ],
    ["Carried over", objects.join(", ")],
    ["Settings", report.settings.join(", ")],
    ["Space", `up to ${formatSize(space.needed)} in ${space.path}; ${formatSize(space.available)} available`],
    ["Volumes", counts.volumes > 0 ? report.volumes : ""],
    ["Restarted once", restarts.containers.join(", ") || "no container"],
    ["Replaced tasks", restarts.tasks.join(", ")],
  ]);
  const listed = findings.map((finding) => {
    const { verdict, object, problem, remedy } = finding;
    const consent = verdict === "confirm" ? `         To accept it: --accept-finding ${findingId(finding)}\n` : "";
    return `${verdict.padEnd(7)}  ${object}: ${problem}\n         Remedy: ${remedy}\n${consent}`;
  });
  return `${summary}\n${listed.join("")}${findings.some(({ verdict }) => verdict !== "warn") ? "" : "No obstacles.\n"}`;
}

function terminal({ yes }: TakeoverOptions): TakeoverUser {
  return {
    say,
    problem(line) {
      writeStderr(`skein: ${line}\n`);
      process.exitCode = 1;
    },
    show: (report) => say(reportText(report)),
    async confirm(question) {
      if (yes) return say(`${question} yes`);
      await confirmChange(question);
    },
    async unlockKey() {
      const key = (await readSecret("Unlock key: ")).trim();
      if (key !== "") return key;
      throw new SkeinError("invalid", "this manager has autolock, so its unlock key is required", {
        hint: "type it, or pipe it in: docker swarm unlock-key -q | skein takeover …",
      });
    },
  };
}

/**
 * Runs one subcommand. It prints errors itself, because the main bundle has its own copy of the class `SkeinError` and
 * would not recognize them.
 */
export async function act(verb: TakeoverVerb, skeindFlags: readonly string[], options: TakeoverOptions): Promise<void> {
  try {
    const socket = /^(?:unix:\/\/)?(\/.+)$/.exec(options.host)?.[1];
    if (socket === undefined) throw invalid(`--host ${options.host}: expected this host's own socket, as unix:///PATH`);
    const { accept, acceptFinding = [], remove = false } = options;
    const request = { socket, skeindFlags, accept: accept || acceptFinding, remove, user: terminal(options) };
    if (verb !== "check") {
      // A dropped SSH session must not end a conversion.
      process.on("SIGHUP", () => {});
      for (const stream of [process.stdout, process.stderr]) stream.on("error", () => {});
      return await { prepare, run, back, finish, units }[verb](request);
    }
    const report = await check(request);
    const findings = report.findings.map((finding) => ({ id: findingId(finding), ...finding }));
    writeStdout(options.json ? `${JSON.stringify({ ...report, findings }, null, 2)}\n` : reportText(report));
    if (report.findings.some(({ verdict }) => verdict !== "warn")) process.exitCode = 1;
  } catch (error) {
    reportError(error);
  }
}
