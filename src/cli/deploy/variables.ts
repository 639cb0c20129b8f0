/**
 * Refuses a deploy that has lost variables of the last release, as one without `.env` has, or that takes them from another
 * file. The project's record stores which variables had a value and from which file, but never a value.
 */
import { existsSync, readFileSync, statSync } from "node:fs";
import { dirname, relative, resolve } from "node:path";
import { parseDocument } from "yaml";
import { isObject, parseJsonIfValid, valueAt } from "../../base/collections/object.ts";
import { dict, list, str } from "../../base/go-json.ts";
import { decodeText } from "../../base/text-encoding.ts";
import type { StackDraft } from "./translate/draft.ts";
import type { ComposeProject } from "./translate/project.ts";

export interface VariableSources {
  /** The output of `compose config --environment`. */
  readonly environment: string;
  /** The files from which that environment was read. */
  readonly envFiles: readonly string[];
  /** The files whose variables only included projects see. */
  readonly includedEnvFiles: readonly string[];
  readonly serviceEnvFiles: readonly { readonly service: string; readonly path: string; readonly required: boolean }[];
  /** The project without substitutions, or the texts of its files if Compose cannot print that. */
  readonly model: unknown;
  /** The variables that choose the project's files and services, unless a flag does. */
  readonly settings: readonly string[];
}

export interface VariableProject {
  readonly project: ComposeProject;
  readonly directory: string;
  readonly variableSources: VariableSources;
}

/** Paths are relative to the project's directory. */
export interface VariableRecord {
  /** The file of each variable that had a value, or "" for the client's environment. */
  readonly origins: Readonly<Record<string, string>>;
  /** The variables with a value in each optional `env_file`. */
  readonly envFiles: Readonly<Record<string, readonly string[]>>;
}

const labelValues = ({ origins, envFiles }: VariableRecord) => ({
  variables: JSON.stringify(origins),
  "env-files": JSON.stringify(envFiles),
});

export const decodeVariableRecord = (labels: Readonly<Record<string, string>> = {}): VariableRecord => ({
  origins: dict(str)(parseJsonIfValid(labels.variables ?? "{}"), "variables"),
  envFiles: dict(list(str))(parseJsonIfValid(labels["env-files"] ?? "{}"), "env-files"),
});

/** A pipe is left to Compose, because reading it may block. */
const readRegularFile = (path: string): string =>
  statSync(path, { throwIfNoEntry: false })?.isFile() ? decodeText(readFileSync(path)) : "";

/** The variables of a file in Compose's format, with their values as they are written. */
function definitionsIn(path: string): Map<string, string> {
  const lines = /^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*[=:][ \t]*("(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])*'|.*)/gm;
  return new Map(
    readRegularFile(path)
      .matchAll(lines)
      .map(([, name = "", value = ""]) => [name, value.replace(/^(?:""|'')$/, "").replace(/^([^"'].*?) #.*/, "$1")]),
  );
}

/** Returns the files of variables that the projects under `include` read, at any depth. */
export function includedEnvFiles(file: string, directory: string, seen = new Set<string>()): string[] {
  const text = seen.has(file) ? "" : readRegularFile(file);
  seen.add(file);
  if (!text.includes("include")) return [];
  const entries = valueAt(parseDocument(text, { merge: true }).toJS({ maxAliasCount: -1 }), ["include"]);
  const paths = (value: unknown) => [value ?? []].flat().map((path) => resolve(directory, String(path)));
  return [entries ?? []].flat().flatMap((entry) => {
    const files = paths(isObject(entry) ? entry.path : entry);
    const [base = dirname(files[0] ?? file)] = paths(valueAt(entry, ["project_directory"]));
    const own = paths(valueAt(entry, ["env_file"]) ?? resolve(base, ".env")).filter(existsSync);
    return [...own, ...files.flatMap((path) => includedEnvFiles(path, base, seen))];
  });
}

/** Returns the last of the project's files that gives the variable a value. */
export const fileOfVariable = (
  { envFiles, includedEnvFiles: included }: Pick<VariableSources, "envFiles" | "includedEnvFiles">,
  name: string,
) => [...included, ...envFiles].findLast((path) => definitionsIn(path).get(name));

interface VariableFile {
  readonly origin: string;
  readonly definitions: ReadonlyMap<string, string>;
}

/** Describes the variables for which `files` differ from files of the last release that are still there. */
function switchedFiles(
  { project, directory }: Omit<VariableProject, "variableSources">,
  files: readonly VariableFile[],
  names: readonly string[],
  { origins }: VariableRecord,
): string | undefined {
  const known = new Set(Object.values(origins));
  const earlier = [...known]
    .map((origin) => ({ origin, definitions: definitionsIn(resolve(directory, origin)) }))
    .filter(({ definitions }) => definitions.size > 0);
  const unread = earlier.filter(({ origin }) => !files.some((file) => file.origin === origin));
  const valueIn = ({ definitions }: VariableFile, name: string) =>
    (definitions.get(name) ?? "").trim().replace(/^(["'])(.*)\1$/s, "$2");
  const changes = names.flatMap((name) => {
    const now = files.findLast(({ definitions }) => definitions.has(name));
    const before = name in origins ? earlier.find(({ origin }) => origin === origins[name]) : unread[0];
    if (!now || !before || valueIn(before, name) === valueIn(now, name)) return [];
    // A file that is still read has been replaced if a new one overrides it.
    const isOverridden = !known.has(now.origin) && before.definitions.has(name);
    return (name in origins ? unread.includes(before) || isOverridden : !known.has(now.origin))
      ? { name, before: before.origin, now: now.origin }
      : [];
  });
  if (changes.length === 0) return undefined;
  const all = (field: keyof (typeof changes)[number]) => [...new Set(changes.map((it) => it[field]))].sort().join(", ");
  return (
    `the last release of ${project.name} read ${all("before")}, but this deploy takes other values for ${all("name")} ` +
    `from ${all("now")}. For a second stack, set COMPOSE_PROJECT_NAME in that file. ` +
    `To give ${project.name} these values, add --switch-env-file`
  );
}

/** Returns the lines of a refusal, the refusal of another file, and the record for a deploy that goes ahead. */
export function reviewVariables(
  { project, directory, variableSources: sources }: VariableProject,
  last: VariableRecord,
) {
  const files = [...sources.includedEnvFiles, ...sources.envFiles].map((path) => ({
    origin: relative(directory, path),
    definitions: definitionsIn(path),
  }));
  const values = new Map([
    ...files.flatMap(({ definitions }) => [...definitions]),
    ...sources.environment.matchAll(/^([^=\n]+)=(.*)/gm).map(([, name = "", value = ""]) => [name, value] as const),
  ]);
  const fileOf = (name: string) => files.findLast(({ definitions }) => definitions.get(name));
  const serviceFiles = sources.serviceEnvFiles.map((file) => ({
    ...file,
    origin: relative(directory, file.path),
    definitions: definitionsIn(file.path),
  }));

  /** For each variable that the project uses, whether all uses have a default. */
  const uses = new Map(sources.settings.map((name) => [name, true]));
  const use = (name: string, hasDefault: boolean) => {
    const isNew = !uses.has(name);
    uses.set(name, hasDefault && uses.get(name) !== false);
    if (isNew) scan(fileOf(name)?.definitions.get(name) ?? "");
  };
  const scan = (text: string, own?: ReadonlyMap<string, string>) => {
    if (text.startsWith("'")) return;
    for (const [, plain, name = plain, fallback] of text.matchAll(/\$(?:\$|([a-z_]\w*)|\{([a-z_]\w*)(:?[-+])?)/gi))
      if (name && !own?.has(name)) use(name, fallback !== undefined);
  };
  scan(JSON.stringify(enabledPart(sources.model, project)));
  const inServiceFiles = new Map(serviceFiles.flatMap(({ definitions }) => [...definitions]));
  for (const { definitions } of serviceFiles) for (const value of definitions.values()) scan(value, inServiceFiles);
  // A variable that is listed without a value takes the client's.
  for (const [name, value] of Object.values(project.services).flatMap(({ environment }) => Object.entries(environment)))
    if (value === undefined) use(name, false);
    else if (value === values.get(name)) use(name, true);
  for (const { environment } of [project.secrets, project.configs].flatMap((contents) => Object.values(contents)))
    if (environment) use(environment, true);

  const lost = Object.entries(last.origins).filter(([name, origin]) => {
    const isFileMissing = origin !== "" && !files.some((file) => file.origin === origin);
    return uses.has(name) && !values.has(name) && (!uses.get(name) || isFileMissing);
  });
  const problems = [...Map.groupBy(lost, ([, origin]) => origin)].map(([origin, group]) => {
    const names = group.map(([name]) => name);
    return refusal(names, origin || "the environment", origin ? "Restore that file, or set" : "Set");
  });
  for (const { service, path, origin } of serviceFiles) {
    const isLost = (name: string) =>
      project.services[service]?.environment[name] === undefined && values.get(name) !== "";
    const names = existsSync(path) ? [] : (last.envFiles[origin] ?? []).filter(isLost);
    if (names.length > 0)
      problems.push(refusal(names, origin, `Restore that file, or under the environment of ${service} set`));
  }

  // The services of other profiles keep running, so their entries stay.
  const wholeText = JSON.stringify(sources.model);
  const origins = [
    ...Object.entries(last.origins).filter(([name]) => !uses.has(name) && wholeText.includes(name)),
    ...[...uses.keys()].flatMap((name) => (values.get(name) ? [[name, fileOf(name)?.origin ?? ""] as const] : [])),
  ];
  const envFiles = [
    ...Object.entries(last.envFiles).filter(([origin]) => wholeText.includes(origin)),
    ...serviceFiles
      .filter(({ required }) => !required)
      .map(
        ({ origin, definitions }) => [origin, [...definitions.keys()].filter((name) => definitions.get(name))] as const,
      ),
  ];
  return {
    problems,
    switched: switchedFiles({ project, directory }, files, [...uses.keys()], last),
    record: { origins: Object.fromEntries(origins.sort()), envFiles: Object.fromEntries(envFiles) },
  };
}

const refusal = (names: readonly string[], origin: string, remedy: string): string =>
  `the last release had values from ${origin} for ${names.join(", ")}, which this deploy lacks. ` +
  `${remedy} each variable; to deploy without a value, set it to nothing, as in ${names[0]}= skein deploy`;

/** Leaves out the services of other profiles, and extensions, which count where their anchors are used. */
function enabledPart(model: unknown, project: ComposeProject): unknown {
  if (!isObject(model)) return model;
  const sections = Object.entries(model).filter(([key]) => key !== "services" && !key.startsWith("x-"));
  return [sections, Object.keys(project.services).map((name) => valueAt(model, ["services", name]))];
}

/** Returns the refusal of another file, which applies only if the deploy changes something. */
export function checkVariables(loaded: VariableProject, { swarm, findings }: StackDraft): string | undefined {
  const { problems, switched } = reviewVariables(loaded, decodeVariableRecord(swarm.record?.labels));
  for (const problem of problems) findings.fail("variables", problem);
  return switched;
}

/** The labels for the project's record, unless it says the same already. A project without variables needs no record. */
export function variableLabels(loaded: VariableProject, { swarm }: StackDraft): Record<string, string> {
  const last = decodeVariableRecord(swarm.record?.labels);
  const labels = labelValues(reviewVariables(loaded, last).record);
  return JSON.stringify(labels) === JSON.stringify(labelValues(last)) ? {} : labels;
}
