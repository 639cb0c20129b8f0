/** Reads a project through `docker compose config`. */
import { randomUUID } from "node:crypto";
import { accessSync, constants, existsSync, readFileSync, statSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { text } from "node:stream/consumers";
import { isObject } from "../../base/collections/object.ts";
import { bool, list, str, struct } from "../../base/go-json.ts";
import { valueAt } from "../../console/edit.ts";
import { writeStderr } from "../output.ts";
import type { ClientRun, DockerClients } from "./clients.ts";
import type { DeployFindings } from "./translate/findings.ts";
import { withSiteSecrets } from "./translate/https.ts";
import type { ClientFile } from "./translate/inputs.ts";
import { type ComposeProject, decodeProject } from "./translate/project.ts";

export interface ComposeFlags {
  readonly file?: readonly string[];
  readonly projectName?: string;
  readonly profile?: readonly string[];
  readonly envFile?: readonly string[];
}

export interface LoadedProject {
  readonly project: ComposeProject;
  readonly directory: string;
  /** The Compose files, and the files with their variables and labels. */
  readonly files: readonly string[];
  /** Whether `files` may be incomplete. Compose does not report what it reads for `include` and `extends`. */
  readonly mayReadOthers: boolean;
  readonly variables: Readonly<Record<string, string>>;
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

/** Parses Compose's output. Compose doubles each dollar sign there, so that the output is a valid Compose file. */
const parseConfig = (json: string): unknown => JSON.parse(json.split("$$").join("$"));
const repeatFlag = (flag: string, values: readonly string[] = []) => values.map((value) => `--${flag}=${value}`);

export async function loadProject(
  clients: DockerClients,
  flags: ComposeFlags,
  findings: DeployFindings,
): Promise<LoadedProject> {
  const input = flags.file?.includes("-") ? await text(process.stdin) : undefined;
  // Compose runs several times, but a pipe can be read only once.
  const isPipe = (file: string) => existsSync(file) && statSync(file).isFIFO();
  const rereadable = flags.file?.map((file, index) =>
    isPipe(file) ? clients.writeFile(`pipe-${index}.yaml`, readFileSync(file, "utf8")) : file,
  );
  // Compose takes the project's directory from the first path, which must not be that of a temporary file.
  const firstPath = flags.file && (flags.file.find((file) => file !== "-") ?? "-");
  const needsDirectory = firstPath !== undefined && (firstPath === "-" || isPipe(firstPath));
  const start = [
    "compose",
    ...(needsDirectory ? [`--project-directory=${dirname(resolve(firstPath))}`] : []),
    ...repeatFlag("file", rereadable),
    ...repeatFlag("profile", flags.profile),
    ...repeatFlag("env-file", flags.envFile),
    ...(flags.projectName === undefined ? [] : [`--project-name=${flags.projectName}`]),
  ];
  const config = await clients.run([...start, "config", "--format=json"], { input, isLocal: true });
  // These warnings name variables that are not set.
  writeStderr(config.stderr);
  const model = await withSiteSecrets(parseConfig(config.stdout), async () => {
    const args = [...start, "--all-resources", "config", "--format=json"];
    return parseConfig((await clients.run(args, { input, isLocal: true })).stdout);
  });
  const project = decodeProject(await withBindDefaults(model, clients), findings);

  // Compose does not report its files, so its documented search is repeated. `.env` may configure that search.
  const environment = mayConfigureSearch(flags)
    ? (await clients.run([...start, "config", "--environment"], { input, isLocal: true })).stdout
    : "";
  const setting = (name: string) => new RegExp(`^COMPOSE_${name}=(.+)$`, "m").exec(environment)?.[1];
  const separator = setting("PATH_SEPARATOR") ?? ":";
  const files = flags.file ?? setting("FILE")?.split(separator) ?? findDefaultFiles(resolve());
  const directory = dirname(resolve(files.find((file) => file !== "-") ?? "-"));
  const defaultEnvFiles = /^(?:1|true)$/i.test(setting("DISABLE_ENV_FILE") ?? "") ? [] : [join(directory, ".env")];
  const envFiles = flags.envFile ?? setting("ENV_FILES")?.split(",") ?? defaultEnvFiles.filter(existsSync);

  const compose: LoadedProject["compose"] = async (args, { override, env = process.env, ...options } = {}) => {
    const added = override === undefined ? [] : [clients.writeFile(`override-${randomUUID()}.yaml`, override)];
    // If the user gave no `--file`, pass the files in COMPOSE_FILE. The flag would change where Compose finds `.env`.
    const { stdout } = await clients.run([...start, ...repeatFlag("file", flags.file && added), ...args], {
      ...options,
      input,
      isLocal: args.find((word) => !word.startsWith("-")) === "config",
      env: flags.file ? env : { ...env, COMPOSE_FILE: [...files, ...added].join(separator) },
    });
    return stdout;
  };
  // A Compose file may also be a URL or a pipe.
  const texts = files.map((file) => (inspectClientFile(file)?.isReadableFile ? readFileSync(file, "utf8") : input));
  const mayReferToFiles = texts.some((content) => /env_file|label_file|include|extends/.test(content ?? "include"));
  const [referenced, variables] = await Promise.all([
    // Compose cannot load every valid project without substituting its variables.
    mayReferToFiles ? serviceFiles(project, compose).catch(() => undefined) : [],
    contentVariables(project, compose),
  ]);
  const paths = [...files, ...envFiles, ...(referenced ?? [])];
  return {
    project,
    directory,
    files: [...new Set(paths.map((file) => (file === "-" ? "standard input" : resolve(file))))],
    mayReadOthers: !referenced || /\b(?:include|extends)["']?\s*:/.test(texts.join("\n")),
    variables,
    compose,
  };
}

/** Whether the environment or a file of variables may change which files Compose reads. */
function mayConfigureSearch({ file, envFile }: ComposeFlags): boolean {
  const directories = (file ?? findDefaultFiles(resolve())).map((path) => dirname(resolve(path)));
  const paths = [...(envFile ?? []), ...[resolve(), ...directories].map((directory) => join(directory, ".env"))];
  const texts = paths.map((path) => (inspectClientFile(path)?.isReadableFile ? readFileSync(path, "utf8") : ""));
  return [...Object.keys(process.env), ...texts].some((content) =>
    /COMPOSE_(?:FILE|PATH_SEPARATOR|ENV_FILES|DISABLE_ENV_FILE)/.test(content),
  );
}

/**
 * Spells out `create_host_path`. Compose 2 omits it if it is false, and Compose 5 if it is true. A build may not know its
 * version, so a mount whose value is known shows which applies.
 */
async function withBindDefaults(config: unknown, clients: DockerClients): Promise<unknown> {
  const bindsOf = (model: unknown) =>
    Object.values(valueAt(model, ["services"]) ?? {})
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

/** Returns the files under the enabled services' `env_file` and `label_file`, which only the raw model still names. */
async function serviceFiles(project: ComposeProject, compose: LoadedProject["compose"]): Promise<string[]> {
  const model: unknown = JSON.parse(await compose(["config", "--format=json", "--no-interpolate"]));
  const entries = Object.keys(project.services).flatMap((name) => {
    const { env_file, label_file } = fileReferences(valueAt(model, ["services", name]), name);
    return [...env_file, ...label_file.map((path) => ({ path, required: true }))];
  });
  // Compose takes a path that begins with a variable for a relative one, and puts a directory before it.
  const paths = await substituteVariables(
    entries.map(({ path }) => path),
    compose,
  );
  return entries.flatMap(({ path, required }, index) => {
    const substituted = paths[index]?.replace(/^.*\/(?=\/)/, "") ?? path;
    if (existsSync(substituted)) return substituted;
    return required ? path : [];
  });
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
