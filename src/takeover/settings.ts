/**
 * Carries Docker's settings over: Skein's configuration file names `daemon.json`, and gets dockerd's flags and sockets.
 */
import { existsSync, readFileSync } from "node:fs";
import { isAbsolute } from "node:path";
import { isDeepStrictEqual } from "node:util";
import { isObject } from "../base/collections/object.ts";
import { messageOf } from "../base/errors.ts";
import { isZeroValue } from "../base/go-json.ts";
import { isSameFile, readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { decodeConfigText, fromFile, isFixed, settingNamed, type Values } from "../daemon/config-file.ts";
import { DOCKER_CONFIG } from "../daemon/docker-units.ts";
import { fromFlags } from "../daemon/flags.ts";
import { IGNORED_KEYS, SKEIN_CONFIG } from "../daemon/setting-sources.ts";
import { type DaemonConfig, SKEIN_HOST } from "../daemon/settings.ts";
import { DOCKER_SOCKET } from "../daemon/socket-guard.ts";
import { parseBool } from "../engine/values.ts";
import { type DockerInstallation, daemonConfigOf, type SkeinInstallation } from "./engines/discovery.ts";
import type { TakeoverJournal } from "./journal.ts";
import { confirm, refuse, rejection, warn } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** Settings marked `place`, such as paths, do not carry over. These are the exceptions, because clients need them. */
const sharedPlaces = /^(group|tls.*)$/;

/** The keys of `features` in Docker 20.10 to 29.10. Both daemons accept any other key too. */
const knownFeatures = /^(buildkit|cdi|containerd-(snapshotter|migration)|embedded-containerd|time-namespaces)$/;

const unknownSetting = (name: string): TakeoverFinding =>
  confirm("settings", `Skein does not know ${name}, and would ignore it`, "upgrade Skein, or do without it");

export const settingsText = (settings: object): string => `${JSON.stringify(settings, null, 2)}\n`;
export const parseSettingsObject = (text: string | undefined): Record<string, unknown> => {
  const parsed: unknown = JSON.parse(text?.trim() || "{}");
  return isObject(parsed) ? parsed : {};
};

export interface DockerSettings {
  readonly flags: Values;
  /** The path of `daemon.json`, and its keys. */
  readonly path: string;
  readonly file: Readonly<Record<string, unknown>>;
  readonly findings: readonly TakeoverFinding[];
}

/** Reads dockerd's flags and configuration file. Whatever cannot be parsed becomes a finding. */
export function dockerSettings({
  command,
  env,
  isUnit,
}: Pick<DockerInstallation, "command" | "env" | "isUnit">): DockerSettings {
  const findings: TakeoverFinding[] = [];
  const flags: Values = new Map();
  // Parse each flag separately with its arguments, so that an unknown flag does not hide the others.
  for (const words of command
    .slice(1)
    .join("\0")
    .split(/\0(?=-\D)/)
    .filter(Boolean)) {
    const [, name, value = "true"] = /^--([^=\0]+)(?:[=\0](.*))?$/s.exec(words) ?? [];
    if (name !== undefined && !settingNamed(name)) {
      if (!["", "0", "false"].includes(value)) findings.push(unknownSetting(`--${name}`));
      continue;
    }
    const problem = rejection(() => {
      const given = fromFlags(words.replace(/\0(?=-\d)/, "=").split("\0"));
      for (const [name, texts] of given) flags.set(name, [...(flags.get(name) ?? []), ...texts]);
    });
    if (problem) findings.push(refuse("settings", problem.split("\n")[0] ?? "", "restart dockerd without this flag"));
  }
  const path = flags.get("config-file")?.at(-1) ?? DOCKER_CONFIG;
  let file: Record<string, unknown> = {};
  try {
    const { proxies, ...rest } = parseSettingsObject(
      existsSync(path) ? decodeConfigText(readFileSync(path), path) : "",
    );
    file = { ...(isObject(proxies) && proxies), ...rest };
  } catch (error) {
    findings.push(refuse("settings", `${path}: ${messageOf(error)}`, "repair the file"));
  }
  // Proxies are usually set in a drop-in of Docker's unit, which Skein's unit does not read.
  for (const [variable = "", value = ""] of isUnit ? env.map((pair) => pair.split(/=(.*)/s)) : []) {
    const name = variable.toLowerCase().replace("_", "-");
    if (!flags.has(name) && !(name in file)) flags.set(name, [value]);
  }
  return { flags, path, file, findings };
}

/** The value of one of Docker's settings as text; "" if it is not set. */
export const dockerSetting = ({ flags, file }: DockerSettings, name: string): string =>
  flags.get(name)?.at(-1) ?? String(Object.entries(file).find(([key]) => settingNamed(key)?.name === name)?.[1] ?? "");

export interface SettingsPlan {
  /** What skeind will run with, without the settings that are refused. */
  readonly config: DaemonConfig;
  /** The keys that carry over. */
  readonly added: readonly string[];
  readonly change: TakeoverJournal["settings"];
  readonly findings: readonly TakeoverFinding[];
}

type Skein = Pick<SkeinInstallation, "flags" | "configFile" | "dataRoot" | "isUnit">;

/** Refuses one of Docker's settings. The remedy is a neutral value in Skein's file, which overrides Docker's value. */
function refusal(key: string, problem: string, { configFile }: Skein): TakeoverFinding {
  const setting = settingNamed(key);
  const [text = ""] = setting && isFixed(setting) ? setting.accepted : [];
  const neutral = { list: [], map: {}, switch: text === "true", number: Number(text), size: 0, text };
  const line = `${JSON.stringify(key)}: ${JSON.stringify(neutral[setting?.kind ?? "text"])}`;
  return refuse("settings", problem, `to do without it, set ${line} in ${configFile}`);
}

/** Docker's settings that Skein's file and flags lack, in the syntax of the file. */
function additionsOf(docker: DockerSettings, own: Values, isUnit: boolean): Record<string, unknown> {
  const isWanted = (key: string) => {
    const setting = settingNamed(key);
    if (!setting || own.get(IGNORED_KEYS)?.includes(key)) return false;
    return !own.has(setting.name) && !("flagOnly" in setting) && (!setting.place || sharedPlaces.test(setting.name));
  };
  const isFlag = (key: string) => docker.flags.has(settingNamed(key)?.name ?? "");
  const written = Object.entries(docker.file).filter(([key, value]) => value !== null && isWanted(key) && !isFlag(key));
  const additions = Object.fromEntries(written);
  for (const [name, texts] of docker.flags) {
    const kind = settingNamed(name)?.kind;
    const isMany = kind === "list" || kind === "map";
    if (isWanted(name)) additions[name] = kind === "switch" ? texts.at(-1) === "true" : isMany ? texts : texts.at(-1);
  }
  // Skein's unit links Docker's usual socket to its own.
  const hosts = [docker.flags.get("host") ?? docker.file.hosts ?? "unix://"]
    .flat()
    .map((host) =>
      String(host).replace(/^(fd:\/\/.*|unix:\/\/((\/var)?\/run\/docker\.sock)?)$/, `unix://${DOCKER_SOCKET}`),
    )
    .filter((host) => !isUnit || host !== `unix://${DOCKER_SOCKET}`);
  if (hosts.length > 0 && !own.has("host")) additions.hosts = [...new Set([SKEIN_HOST, ...hosts])];
  return additions;
}

/** The features that are enabled in Docker and that Skein does not know. */
function unknownFeatures({ file, flags }: DockerSettings): string[] {
  const inFile = Object.entries(isObject(file.features) ? file.features : {}).map((entry) => entry.join("="));
  return [...inFile, ...(flags.get("features") ?? [])].flatMap((text) => {
    const [name = "", value = ""] = text.split("=");
    return parseBool(value) && !knownFeatures.test(name) ? `the feature ${name}` : [];
  });
}

/** Plans Skein's configuration. Its own settings take precedence, and each Docker setting it rejects is a finding. */
export function planSettings(docker: DockerSettings, skein: Skein): SettingsPlan {
  const before = readFileIfAny(skein.configFile);
  const own = new Map([...fromFile(before ?? "", skein.configFile), ...fromFlags(skein.flags)]);
  const additions = additionsOf(docker, own, skein.isUnit);
  const ignored = own.get(IGNORED_KEYS) ?? [];
  const unknown = Object.keys(docker.file).filter((key) => !settingNamed(key) && !ignored.includes(key));
  const named = [...unknown.filter((key) => !isZeroValue(docker.file[key])), ...unknownFeatures(docker)];
  const findings = [...docker.findings, ...named.map(unknownSetting)];
  const configWith = (keys: readonly string[]) => {
    const values = fromFile(JSON.stringify(Object.fromEntries(keys.map((key) => [key, additions[key]]))), docker.path);
    const asFlags = [...values].flatMap(([name, texts]) => texts.map((text) => `--${name}=${text}`));
    return { ...daemonConfigOf([...asFlags, ...skein.flags]), dataRoot: skein.dataRoot };
  };
  // Some settings are valid only with others, so those that fail are tried again until none is added.
  const added = rejection(() => configWith(Object.keys(additions))) ? [] : Object.keys(additions);
  const waiting = () => Object.keys(additions).filter((key) => !added.includes(key));
  for (let count = -1; count < added.length;) {
    count = added.length;
    for (const key of waiting()) if (!rejection(() => configWith([...added, key]))) added.push(key);
  }
  for (const key of waiting()) {
    const [problem = ""] = (rejection(() => configWith([...added, key])) ?? "").split("\n");
    findings.push(refusal(key, problem, skein));
  }
  const init = dockerSetting(docker, "init-path");
  if (!["", "docker-init"].includes(init) && !own.has("init-path"))
    findings.push(
      warn("settings", `Skein uses its own init instead of ${init}`, `set init-path in ${skein.configFile}`),
    );
  const config = configWith(added);
  const isShared = isSameFile(docker.path, skein.configFile);
  const imports =
    !isShared && isAbsolute(docker.path) && (own.get("docker-config")?.at(-1) ?? docker.path) === docker.path;
  // Do not copy the settings that skeind reads from daemon.json, because a copy would override later edits there.
  const written = Object.fromEntries(Object.entries(additions).filter(([key]) => !imports || !isImported(key, docker)));
  if (imports && !own.has("docker-config")) Object.assign(written, importOf(docker.path, skein));
  // skeind would refuse to start with a key in daemon.json that it does not know.
  const skipped = imports && unknown.length > 0 ? { [IGNORED_KEYS]: [...ignored, ...unknown] } : {};
  if (Object.keys({ ...written, ...skipped }).length === 0) return { config, added, change: undefined, findings };
  if (isShared) findings.push(refuse("settings", `${docker.path} is Docker's`, "give skeind its own file"));
  return {
    config,
    added,
    change: { before, after: settingsText({ ...written, ...parseSettingsObject(before), ...skipped }) },
    findings,
  };
}

/** Whether `docker-config` provides this key, so that Skein's file needs no copy of it. */
function isImported(key: string, { flags }: Pick<DockerSettings, "flags">): boolean {
  const setting = settingNamed(key);
  return setting !== undefined && !setting.place && !flags.has(setting.name);
}

/**
 * Returns the setting that makes skeind read Docker's file. While Skein provides Docker's units, it reads the default
 * file without this setting. An existing file is named anyway, so that it still applies if the units are removed.
 */
export const importOf = (path: string, { isUnit, configFile }: Pick<Skein, "isUnit" | "configFile">): object =>
  isUnit && path === DOCKER_CONFIG && configFile === SKEIN_CONFIG && !existsSync(path) ? {} : { "docker-config": path };

/**
 * The keys of Skein's file, without those that a takeover has copied from `daemon.json` and the user has not changed.
 */
export function withoutCopies(
  text: string | undefined,
  change: TakeoverJournal["settings"],
  docker: Pick<DockerSettings, "flags">,
): Record<string, unknown> {
  const before = parseSettingsObject(change?.before);
  const after = parseSettingsObject(change?.after);
  const isCopy = (key: string, value: unknown) =>
    key !== "docker-config" && !(key in before) && isDeepStrictEqual(after[key], value) && isImported(key, docker);
  return Object.fromEntries(Object.entries(parseSettingsObject(text)).filter(([key, value]) => !isCopy(key, value)));
}

export function applySettings(configFile: string, change: TakeoverJournal["settings"]): void {
  // Proxy settings may contain passwords.
  if (change) writeFileAtomic(configFile, change.after, /"https?-proxy"/.test(change.after) ? 0o600 : 0o644);
}

/** Restores Skein's file unless the user has edited it, so that another takeover reads Docker's current settings. */
export function revertSettings(configFile: string, change: TakeoverJournal["settings"]): void {
  if (!change || readFileIfAny(configFile) !== change.after) return;
  if (change.before === undefined) removeTree(configFile);
  else writeFileAtomic(configFile, change.before, 0o644);
}

/** The keys of Skein's file that differ from what the takeover left there. */
export function changedSettings(configFile: string, left: string | undefined): string[] {
  const then = parseSettingsObject(left);
  const now = parseSettingsObject(readFileIfAny(configFile));
  return Object.keys({ ...then, ...now }).filter((key) => JSON.stringify(then[key]) !== JSON.stringify(now[key]));
}
