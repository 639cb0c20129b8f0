/** Carries Docker's settings, from `daemon.json` and dockerd's flags, over into Skein's configuration file. */
import { isObject } from "../base/collections/object.ts";
import { invalid } from "../base/errors.ts";
import { isSameFile, readFileIfAny, writeFileAtomic } from "../base/storage/file.ts";
import { removeTree } from "../base/storage/remove-tree.ts";
import { fromFile, settingNamed, type Values } from "../daemon/config-file.ts";
import { fromFlags } from "../daemon/flags.ts";
import type { DaemonConfig } from "../daemon/settings.ts";
import { configOf, DOCKER_SOCKET, type SkeinInstallation } from "./engines/discovery.ts";
import type { TakeoverJournal } from "./journal.ts";

/** Clients depend on these. Docker's other paths stay its own. */
const sharedPlaces = /^(group|tls.*)$/;
const SKEIN_HOST = "unix:///run/skein/docker.sock";

const objectOf = (text: string | undefined): Record<string, unknown> => {
  const parsed: unknown = JSON.parse(text?.trim() || "{}");
  return isObject(parsed) ? parsed : {};
};

export interface SettingsPlan {
  /** What skeind will run with. */
  readonly config: DaemonConfig;
  /** The keys that are added to Skein's file. */
  readonly added: readonly string[];
  readonly change: TakeoverJournal["settings"];
}

/** Skein's own settings take precedence. Throws for settings that skeind would refuse. */
export function planSettings(
  docker: { readonly flags: Values; readonly path: string; readonly text: string },
  skein: Pick<SkeinInstallation, "flags" | "configFile" | "dataRoot" | "isUnit">,
): SettingsPlan {
  const before = readFileIfAny(skein.configFile);
  const own = new Map([...fromFile(before ?? "", skein.configFile), ...fromFlags(skein.flags)]);
  const theirs = new Map([...fromFile(docker.text, docker.path), ...docker.flags]);
  const { proxies, ...rest } = objectOf(docker.text);
  const written = Object.entries({ ...(isObject(proxies) && proxies), ...rest });
  const additions: Record<string, unknown> = {};
  for (const [name, texts] of theirs) {
    const setting = settingNamed(name);
    if (!setting || own.has(name) || "flagOnly" in setting || (setting.place && !sharedPlaces.test(name))) continue;
    const entries = written.filter(([key]) => settingNamed(key) === setting);
    const isMany = setting.kind === "list" || setting.kind === "map";
    const value = setting.kind === "switch" ? texts.at(-1) === "true" : isMany ? texts : texts.at(-1);
    Object.assign(additions, docker.flags.has(name) ? { [name]: value } : Object.fromEntries(entries));
  }
  // Skein's unit links Docker's usual socket to its own.
  const hosts = (theirs.get("host") ?? ["unix://"])
    .map((host) =>
      /^(fd:\/\/.*|unix:\/\/((\/var)?\/run\/docker\.sock)?)$/.test(host) ? `unix://${DOCKER_SOCKET}` : host,
    )
    .filter((host) => !skein.isUnit || host !== `unix://${DOCKER_SOCKET}`);
  if (hosts.length > 0 && !own.has("host")) additions.hosts = [...new Set([SKEIN_HOST, ...hosts])];

  const values = fromFile(JSON.stringify(additions), docker.path);
  const asFlags = [...values].flatMap(([name, texts]) => texts.map((text) => `--${name}=${text}`));
  const config = { ...configOf([...asFlags, ...skein.flags]), dataRoot: skein.dataRoot };
  const added = Object.keys(additions);
  if (added.length === 0) return { config, added, change: undefined };
  if (isSameFile(docker.path, skein.configFile)) throw invalid(`${docker.path} is Docker's; give skeind its own file`);
  const after = `${JSON.stringify({ ...additions, ...objectOf(before) }, null, 2)}\n`;
  return { config, added, change: { before, after } };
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
  const [then, now] = [objectOf(left), objectOf(readFileIfAny(configFile))];
  return Object.keys({ ...then, ...now }).filter((key) => JSON.stringify(then[key]) !== JSON.stringify(now[key]));
}
