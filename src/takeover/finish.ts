/** Decides which of Docker's files are obsolete after a takeover. In case of doubt, a file is kept. */
import { statSync } from "node:fs";
import { dirname, join } from "node:path";
import { bool, str, struct } from "../base/go-json.ts";
import { namesIn, readFileIfAny, realPath } from "../base/storage/file.ts";
import { isWithin } from "../kernel/mounts/mount-table.ts";
import { disposable, holdsNoFile, layerStore, unknownEntries } from "./host/docker-root.ts";
import { isLink, isThere } from "./host/files.ts";
import { hasJsonLog, hasOverlayLayers } from "./host/layers.ts";
import { installedPlugins, movablePlugins, pluginsOf } from "./host/plugins.ts";
import { extrasIn, isVolume, outdatedIn, straysOf, volumesOf } from "./host/volumes.ts";
import { type Inventory, KEPT_NAME } from "./inventory.ts";
import type { TakeoverJournal } from "./journal.ts";

export interface FinishPlan {
  readonly obsolete: readonly string[];
  readonly kept: readonly { readonly path: string; readonly reason: string }[];
}

const dockerRecord = struct({ State: struct({ StartedAt: str }), Managed: bool });

/**
 * Returns why the directory of a Docker container must be kept, and whether its writable layer must be kept too.
 * Returns undefined if both are obsolete.
 */
function needOf(dir: string, id: string, { run }: TakeoverJournal): { reason: string; hasLayer: boolean } | undefined {
  let record: ReturnType<typeof dockerRecord>;
  try {
    record = dockerRecord(JSON.parse(readFileIfAny(join(dir, "config.v2.json")) ?? ""), "");
  } catch {
    return holdsNoFile(dir) ? undefined : { reason: "it cannot be read", hasLayer: true };
  }
  // Docker sets `Managed` on the containers of swarm tasks, which the swarm has replaced.
  if (record.Managed) return undefined;
  const moved = run.containers.find(({ before }) => before.Id === id)?.stopped;
  if (!moved) return { reason: "this container was not converted", hasLayer: true };
  if (Date.parse(record.State.StartedAt) > Date.parse(moved.State.StartedAt))
    return { reason: "Docker has run this container since the takeover", hasLayer: true };
  if (!hasOverlayLayers(run.info)) return { reason: "its writable layer was not converted", hasLayer: true };
  const hasOtherLogs = !hasJsonLog(moved) && !holdsNoFile(join(dir, "local-logs")) && isThere(join(dir, "local-logs"));
  return hasOtherLogs ? { reason: "its logs were not converted", hasLayer: false } : undefined;
}

/** Lists the real paths that Skein uses: its data root, and the targets of links, bind mounts and volume devices. */
function pathsInUse(dataRoot: string, { containers, tasks, volumes }: Inventory): string[] {
  const skein = { name: "Skein", root: dataRoot } as const;
  const dirs = volumes.map(({ Name }) => join(volumesOf(skein), Name));
  const links = [
    ...straysOf(skein).map((name) => join(volumesOf(skein), name)),
    ...dirs.flatMap((dir) => ["_data", ...extrasIn(dir)].map((name) => join(dir, name))),
  ].filter(isLink);
  const binds = [...containers, ...tasks].flatMap(({ Mounts }) =>
    Mounts.flatMap(({ Type, Source }) => (Type === "bind" ? Source : [])),
  );
  const devices = volumes.flatMap(({ Options: { device = "" } }) => (/^\/(?!\/)/.test(device) ? device : []));
  return [dataRoot, ...links, ...binds, ...devices].map((path) => realPath(path));
}

/**
 * Sorts Docker's files into obsolete and kept. The caller must first unmount Skein's directories from Docker's root.
 * `finishedAt` is when the takeover ended, in milliseconds since the epoch.
 */
export function planFinish(
  dataRoot: string,
  journal: TakeoverJournal,
  inventory: Inventory,
  finishedAt: number,
): FinishPlan {
  const { root } = journal.docker;
  const { info } = journal.run;
  const docker = { name: "Docker", root } as const;
  const inUse = pathsInUse(dataRoot, inventory);
  const obsolete: string[] = [];
  const kept: { path: string; reason: string }[] = [];
  const decide = (path: string, reason?: string) => {
    const used = inUse.find((usedPath) => isWithin(usedPath, path));
    if (!isThere(path)) return;
    if (used !== undefined)
      kept.push({ path, reason: used === dataRoot ? "it holds Skein's data" : `Skein uses ${used}` });
    else if (reason !== undefined) kept.push({ path, reason });
    else obsolete.push(path);
  };
  const below = (dir: string) => namesIn(dir).map((name) => join(dir, name));

  const needs = namesIn(join(root, "containers")).map((id) => {
    const need = needOf(join(root, "containers", id), id, journal);
    decide(join(root, "containers", id), need?.reason);
    return need;
  });
  const namedAt =
    statSync(join(root, "image", info.Driver, "repositories.json"), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  const layersReason = needs.some((need) => need?.hasLayer)
    ? "it holds the files of a container that stays"
    : namedAt > finishedAt
      ? "Docker's images have changed since the takeover"
      : undefined;
  for (const name of layerStore(info)) decide(join(root, name), layersReason);
  for (const name of disposable) decide(join(root, name));
  if (installedPlugins(docker).length === 0) decide(join(pluginsOf(docker), "storage"));
  for (const id of movablePlugins(docker)) decide(join(pluginsOf(docker), id), "it was not converted");
  for (const name of unknownEntries(root, info)) decide(join(root, name), "it is not known to be obsolete");
  if (!holdsNoFile(join(root, "swarm"))) decide(join(root, "swarm"), "Docker has joined a swarm since the takeover");
  for (const name of [...namesIn(volumesOf(docker)).filter((entry) => isVolume(docker, entry)), ...straysOf(docker)])
    decide(join(volumesOf(docker), name), "it was not converted");

  for (const path of [join(root, KEPT_NAME), join(volumesOf(docker), KEPT_NAME)].flatMap(below).flatMap(below)) {
    const name = path.slice(dirname(path).length + 1);
    if (/^(swarm(\.\d+)?|containers|(volumes|plugins)\.(copied|incoming))$/.test(name)) decide(path);
    else if (name !== "volumes") decide(path, "it is not known to be obsolete");
    else {
      const outdated = outdatedIn(path);
      for (const outdatedPath of outdated) decide(outdatedPath);
      for (const child of below(path))
        if (!outdated.includes(child)) decide(child, "it has files that were not converted");
    }
  }
  return { obsolete, kept };
}
