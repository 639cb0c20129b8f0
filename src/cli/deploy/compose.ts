/** Reads a project through `docker compose config`. */
import { randomUUID } from "node:crypto";
import { accessSync, constants, existsSync, readFileSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { parse, parseDocument } from "yaml";
import { isObject, valueAt } from "../../base/collections/object.ts";
import { invalid, messageOf } from "../../base/errors.ts";
import { bool, list, str, struct } from "../../base/go-json.ts";
import { writeStderr } from "../output.ts";
import type { ClientRun, DockerClients } from "./clients.ts";
import { NewerKeyFiles, restoreNewerKeys } from "./newer-keys.ts";
import { DeployFindings } from "./translate/findings.ts";
import { withSiteSecrets } from "./translate/https.ts";
import type { ClientFile } from "./translate/inputs.ts";
import { type ComposeProject, decodeProject } from "./translate/project.ts";
import { fileOfVariable, includedEnvFiles, type VariableSources } from "./variables.ts";

export interface ComposeFlags {
  readonly file?: readonly string[];
  readonly projectName?: string;
  readonly projectDirectory?: string;
  readonly profile?: readonly string[];
  readonly envFile?: readonly string[];
}

export interface LoadedProject {
  readonly project: ComposeProject;
  readonly directory: string;
  /** Whether neither a flag, a variable nor a file names the project. */
  readonly isNamedByDirectory: boolean;
  /** The Compose files, and the files with their variables and labels. */
  readonly files: readonly string[];
  /** Whether `files` may be incomplete. Compose does not report what it reads for `include` and `extends`. */
  readonly mayReadOthers: boolean;
  readonly variables: Readonly<Record<string, string>>;
  readonly variableSources: VariableSources;
  /** The override file that Compose has found by itself, the main file, and a reader of the project without the former. */
  readonly override?: { readonly path: string; readonly main: string; readMain(): Promise<ComposeProject> };
  /** Runs a Compose command on the project, with `override` as the text of a last file. */
  compose(args: readonly string[], options?: ClientRun & { readonly override?: string }): Promise<string>;
}

/** The file names that Compose searches for, in its order of preference. */
const defaultFiles = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const overrideFiles = ["compose", "docker-compose"].flatMap((name) => [
  `${name}.override.yml`,
  `${name}.override.yaml`,
]);

function findDefaultFiles(directory: string): string[] {
  const first = (names: string[]) =>
    names
      .map((name) => join(directory, name))
      .filter(existsSync)
      .slice(0, 1);
  const main = first(defaultFiles);
  if (main.length > 0) return [...main, ...first(overrideFiles)];
  return directory === dirname(directory) ? [] : findDefaultFiles(dirname(directory));
}

/** Compose doubles each dollar sign in its output, so that the output is a valid Compose file. */
const withSingleDollars = (output: string): string => output.split("$$").join("$");
const parseConfig = (json: string): unknown => JSON.parse(withSingleDollars(json));
const repeatFlag = (flag: string, values: readonly string[] = []) => values.map((value) => `--${flag}=${value}`);

/** Compose does not report its files, so its documented search is repeated. `.env` may configure that search. */
function locateFiles(flags: ComposeFlags, givenDirectory: string | undefined, environment: string) {
  const setting = (name: string) => new RegExp(`^COMPOSE_${name}=(.+)$`, "m").exec(environment)?.[1];
  const separator = setting("PATH_SEPARATOR") ?? ":";
  const chosenFiles = flags.file ?? setting("FILE")?.split(separator);
  const files = chosenFiles ?? findDefaultFiles(resolve(givenDirectory ?? ""));
  const directory = resolve(givenDirectory ?? dirname(resolve(files.find((file) => file !== "-") ?? "-")));
  // Without a flag for the project's place, Compose reads the working directory's file first.
  const envDirectories = new Set([directory, ...(flags.file || givenDirectory ? [] : [resolve()])]);
  const dotEnvFiles = [...envDirectories].map((place) => join(place, ".env"));
  const defaultEnvFiles = /^(?:1|true)$/i.test(setting("DISABLE_ENV_FILE") ?? "") ? [] : dotEnvFiles;
  const envFiles = flags.envFile ?? setting("ENV_FILES")?.split(",") ?? defaultEnvFiles.filter(existsSync);
  return { separator, isChosen: chosenFiles !== undefined, files, directory, envFiles };
}

const composeArguments = (flags: ComposeFlags): string[] => [
  "compose",
  ...(flags.projectDirectory ? [`--project-directory=${resolve(flags.projectDirectory)}`] : []),
  ...repeatFlag("file", flags.file),
  ...repeatFlag("profile", flags.profile),
  ...repeatFlag("env-file", flags.envFile),
  ...(flags.projectName === undefined ? [] : [`--project-name=${flags.projectName}`]),
];

/** Reads the project's own files or, if they have newer keys, their copies. `used` has the flags that select those. */
async function readModel(clients: DockerClients, flags: ComposeFlags, input: string | undefined) {
  // Compose runs several times, but a pipe can be read only once.
  const isPipe = (file: string) => existsSync(file) && statSync(file).isFIFO();
  const rereadable = flags.file?.map((file, index) =>
    isPipe(file) ? clients.writeFile(`pipe-${index}.yaml`, readFileSync(file, "utf8")) : file,
  );
  // Compose takes the project's directory from the first path, which must not be that of a temporary file.
  const firstPath = flags.file && (flags.file.find((file) => file !== "-") ?? "-");
  const needsDirectory = firstPath !== undefined && (firstPath === "-" || isPipe(firstPath));
  const givenDirectory = flags.projectDirectory || (needsDirectory ? dirname(resolve(firstPath)) : undefined);
  const given = {
    ...flags,
    ...(rereadable && { file: rereadable }),
    ...(givenDirectory && { projectDirectory: givenDirectory }),
  };
  const readConfig = (used: ComposeFlags, option: string, stdin = input) =>
    clients.run([...composeArguments(used), "config", option], { input: stdin, isLocal: true });
  const readBoth = async (used: ComposeFlags) => {
    const [config, { stdout }] = await Promise.all([
      readConfig(used, "--format=json"),
      readConfig(used, "--environment"),
    ]);
    return { model: parseConfig(config.stdout), warnings: config.stderr, environment: stdout };
  };

  const reading = readBoth(given);
  // If Compose rejects the files, an empty project shows the settings that select them.
  const { environment } = await reading.catch(() =>
    readConfig({ ...given, file: ["-"] }, "--environment", "name: empty").then(
      ({ stdout }) => ({ environment: stdout }),
      () => reading,
    ),
  );
  const location = locateFiles(flags, givenDirectory, environment);
  const newer = new NewerKeyFiles(
    (file) => (file === "-" ? input : inspectClientFile(file)?.isReadableFile ? readFileSync(file, "utf8") : undefined),
    (content) => clients.writeFile(`copy-${randomUUID()}.yaml`, content),
  );
  const file = newer.copiesOf(rereadable ?? location.files, location.directory);
  if (newer.originals.size === 0) return { ...(await reading), ...location, used: given };

  const used = { ...flags, file, projectDirectory: location.directory, envFile: location.envFiles };
  const withOriginals = (message: string) =>
    newer.originals.entries().reduce((result, [copy, original]) => result.replaceAll(copy, () => original), message);
  const [read, extended] = await Promise.all([readBoth(used), readConfig(used, "--format=yaml")]).catch((error) => {
    throw invalid(withOriginals(messageOf(error)));
  });
  const model = restoreNewerKeys(read.model, parse(withSingleDollars(extended.stdout)), newer.jobs);
  return { ...read, ...location, used, model, warnings: withOriginals(read.warnings) };
}

export async function loadProject(
  clients: DockerClients,
  flags: ComposeFlags,
  findings: DeployFindings,
): Promise<LoadedProject> {
  const input = flags.file?.includes("-") ? await text(process.stdin) : undefined;
  const { used, environment, files, directory, envFiles, separator, ...read } = await readModel(clients, flags, input);
  const start = composeArguments(used);
  // These warnings name variables that are not set.
  writeStderr(read.warnings);
  const model = await withSiteSecrets(read.model, async () => {
    const args = [...start, "--all-resources", "config", "--format=json"];
    return parseConfig((await clients.run(args, { input, isLocal: true })).stdout);
  });
  const project = decodeProject(await withBindDefaults(model, clients), findings);

  const compose: LoadedProject["compose"] = async (args, { override, env = process.env, ...options } = {}) => {
    const added = override === undefined ? [] : [clients.writeFile(`override-${randomUUID()}.yaml`, override)];
    // If the user gave no `--file`, pass the files in COMPOSE_FILE. The flag would change where Compose finds `.env`.
    const { stdout } = await clients.run([...start, ...repeatFlag("file", used.file && added), ...args], {
      ...options,
      input,
      isLocal: args.find((word) => !word.startsWith("-")) === "config",
      env: used.file ? env : { ...env, COMPOSE_FILE: [...files, ...added].join(separator) },
    });
    return stdout;
  };
  // A Compose file may also be a URL or a pipe.
  const texts = files.map((file) => (inspectClientFile(file)?.isReadableFile ? readFileSync(file, "utf8") : input));
  const mayRefer = texts.some((content) => /\$|env_file|label_file|include|extends/.test(content ?? "include"));
  const [raw, variables] = await Promise.all([
    // Compose cannot load every valid project without substituting its variables.
    mayRefer ? readRawProject(project, compose).catch(() => undefined) : { model: {}, references: [] },
    contentVariables(project, compose),
  ]);
  const referenced = raw?.references.filter(({ path, required }) => required || existsSync(path));
  const paths = [...files, ...envFiles, ...(referenced ?? []).map(({ path }) => path)];
  const [main = "", override] = read.isChosen ? [] : files;
  const readMain = async () => {
    const args = [
      ...composeArguments({ ...used, file: [used.file?.[0] ?? main] }),
      "config",
      "--format=json",
      "--no-consistency",
    ];
    return decodeProject(parseConfig((await clients.run(args, { isLocal: true })).stdout), new DeployFindings());
  };
  return {
    project,
    directory,
    isNamedByDirectory:
      flags.projectName === undefined &&
      !process.env.COMPOSE_PROJECT_NAME &&
      !fileOfVariable({ envFiles, includedEnvFiles: [] }, "COMPOSE_PROJECT_NAME") &&
      !texts.some((content) => content === undefined || parseDocument(content).get("name")),
    files: [...new Set(paths.map((file) => (file === "-" ? "standard input" : resolve(file))))],
    mayReadOthers:
      (!raw && /env_file|label_file/.test(texts.join("\n"))) || /\b(?:include|extends)["']?\s*:/.test(texts.join("\n")),
    variables,
    variableSources: {
      environment,
      envFiles: envFiles.map((file) => resolve(file)),
      includedEnvFiles: files.flatMap((file) => includedEnvFiles(resolve(file), directory)),
      serviceEnvFiles: raw?.references.filter(({ isEnvFile }) => isEnvFile) ?? [],
      model: raw?.model ?? texts,
      settings: [...(flags.file ? [] : ["COMPOSE_FILE"]), ...(flags.profile ? [] : ["COMPOSE_PROFILES"])],
    },
    ...(override && { override: { path: override, main, readMain } }),
    compose,
  };
}

/**
 * Spells out `create_host_path`. Compose 2 omits it if it is false, and Compose 5 if it is true. A build may not know its
 * version, so a mount whose value is known shows which applies.
 */
async function withBindDefaults(config: unknown, clients: DockerClients): Promise<unknown> {
  const bindsOf = (model: unknown) =>
    ["services", "jobs"]
      .flatMap((section) => Object.values(valueAt(model, [section]) ?? {}))
      .flatMap((service) => valueAt(service, ["volumes"]) ?? [])
      .map((mount) => valueAt(mount, ["bind"]))
      .filter(isObject);
  const binds = bindsOf(config);
  const isShownIfTrue = (bind: Record<string, unknown>) => bind.create_host_path === true;
  if (binds.length === 0 || binds.some(isShownIfTrue)) return config;
  const input = JSON.stringify({ name: "sample", services: { sample: { image: "sample", volumes: ["/a:/a"] } } });
  const args = ["compose", `--project-directory=${clients.scratch}`, "--file=-", "config", "--format=json"];
  const { stdout } = await clients.run(args, { input, isLocal: true });
  if (!bindsOf(JSON.parse(stdout)).some(isShownIfTrue))
    for (const bind of binds) Object.assign(bind, { create_host_path: bind.create_host_path ?? true });
  return config;
}

/** Lets Compose substitute the project's variables in these texts, which it gets in an extension field. */
async function substituteVariables(
  texts: readonly string[],
  compose: LoadedProject["compose"],
): Promise<readonly string[]> {
  if (!texts.some((entry) => entry.includes("$"))) return texts;
  const key = "x-skein-variables";
  const config = await compose(["config", "--format=json"], { override: JSON.stringify({ [key]: texts }) });
  return list(str)(valueAt(parseConfig(config), [key]), key);
}

/** Returns the values of the variables that secrets and configs refer to. Compose leaves them out of its output. */
async function contentVariables({ secrets, configs }: ComposeProject, compose: LoadedProject["compose"]) {
  const names = [...Object.values(secrets), ...Object.values(configs)].flatMap(({ environment }) => environment || []);
  const values = await substituteVariables(
    names.map((name) => `\${${name}:-}`),
    compose,
  );
  return Object.fromEntries(names.map((name, index) => [name, values[index] ?? ""]));
}

const fileReferences = struct({ env_file: list(struct({ path: str, required: bool })), label_file: list(str) });

/** Returns the model without substitutions, and the files under the enabled services' `env_file` and `label_file`. */
async function readRawProject(project: ComposeProject, compose: LoadedProject["compose"]) {
  const model: unknown = JSON.parse(await compose(["config", "--format=json", "--no-interpolate"]));
  const entries = Object.keys(project.services).flatMap((service) => {
    const { env_file, label_file } = fileReferences(valueAt(model, ["services", service]), service);
    return [
      ...env_file.map((file) => ({ ...file, service, isEnvFile: true })),
      ...label_file.map((path) => ({ path, required: true, service, isEnvFile: false })),
    ];
  });
  // Compose takes a path that begins with a variable for a relative one, and puts a directory before it.
  const paths = await substituteVariables(
    entries.map(({ path }) => path),
    compose,
  );
  const references = entries.map((entry, index) => {
    const substituted = paths[index]?.replace(/^.*\/(?=\/)/, "") ?? entry.path;
    return { ...entry, path: existsSync(substituted) || !entry.required ? substituted : entry.path };
  });
  return { model, references };
}

export function inspectClientFile(path: string): ClientFile | undefined {
  if (!existsSync(path)) return undefined;
  const stats = statSync(path);
  try {
    accessSync(path, constants.R_OK);
    return { ...stats, isReadableFile: stats.isFile() };
  } catch {
    return { ...stats, isReadableFile: false };
  }
}
