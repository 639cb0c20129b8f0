/** Finds the plugins and plugin volumes that stand in the way of a conversion in either direction. */
import { join } from "node:path";
import { namesIn } from "../base/storage/file.ts";
import { DOCKER_ROOT } from "../engine/containers/files/docker-root.ts";
import { isInSharedDirectory } from "../engine/former-docker-root.ts";
import type { PluginDocument } from "../engine/plugins/config.ts";
import { mountSource } from "../engine/plugins/mount-source.ts";
import { pluginSpec } from "../engine/plugins/spec.ts";
import { ociDevices } from "../runtime/spec/devices.ts";
import { type InstalledPlugin, installedPlugins, pluginsOf } from "./host/plugins.ts";
import type { EngineRoot } from "./host/volumes.ts";
import { type InspectedContainer, type Inventory, workloadLabel } from "./inventory.ts";
import { confirm, refuse, rejection, warn } from "./swarm/findings.ts";
import type { TakeoverFinding } from "./swarm/types.ts";

/** Returns why a plugin would not start, if anything prevents it, by building its container's spec and devices. */
function startObstacle(plugin: PluginDocument, skein: EngineRoot): string | undefined {
  const dir = pluginsOf(skein);
  const sourceOf = (source: string) => mountSource(source, { dockerRoot: DOCKER_ROOT, dir });
  return rejection(() => ociDevices(pluginSpec(plugin, { dir, socketDir: dir, hostname: "", sourceOf })));
}

function managedFindings(
  { id, record, obstacle }: InstalledPlugin,
  source: EngineRoot,
  target: EngineRoot,
  { volumes }: Inventory,
): TakeoverFinding[] {
  const name = record?.plugin.Name ?? id;
  const object = `plugin ${name}`;
  if (obstacle !== undefined) {
    const hasVolumes = volumes.some(({ Driver }) => Driver === name || `${Driver}:latest` === name);
    return hasVolumes
      ? [refuse(object, `it has volumes, and ${obstacle}`, "copy their files to other volumes, and remove them")]
      : [warn(object, `it stays behind: ${obstacle}`, "none is needed if nothing uses it")];
  }
  if (installedPlugins(target).some((installed) => installed.id === id || installed.record?.plugin.Name === name))
    return [refuse(object, `${pluginsOf(target)} has a plugin of this name`, "remove one")];
  const problem = record?.plugin.Enabled && startObstacle(record.plugin, target.name === "Skein" ? target : source);
  if (problem) return [refuse(object, `it would not start again: ${problem}`, "provide what it needs, or disable it")];
  return (record?.plugin.Config.Mounts ?? []).flatMap(({ Source }) =>
    Source && isInSharedDirectory(Source, source.root)
      ? refuse(object, `it mounts ${Source}, which moves`, "keep its files outside the data root")
      : [],
  );
}

export function pluginFindings(source: EngineRoot, target: EngineRoot, inventory: Inventory): TakeoverFinding[] {
  const { containers, tasks, volumes, volumeWarnings = [] } = inventory;
  const listed = new Set(volumes.map(({ Name }) => Name));
  const isUnlisted = ({ Type, Name, Source }: InspectedContainer["Mounts"][number]) =>
    Type === "volume" && !listed.has(Name) && !Source.endsWith(`/${Name}/_data`);
  const shared = join(pluginsOf(source), "shared");
  return [
    ...installedPlugins(source).flatMap((plugin) => managedFindings(plugin, source, target, inventory)),
    ...volumeWarnings.map((warning) =>
      confirm("volumes", `a plugin has not listed its volumes (${warning})`, "start the plugin, or remove it"),
    ),
    ...[...containers, ...tasks].flatMap((container) =>
      container.Mounts.filter(isUnlisted).map(({ Name }) =>
        confirm(
          workloadLabel(container),
          `${source.name} does not list its volume ${Name}`,
          "enable the volume's plugin",
        ),
      ),
    ),
    ...(source.name === "Skein" && namesIn(shared).length > 0
      ? [
          refuse(
            shared,
            `it has the state that plugins expect in ${DOCKER_ROOT}/plugins`,
            "disable the plugins, move the files there, remove the directory, and enable them",
          ),
        ]
      : []),
  ];
}
