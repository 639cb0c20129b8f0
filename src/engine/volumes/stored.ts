/** What is on disk of a volume. What cannot be read stays as it is and keeps its name, so that a mended file brings it back. */
import { readdirSync, rmdirSync, statSync, unlinkSync } from "node:fs";
import { join } from "node:path";
import { conflict, errnoOf, messageOf } from "../../base/errors.ts";
import { isEmptyDirectory, readFileIfAny } from "../../base/storage/file.ts";
import { parseDocument } from "../../base/storage/storage-versions.ts";
import { bool, dict, type Decoded, str, struct } from "../../base/go-json.ts";
import { rfc3339Nano } from "../time.ts";

const volumeRecord = struct({ name: str, created: str, labels: dict(str), options: dict(str), anonymous: bool });

export type Volume = Decoded<typeof volumeRecord> & {
  readonly path: string;
  /** Why its `volume.json` cannot be read: nobody knows what it is, and nobody may use or remove it. */
  readonly unread: string | undefined;
};

/** The volume in a directory; undefined when the directory, or file, is none. */
export function readVolume(dir: string, name: string): Volume | undefined {
  const path = join(dir, "_data");
  const file = join(dir, "volume.json");
  const bare = () => ({ name, created: madeAt(dir), labels: {}, options: {}, anonymous: false, path });
  try {
    const text = readFileIfAny(file);
    if (text !== undefined)
      return { ...volumeRecord(parseDocument("volume", text), ""), name, path, unread: undefined };
  } catch (error) {
    if (errnoOf(error) === "ENOTDIR") return undefined;
    return { ...bare(), unread: `${file} cannot be read: ${messageOf(error)}` };
  }
  // A creation that was cut off has left nothing in it. Files without a description are somebody's, and shown.
  return isFilled(path, dir) ? { ...bare(), unread: undefined } : undefined;
}

function isFilled(path: string, dir: string): boolean {
  try {
    if (!isEmptyDirectory(path)) return true;
    for (const name of readdirSync(dir)) if (/^volume\.json\.\w+\.tmp$/.test(name)) unlinkSync(join(dir, name));
    rmdirSync(path);
    rmdirSync(dir);
  } catch {
    // No volume at all, or something beside its files.
  }
  return false;
}

function madeAt(dir: string): string {
  return rfc3339Nano(statSync(dir).birthtimeMs);
}

/** Lets a volume pass that is understood. */
export function refuseUnreadable(volume: Volume, action: string): Volume {
  if (volume.unread === undefined) return volume;
  throw conflict(`${action} ${volume.name}: the volume is left as it is until it can be read again: ${volume.unread}`);
}
