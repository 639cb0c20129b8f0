/**
 * Reads a container's root file system without mounting it, by resolving paths through the overlayfs layer directories.
 * The topmost layer that has a path, or a whiteout for it, wins.
 */
import { type Dirent, lstatSync, readdirSync, readFileSync, readlinkSync } from "node:fs";
import { createYielder } from "../base/yield.ts";
import { errnoOf } from "../base/errors.ts";
import { OVERLAY_ATTRIBUTES } from "../kernel/process/user-namespace.ts";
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
/** Account files are small. The limit protects against hostile images. */
const MAX_SIZE = 4 * 1024 * 1024;

/** The text of a regular file in the merged layers, or undefined. Symbolic links never lead out of the root. */
export function readInLayers(layers: readonly string[], path: string): string | undefined {
  const found = resolveInLayers(layers, path).hostPath;
  if (found === undefined) return undefined;
  const stat = lstatSync(found);
  return stat.isFile() && stat.size <= MAX_SIZE ? readFileSync(found, "utf8") : undefined;
}

/** Follows symbolic links. `path` is where they lead in the container, and `hostPath` is absent if nothing is there. */
export function resolveInLayers(layers: readonly string[], path: string): { path: string; hostPath?: string } {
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
    const reached = { path: `/${[...at, name, ...todo].join("/")}` };
    if (!found) return reached;
    const stat = lstatSync(found);
    if (stat.isSymbolicLink()) {
      if (++links > MAX_LINKS) return reached;
      const target = readlinkSync(found);
      if (target.startsWith("/")) at = [];
      todo = [...target.split("/").filter(Boolean), ...todo];
      continue;
    }
    if (todo.length === 0) return { ...reached, hostPath: found };
    if (!stat.isDirectory()) return reached;
    at = [...at, name];
  }
  return { path: `/${at.join("/")}` };
}

/** The encoding of paths. Latin-1 preserves names that are not valid UTF-8. */
type PathEncoding = "utf8" | "latin1";

/**
 * Returns the host path of the topmost entry for a path without symlinks, unless an upper layer replaces or hides a
 * parent.
 */
export function lookup(
  layers: readonly string[],
  parts: readonly string[],
  encoding: PathEncoding = "utf8",
): string | undefined {
  for (const layer of layers) {
    let current = layer;
    const parents: Buffer[] = [];
    let state: "found" | "absent" | "hidden" = "found";
    for (const [index, part] of parts.entries()) {
      current = `${current}/${part}`;
      const path = Buffer.from(current, encoding);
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
 * Classifies a directory's entries in the upper layer into regular ones (`kept`) and names hidden in the lower layers
 * (`gone`). `hidden` means that an ancestor is opaque.
 */
export async function sortEntries(
  upper: string,
  lower: readonly string[],
  at: readonly string[],
  entries: readonly Dirent[],
  hidden: boolean,
  encoding: PathEncoding = "utf8",
): Promise<{ kept: Dirent[]; gone: string[]; opaque: boolean }> {
  const dir = [upper, ...at].join("/");
  const opaque = hidden || (at.length > 0 && isOpaque(Buffer.from(dir, encoding)));
  const maybeYield = createYielder();
  const kept: Dirent[] = [];
  const gone = new Set(opaque ? namesBelow(lower, at, encoding) : []);
  for (const entry of entries) {
    await maybeYield();
    if (isWhiteout(entry, dir, encoding)) gone.add(entry.name);
    else {
      kept.push(entry);
      gone.delete(entry.name);
    }
  }
  return { kept, gone: [...gone], opaque };
}

/** The names in a directory across all layers, including those that an upper layer hides. */
function namesBelow(layers: readonly string[], at: readonly string[], encoding: PathEncoding): string[] {
  const names = layers.flatMap((layer) => {
    const found = lookup([layer], at, encoding);
    const dir = found && Buffer.from(found, encoding);
    return dir && statOf(dir)?.isDirectory() ? readdirSync(dir, encoding) : [];
  });
  return [...new Set(names)];
}

const isWhiteout = (entry: Dirent, dir: string, encoding: PathEncoding): boolean =>
  entry.isCharacterDevice() && statOf(Buffer.from(`${dir}/${entry.name}`, encoding))?.rdev === 0;

export function statOf(path: string | Buffer) {
  try {
    return lstatSync(path, { throwIfNoEntry: false });
  } catch (error) {
    if (errnoOf(error) === "ENOTDIR") return undefined;
    throw error;
  }
}

export const isOpaque = (dir: string | Buffer): boolean =>
  extendedAttribute(dir, `${OVERLAY_ATTRIBUTES}opaque`) === "y";
