/**
 * Moves managed volume plugins between the engines, and the records of all plugins' volumes. A plugin's directory moves
 * whole, because it has the plugin's state and may have the volumes' files. No volume is created or removed in a
 * plugin.
 */
import { constants, copyFileSync, renameSync } from "node:fs";
import { dirname, join } from "node:path";
import { conflict } from "../../base/errors.ts";
import { list, struct } from "../../base/go-json.ts";
import { namesIn, realPath, writeFileAtomic } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { checkPluginConfig } from "../../engine/plugins/config.ts";
import { blobPath, isPluginId, type PluginRecord, readPluginRecord, unmountBelow } from "../../engine/plugins/store.ts";
import { directoryNameOf, encodeVolume, readVolume } from "../../engine/store/volume-record.ts";
import type { EngineClient } from "../engines/client.ts";
import { type InspectedVolume, inspectedVolume } from "../inventory.ts";
import { rejection } from "../swarm/findings.ts";
import { ensureDirectory, finishCopy, flush, isThere, keptDir, mountOf, move } from "./files.ts";
import { type EngineRoot, isPluginRecord, volumesOf } from "./volumes.ts";

export const pluginsOf = ({ root }: Pick<EngineRoot, "root">): string => join(root, "plugins");

export interface InstalledPlugin {
  readonly id: string;
  /** Undefined if the plugin's record cannot be read. */
  readonly record: PluginRecord | undefined;
  /** Why the plugin cannot be moved; undefined if it can. */
  readonly obstacle: string | undefined;
}

export function installedPlugins(engine: Pick<EngineRoot, "root">): InstalledPlugin[] {
  return namesIn(pluginsOf(engine))
    .filter(isPluginId)
    .map((id) => {
      let record: PluginRecord | undefined;
      const obstacle = rejection(() => {
        record = readPluginRecord(join(pluginsOf(engine), id));
        checkPluginConfig(record.plugin.Config);
      });
      return { id, record, obstacle };
    });
}

export const movablePlugins = (engine: Pick<EngineRoot, "root">): string[] =>
  installedPlugins(engine).flatMap(({ id, obstacle }) => (obstacle === undefined ? id : []));

/** Returns the path of a plugin's blob. Skein stores blobs per plugin, and Docker stores all in one directory. */
const blobOf = (engine: EngineRoot, id: string, digest: string): string =>
  engine.name === "Skein"
    ? blobPath(join(pluginsOf(engine), id), digest)
    : join(pluginsOf(engine), "storage/blobs/sha256", digest.replace(/^sha256:|\W/g, ""));

function copyBlob(from: string, to: string): void {
  if (isThere(to) || !isThere(from)) return;
  ensureDirectory(dirname(to));
  copyFileSync(from, `${to}.partial`, constants.COPYFILE_FICLONE);
  flush(dirname(to));
  renameSync(`${to}.partial`, to);
}

/** Moves plugin directories from one engine to the other. Both engines must be stopped. Every step can be repeated. */
export class PluginMove {
  readonly #source: EngineRoot;
  readonly #target: EngineRoot;
  readonly #stamp: string;

  constructor(source: EngineRoot, target: EngineRoot, stamp: string) {
    this.#source = source;
    this.#target = target;
    this.#stamp = stamp;
  }

  move(ids: readonly string[]): void {
    for (const id of ids) this.#send(id, this.#source, this.#target);
  }

  /** Moves the plugins back with their current files, because the target engine may have run them. */
  undo(ids: readonly string[]): void {
    for (const id of ids) {
      if (isThere(join(pluginsOf(this.#source), id))) removeTree(this.#incoming(id, this.#target));
      else this.#arrive(id, this.#source, this.#target);
      this.#send(id, this.#target, this.#source);
    }
  }

  #incoming(id: string, to: EngineRoot): string {
    return join(keptDir(to, this.#stamp), "plugins.incoming", id);
  }

  #send(id: string, from: EngineRoot, to: EngineRoot): void {
    const source = join(pluginsOf(from), id);
    const target = join(pluginsOf(to), id);
    if (isThere(source)) {
      if (isThere(target)) throw conflict(`${target} exists already; move it away`);
      unmountBelow(realPath(source));
      if (mountOf(pluginsOf(from)) === mountOf(pluginsOf(to))) move(source, target);
      else {
        finishCopy(source, this.#incoming(id, to), 0);
        move(source, join(keptDir(from, this.#stamp), "plugins.copied", id));
      }
    }
    this.#arrive(id, from, to);
  }

  /** Completes a move once the plugin has left the source engine: puts its directory in place and copies its blobs. */
  #arrive(id: string, from: EngineRoot, to: EngineRoot): void {
    const target = join(pluginsOf(to), id);
    if (!isThere(target)) move(this.#incoming(id, to), target);
    if (!isThere(target)) return;
    const { Config, Blobsums, Manifest } = readPluginRecord(target);
    for (const digest of [Config, ...Blobsums, Manifest].filter(Boolean))
      copyBlob(from.name === "Skein" ? blobPath(target, digest) : blobOf(from, id, digest), blobOf(to, id, digest));
    if (to.name === "Docker") removeTree(join(target, "blobs"));
  }
}

export function writePluginVolumes(skein: EngineRoot, volumes: readonly InspectedVolume[]): void {
  for (const { Name: name, Driver: driver, CreatedAt, Labels: labels, Options: options } of volumes) {
    const dir = join(volumesOf(skein), directoryNameOf(name));
    const created = new Date(Date.parse(CreatedAt) || Date.now()).toISOString();
    const plugin = { driver, mountId: undefined, mountPath: undefined };
    const record = { name, created, labels, options, anonymous: "com.docker.volume.anonymous" in labels, plugin };
    ensureDirectory(dir, 0o755);
    writeFileAtomic(
      join(dir, "volume.json"),
      encodeVolume({ ...record, held: undefined, sealed: undefined, identity: undefined, imageCopy: undefined }),
    );
  }
}

/** The volumes whose `Unmount` a plugin has not answered before Skein stopped. */
export const stillMounted = (skein: EngineRoot): string[] =>
  namesIn(volumesOf(skein))
    .filter((name) => isPluginRecord(skein, name))
    .flatMap((name) => readVolume(join(volumesOf(skein), name), name) ?? [])
    .flatMap(({ name, plugin }) => (plugin?.mountId ? name : []));

/** Removes Skein's records. The volumes stay in their plugins. */
export function forgetPluginVolumes(skein: EngineRoot, only?: readonly InspectedVolume[]): void {
  for (const name of only?.map(({ Name }) => directoryNameOf(Name)) ?? namesIn(volumesOf(skein)))
    if (isPluginRecord(skein, name)) removeTree(join(volumesOf(skein), name));
  removeTree(join(pluginsOf(skein), "listings.json"));
}

/**
 * Gives Docker the labels and options of the plugins' volumes. A volume that its plugin does not list is skipped,
 * because Docker would call the plugin's `Create` for it.
 */
export async function registerPluginVolumes(client: EngineClient, volumes: readonly InspectedVolume[]): Promise<void> {
  if (volumes.length === 0) return;
  const { Volumes: listed } = await client.get("/volumes", struct({ Volumes: list(inspectedVolume) }));
  for (const { Name, Driver, Labels, Options } of volumes) {
    if (listed.some((volume) => volume.Name === Name && volume.Driver === Driver))
      await client.call("POST", "/volumes/create", { Name, Driver, Labels, DriverOpts: Options });
  }
}
