/**
 * Reads and encodes a volume's record. An unreadable volume is left untouched and keeps its name, so that repairing its
 * file restores it.
 */
import { createHash } from "node:crypto";
import { existsSync, readdirSync, rmdirSync, statSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { conflict, errnoOf, messageOf } from "../../base/errors.ts";
import { bool, type Decoded, dict, int, optional, str, struct } from "../../base/go-json.ts";
import { isEmptyDirectory, readFileIfAny } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { rfc3339Nano } from "../time.ts";

const volumeRecord = struct({
  name: str,
  created: str,
  labels: dict(str),
  options: dict(str),
  anonymous: bool,
  /**
   * Protects the volume from pruning after a takeover from Docker. The task containers that used the volume were not
   * taken over, so it looks unused until a new task mounts it.
   */
  held: optional(bool),
  /** Set if a plugin stores the files. `mountId` is written before `Mount` is called, and `mountPath` after it. */
  plugin: optional(struct({ driver: str, mountId: optional(str), mountPath: optional(str) })),
  /**
   * Set while a move or restore forbids any use of the volume. With `movedTo`, the record is a tombstone: the files
   * have moved to that node.
   */
  sealed: optional(struct({ transfer: str, movedTo: optional(str) })),
  /**
   * Identifies the volume's data within a swarm. Each move or restore raises the generation. With `tombstone`, the
   * generation is that of the copy that superseded this one.
   */
  identity: optional(struct({ swarm: str, dataId: str, generation: int, tombstone: bool, proof: optional(str) })),
  /** The period in which the volume was populated from an image. Files last changed in it count as the image's. */
  imageCopy: optional(struct({ fromMs: int, untilMs: int })),
});

export type VolumeRecord = Decoded<typeof volumeRecord>;

export type Volume = VolumeRecord & {
  readonly path: string;
  /** Why its `volume.json` cannot be read. Such a volume must not be used or removed. */
  readonly unread: string | undefined;
};

/** Returns the text of `volume.json`, in the earliest format that can express the record. */
export function encodeVolume({
  name,
  created,
  labels,
  options,
  anonymous,
  held,
  plugin,
  sealed,
  identity,
  imageCopy,
}: VolumeRecord): string {
  const format = plugin || sealed ? 2 : undefined;
  return JSON.stringify({
    format,
    name,
    created,
    labels,
    options,
    anonymous,
    held,
    plugin,
    sealed,
    identity,
    imageCopy,
  });
}

/** Hashes a name that is unsuitable for a directory. Plugins accept names such as "server/share". */
export const directoryNameOf = (name: string): string =>
  /^[a-zA-Z0-9][\w.-]*$/.test(name) ? name : `%${createHash("sha256").update(name).digest("hex")}`;

/** Where the files are; "" for a plugin's volume that is not mounted. */
export const volumeFilesPath = ({ path, plugin }: Volume): string => (plugin ? (plugin.mountPath ?? "") : path);

export const driverOf = (volume: Volume | undefined): string => volume?.plugin?.driver ?? "local";

/** Whether the volume has options or another driver, so that it may be shared storage. */
export const hasOptionsOrPlugin = (volume: Volume | undefined): boolean =>
  volume !== undefined && (volume.plugin !== undefined || Object.keys(volume.options).length > 0);

/** Whether a volume's options make it a bind mount of its device. */
export const isBindVolume = (options: Volume["options"]): boolean => /\br?bind\b/.test(options.o ?? "");

/** Reads the volume in `dir`. Returns undefined if the path is not a volume. */
export function readVolume(dir: string, name: string): Volume | undefined {
  const path = join(dir, "_data");
  const file = join(dir, "volume.json");
  const bare = () => ({
    name,
    created: createdAt(dir),
    labels: {},
    options: {},
    anonymous: false,
    held: undefined,
    plugin: undefined,
    sealed: undefined,
    identity: undefined,
    imageCopy: undefined,
    path,
  });
  try {
    const text = readFileIfAny(file);
    if (text !== undefined) {
      const record = volumeRecord(parseDocument("volume", text), "");
      return { ...record, name: directoryNameOf(record.name) === name ? record.name : name, path, unread: undefined };
    }
  } catch (error) {
    if (errnoOf(error) === "ENOTDIR") return undefined;
    return { ...bare(), unread: `${file} cannot be read: ${messageOf(error)}` };
  }
  // An interrupted creation leaves an empty directory. Files without metadata are user data, so list them as a volume.
  return isFilled(path, dir) ? { ...bare(), unread: undefined } : undefined;
}

function isFilled(path: string, dir: string): boolean {
  try {
    if (!isEmptyDirectory(path)) return true;
    for (const name of readdirSync(dir)) if (/^volume\.json\.\w+\.tmp$/.test(name)) unlinkSync(join(dir, name));
    rmdirSync(path);
    rmdirSync(dir);
  } catch {
    // The directory is not a volume, or contains other files.
  }
  return false;
}

function createdAt(dir: string): string {
  return rfc3339Nano(statSync(dir).birthtimeMs);
}

/** Returns the volume, or throws if its metadata is unreadable. */
export function refuseUnreadable(volume: Volume, action: string): Volume {
  if (volume.unread === undefined) return volume;
  throw conflict(`${action} ${volume.name}: the volume is left as it is until it can be read again: ${volume.unread}`);
}

/** Why a sealed volume cannot be used, and where its files are. */
export function sealOf({ name, path, sealed }: Volume): string | undefined {
  if (!sealed) return undefined;
  if (sealed.movedTo !== undefined) {
    return `the volume has moved to node ${sealed.movedTo}; to create an empty one here, first run 'docker volume rm ${name}'`;
  }
  const where = existsSync(path) ? `its files are at ${path}` : "its files are not in place on this node";
  return `the volume is sealed until its move or restore ${sealed.transfer} ends; ${where}`;
}

/** Returns the volume, or throws if it is being moved or has moved. */
export function refuseSealed(volume: Volume, action: string): Volume {
  if (!volume.sealed) return volume;
  throw conflict(`${action} ${volume.name}: ${sealOf(volume)}`);
}
