/**
 * `skein takeover units`: gives a host that already runs Skein the units and the `daemon.json` that a takeover gives.
 */
import { existsSync, mkdtempDisposableSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { SkeinError } from "../base/errors.ts";
import { readFileIfAny } from "../base/storage/file.ts";
import type { Values } from "../daemon/config-file.ts";
import { providesDockerUnits } from "../daemon/docker-units.ts";
import { fromFlags } from "../daemon/flags.ts";
import { mergeSources } from "../daemon/setting-sources.ts";
import { masked } from "../base/http/proxy.ts";
import { daemonConfigOf, SKEIN_UNIT, type SkeinInstallation, unitProperty } from "./engines/discovery.ts";
import { installDockerUnits, outdatedUnit, removeDockerUnits } from "./engines/docker-units.ts";
import { systemctl } from "./engines/processes.ts";
import { isSameJson } from "./inventory.ts";
import { type TakeoverJournal, writeJournal } from "./journal.ts";
import type { TakeoverOutput } from "./output.ts";
import {
  applySettings,
  dockerSettings,
  importOf,
  parseSettingsObject,
  revertSettings,
  settingsText,
  withoutCopies,
} from "./settings.ts";
import { rejection } from "./swarm/findings.ts";

type User = TakeoverOutput & { confirm(question: string): Promise<void> };
type Skein = Pick<SkeinInstallation, "flags" | "configFile" | "isUnit">;

/** Throws if skeind would refuse a configuration file with this text. */
function valuesWith(text: string, { flags }: Skein): Values {
  using dir = mkdtempDisposableSync(join(tmpdir(), "skein-settings-"));
  const file = join(dir.path, "skeind.json");
  writeFileSync(file, text);
  const args = [...flags, "--config-file", file];
  daemonConfigOf(args);
  return mergeSources(fromFlags(args)).values;
}

/** Plans the edit of Skein's configuration file that makes it read daemon.json, and lists the settings that change. */
export function planImport(skein: Skein, journal: Pick<TakeoverJournal, "docker" | "settings"> | undefined) {
  const docker = dockerSettings(journal?.docker ?? { command: [], env: [], isUnit: true });
  const before = readFileIfAny(skein.configFile);
  const now = mergeSources(fromFlags(skein.flags)).values;
  const path = now.get("docker-config")?.at(-1) ?? docker.path;
  // If daemon.json is gone, keep the settings that the takeover copied from it, because they exist nowhere else.
  const copied = path === docker.path && existsSync(path) ? journal?.settings : undefined;
  const kept = withoutCopies(before, copied, docker);
  const after = { ...(!now.has("docker-config") && importOf(path, skein)), ...kept };
  const next = valuesWith(settingsText(after), skein);
  const shown = (texts: readonly string[] | undefined) => texts?.map(masked).join(", ") || "(not set)";
  return {
    path,
    change: isSameJson(after, parseSettingsObject(before)) ? undefined : { before, after: settingsText(after) },
    removed: Object.keys(parseSettingsObject(before)).filter((key) => !(key in kept)),
    differences: [...new Set([...now.keys(), ...next.keys()])]
      .filter((name) => !["config-file", "docker-config"].includes(name) && !isSameJson(now.get(name), next.get(name)))
      .map((name) => `${name}: ${shown(now.get(name))} -> ${shown(next.get(name))}`),
  };
}

export async function provideUnits(
  skein: SkeinInstallation,
  journal: TakeoverJournal | undefined,
  user: User,
): Promise<void> {
  if (unitProperty(SKEIN_UNIT, "ActiveState") !== "active") {
    throw new SkeinError("unavailable", "skeind is not running", {
      hint: "start it, or on a host that runs Docker, use skein takeover run",
    });
  }
  if (providesDockerUnits() && unitProperty("docker.service", "ActiveState") === "active")
    return user.say("Skein already provides docker.service.");
  const [outdated] = outdatedUnit();
  if (outdated) throw new SkeinError("conflict", `${outdated.object}: ${outdated.problem}`, { hint: outdated.remedy });
  const { path, change, removed, differences } = planImport(skein, journal);
  user.say("docker.service will stand for Skein: stopping it stops the containers, unless live-restore is set.");
  if (path !== "") user.say(`Skein will read ${path}; ${skein.configFile} takes precedence.`);
  if (removed.length > 0) user.say(`These copies will be removed from ${skein.configFile}: ${removed.join(", ")}`);
  user.say(differences.length > 0 ? `These settings change:\n  ${differences.join("\n  ")}` : "No setting changes.");
  await user.confirm("skeind restarts, which locks a manager with autolock; containers keep running. Continue?");
  applySettings(skein.configFile, change);
  const failure = rejection(() => {
    installDockerUnits();
    systemctl("restart", SKEIN_UNIT);
    systemctl("start", "docker.service");
  });
  if (failure) {
    removeDockerUnits();
    revertSettings(skein.configFile, change);
    systemctl("reset-failed", SKEIN_UNIT);
    systemctl("restart", SKEIN_UNIT);
    throw new SkeinError("unavailable", failure, { hint: `the change was undone; see journalctl -u ${SKEIN_UNIT}` });
  }
  if (journal && change) {
    // Record the edit as part of the takeover, so that `skein takeover back` does not mistake it for the user's.
    if (journal.skeinSettings === change.before) journal.skeinSettings = change.after;
    journal.settings ??= change;
    if (journal.settings.after === change.before) journal.settings.after = change.after;
    writeJournal(skein.dataRoot, journal);
  }
  user.say("Skein now provides docker.service.");
}

export async function withdrawUnits(skein: SkeinInstallation, user: User): Promise<void> {
  if (providesDockerUnits()) {
    await user.confirm("Units that require docker.service may stop, and can no longer be started. Remove it?");
    // Without the units, skeind reads daemon.json only if its own file names it. Name it, so that no setting changes.
    const { values, fromDocker } = mergeSources(fromFlags(skein.flags));
    if (fromDocker?.taken.length && !values.has("docker-config")) {
      const before = readFileIfAny(skein.configFile);
      const after = settingsText({ ...parseSettingsObject(before), "docker-config": fromDocker.path });
      applySettings(skein.configFile, { before, after });
    }
  }
  removeDockerUnits();
  user.say("Skein does not provide docker.service.");
}
