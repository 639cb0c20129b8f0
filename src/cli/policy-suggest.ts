/** `skein policy suggest`: prints the labels for a stack's recorded flows as a Compose file. */
import { readdirSync, readFileSync, statSync } from "node:fs";
import { Command } from "commander";
import { isObject } from "../base/collections/object.ts";
import { engineRequest } from "../base/engine-client.ts";
import { invalid, messageOf } from "../base/errors.ts";
import { POLICY_MODE_LABEL } from "../base/policy/labels.ts";
import { printableLine } from "../base/quoting.ts";
import { ago } from "../base/time/duration.ts";
import type { PolicySuggestion, SuggestedService } from "../diagnostics/flows/types.ts";
import { contextOption, type EngineFlags, engineOf, hostOption } from "./engine-selection.ts";
import { writeStderr, writeStdout } from "./output.ts";

const MAX_STACK_FILE_BYTES = 1 << 20;

interface SuggestOptions extends EngineFlags {
  readonly json?: boolean;
  readonly audit?: boolean;
  readonly since?: string;
  readonly composeFile?: string;
}

export function suggestCommand(): Command {
  return new Command("suggest")
    .description("print labels that allow a stack's recorded flows, as a second file for docker stack deploy -c")
    .argument("<stack>", "a deployed stack whose services are in audit mode or have skein.flows=true")
    .option(
      "-c, --compose-file <file>",
      "the stack's file, whose version the output must share (default: found in the current directory)",
    )
    .option("--since <duration>", "only use flows last seen within this time, such as 48h")
    .option("--audit", "keep the services in audit mode instead of enforcing the labels")
    .option(...hostOption)
    .option(...contextOption)
    .option("--json", "print JSON")
    .action(suggest);
}

async function suggest(stack: string, options: SuggestOptions): Promise<void> {
  const path = `/skein/v1/policy/suggest?${new URLSearchParams({ stack, since: options.since ?? "" })}`;
  const suggestion = (await engineRequest(engineOf(options, "read"), path)) as PolicySuggestion;
  if (suggestion.services.every(({ period }) => !period)) {
    const advice = `give its services the label ${POLICY_MODE_LABEL}=audit, then use the stack`;
    throw invalid([`no service of stack ${stack} was recorded: ${advice}`, ...suggestion.warnings].join("; "));
  }
  if (options.json) return void writeStdout(`${JSON.stringify(suggestion, null, 2)}\n`);
  const names = suggestion.services.map(({ name }) => name);
  const file = options.composeFile ? await readStackFile(options.composeFile) : await findStackFile(names);
  writeStdout(suggestionText(suggestion, file?.version, options.audit ? "audit" : "enforce"));
  const noted = suggestion.services.filter(({ notes }) => notes.length > 0).map(({ name }) => name);
  const warnings = [
    ...suggestion.warnings,
    ...(noted.length > 0 ? [`review the comments on ${noted.join(", ")}`] : []),
    ...(file ? [] : ["if the stack's file has a version, name it with -c: docker stack deploy needs the same in both"]),
  ];
  writeStderr(warnings.map((warning) => `warning: ${printableLine(warning)}\n`).join(""));
}

interface StackFile {
  readonly version: string | undefined;
  readonly services: readonly string[];
}

async function readStackFile(path: string): Promise<StackFile> {
  const { parse } = await import("yaml");
  try {
    const content: unknown = parse(readFileSync(path, "utf8"), { schema: "failsafe", logLevel: "error" });
    if (!isObject(content) || !isObject(content.services)) throw new Error("it has no services");
    const version = typeof content.version === "string" ? content.version : undefined;
    return { version, services: Object.keys(content.services) };
  } catch (error) {
    throw invalid(`failed to read stack file ${path}: ${messageOf(error)}`);
  }
}

/**
 * Searches the current directory for a stack file that defines exactly these services. Returns undefined if there is
 * none, or if several have different versions.
 */
async function findStackFile(services: readonly string[]): Promise<StackFile | undefined> {
  const found: StackFile[] = [];
  try {
    for (const name of readdirSync(".").filter((entry) => /\.ya?ml$/.test(entry))) {
      const stats = statSync(name, { throwIfNoEntry: false });
      if (!stats?.isFile() || stats.size > MAX_STACK_FILE_BYTES) continue;
      const file = await readStackFile(name).catch(() => undefined);
      if (file && `${file.services.toSorted()}` === `${services.toSorted()}`) found.push(file);
    }
  } catch {
    // The directory is not readable.
    return undefined;
  }
  return found.every(({ version }) => version === found[0]?.version) ? found[0] : undefined;
}

const comment = (text: string): string => `# ${text.replace(/[^ -~]/g, "?")}`;
const quoted = (text: string): string => JSON.stringify(text).replaceAll("$", () => "$$");
const timeText = (ms: number): string => new Date(ms).toISOString().replace(/\.\d+/, "");
const periodText = (first: number, last: number) =>
  `from ${timeText(first)} to ${timeText(last)} (${ago(last - first)})`;

export function suggestionText(
  { stack, services, warnings }: PolicySuggestion,
  version: string | undefined,
  mode: "audit" | "enforce",
): string {
  const periods = services.flatMap(({ period }) => period ?? []);
  const whole = periodText(
    Math.min(...periods.map(({ first }) => first)),
    Math.max(...periods.map(({ last }) => last)),
  );
  return [
    comment(`Network policy for stack ${stack}, observed ${whole}.`),
    comment("Connections that were not made in that period will be refused. Review before deploying."),
    ...warnings.map((warning) => comment(`Warning: ${warning}`)),
    ...(version === undefined ? [] : [`version: ${quoted(version)}`]),
    "services:",
    ...services.flatMap((service) => serviceLines(service, mode)).map((line) => `  ${line}`),
    "",
  ].join("\n");
}

function serviceLines({ name, period, labels, notes, caveats }: SuggestedService, mode: string): string[] {
  // A plain key such as "no" or "123" would not be a string in YAML.
  const key = /^(?!(?:y|n|yes|no|on|off|true|false|null)$)[a-z][\w-]*$/i.test(name) ? name : JSON.stringify(name);
  const entries = Object.entries({ ...labels, ...(period && { [POLICY_MODE_LABEL]: mode }) });
  if (entries.length === 0) return [comment(`${name} was not recorded and stays open`)];
  return [
    `${key}:`,
    ...[...(period ? [`observed ${periodText(period.first, period.last)}`] : []), ...notes, ...caveats].map(
      (note) => `  ${comment(note)}`,
    ),
    "  deploy:",
    "    labels:",
    ...entries.map(([label, value]) => `      ${label}: ${quoted(value)}`),
  ];
}
