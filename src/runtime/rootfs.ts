/**
 * Looks into a container's root file system without mounting it: the mounts that the snapshotter gives name
 * the overlay's layers, and a file is that of the topmost layer that has it or has whited it out.
 */
import { type Dirent, lstatSync, readdirSync, readFileSync, readlinkSync } from "node:fs";
import { createYielder } from "../base/yield.ts";
import { errnoOf } from "../base/errors.ts";
import { extendedAttribute } from "./libc.ts";

export interface SnapshotMount {
  readonly type: string;
  readonly source: string;
  readonly options: readonly string[];
}

/** Directories of the layers, topmost first. */
export function layersOf(mounts: readonly SnapshotMount[]): string[] {
  const mount = mounts[0];
  if (!mount) return [];
  if (mount.type !== "overlay") return [mount.source];
  const option = (name: string) => mount.options.find((o) => o.startsWith(`${name}=`))?.slice(name.length + 1);
  const upper = option("upperdir");
  return [...(upper ? [upper] : []), ...(option("lowerdir") ?? "").split(":").filter(Boolean)];
}

const MAX_LINKS = 40;
/** Account files are small; a hostile image shall not make us read a disk. */
const MAX_SIZE = 4 * 1024 * 1024;

/** The text of a regular file in the merged layers, or undefined. Symbolic links never lead out of the root. */
export function readInLayers(layers: readonly string[], path: string): string | undefined {
  let todo = path.split("/").filter(Boolean);
  let at: string[] = [];
  let links = 0;
  while (todo.length > 0) {
    const [name = "", ...rest] = todo;
    todo = rest;
    if (name === "." || name === "") continue;
    if (name === "..") {
      at = at.slice(0, -1);
      continue;
    }
    const found = lookup(layers, [...at, name]);
    if (!found) return undefined;
    const stat = lstatSync(found);
    if (stat.isSymbolicLink()) {
      if (++links > MAX_LINKS) return undefined;
      const target = readlinkSync(found);
      if (target.startsWith("/")) at = [];
      todo = [...target.split("/").filter(Boolean), ...todo];
      continue;
    }
    if (todo.length === 0) return stat.isFile() && stat.size <= MAX_SIZE ? readFileSync(found, "utf8") : undefined;
    if (!stat.isDirectory()) return undefined;
    at = [...at, name];
  }
  return undefined;
}

/** Of paths and names: text, or one character for each byte, by which those are found that are no UTF-8. */
type Spelling = "utf8" | "latin1";

/** Where the topmost entry for a link-free path lies. Each parent must not be replaced or hidden on the way down. */
export function lookup(
  layers: readonly string[],
  parts: readonly string[],
  spelling: Spelling = "utf8",
): string | undefined {
  for (const layer of layers) {
    let current = layer;
    const parents: Buffer[] = [];
    let state: "found" | "absent" | "hidden" = "found";
    for (const [index, part] of parts.entries()) {
      current = `${current}/${part}`;
      const path = Buffer.from(current, spelling);
      const stat = statOf(path);
      if (!stat) {
        // An opaque directory hides what lower layers have below it, at any depth.
        state = parents.some(isOpaque) ? "hidden" : "absent";
        break;
      }
      if (stat.isCharacterDevice() && stat.rdev === 0) return undefined;
      if (index < parts.length - 1 && !stat.isDirectory()) return undefined;
      parents.push(path);
    }
    if (state === "found") return current;
    if (state === "hidden") return undefined;
  }
  return undefined;
}

/**
 * The entries of a directory of the uppermost layer, as overlay means them. `kept`: what lies there. `gone`: names that hide
 * whatever the lower layers have under them. `hidden`: a directory above it is opaque.
 */
export async function sortEntries(
  upper: string,
  lower: readonly string[],
  at: readonly string[],
  entries: readonly Dirent[],
  hidden: boolean,
  spelling: Spelling = "utf8",
): Promise<{ kept: Dirent[]; gone: string[]; opaque: boolean }> {
  const dir = [upper, ...at].join("/");
  const opaque = hidden || (at.length > 0 && isOpaque(Buffer.from(dir, spelling)));
  const breath = createYielder();
  const kept: Dirent[] = [];
  const gone = new Set(opaque ? namesBelow(lower, at, spelling) : []);
  for (const entry of entries) {
    await breath();
    if (isWhiteout(entry, dir, spelling)) gone.add(entry.name);
    else {
      kept.push(entry);
      gone.delete(entry.name);
    }
  }
  return { kept, gone: [...gone], opaque };
}

/** Entries of a directory in any of the layers, also those that `lookup` does not find any more. */
function namesBelow(layers: readonly string[], at: readonly string[], spelling: Spelling): string[] {
  const names = layers.flatMap((layer) => {
    const found = lookup([layer], at, spelling);
    const dir = found && Buffer.from(found, spelling);
    return dir && statOf(dir)?.isDirectory() ? readdirSync(dir, spelling) : [];
  });
  return [...new Set(names)];
}

const isWhiteout = (entry: Dirent, dir: string, spelling: Spelling): boolean =>
  entry.isCharacterDevice() && statOf(Buffer.from(`${dir}/${entry.name}`, spelling))?.rdev === 0;

export function statOf(path: string | Buffer) {
  try {
    return lstatSync(path, { throwIfNoEntry: false });
  } catch (error) {
    if (errnoOf(error) === "ENOTDIR") return undefined;
    throw error;
  }
}

export const isOpaque = (dir: string | Buffer): boolean => extendedAttribute(dir, "trusted.overlay.opaque") === "y";
