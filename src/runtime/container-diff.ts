/**
 * Computes `docker diff` from the overlayfs layers. In the upper layer, a 0/0 character device is a whiteout, and an
 * opaque directory hides the contents of the lower layers.
 */
import type { Dirent, Stats } from "node:fs";
import { readdir } from "node:fs/promises";
import { createYielder } from "../base/yield.ts";
import { errnoOf } from "../base/errors.ts";
import { lookup, sortEntries, statOf } from "./rootfs.ts";
import type { FileChange } from "./types.ts";

/** Mount points that every container gets. Docker hides them in its init layer. */
const scaffold = new Set([
  "/.dockerenv",
  "/dev",
  "/dev/console",
  "/dev/pts",
  "/dev/shm",
  "/etc/hostname",
  "/etc/hosts",
  "/etc/mtab",
  "/etc/resolv.conf",
  "/proc",
  "/sys",
  "/etc",
]);

/** File names are arbitrary bytes, so they are held as Latin-1 strings. */
const bytes = (path: string): Buffer => Buffer.from(path, "latin1");

/**
 * `layers` starts with the container's writable layer. The result is sorted by path, and the parents of a change count
 * as modified.
 */
export async function changesOf(layers: readonly string[]): Promise<FileChange[]> {
  const [upper, ...lower] = layers.map((layer) => Buffer.from(layer).toString("latin1"));
  if (upper === undefined) return [];
  const found = new Map<string, FileChange["kind"]>();
  await walk(upper, lower, [], found);
  for (const path of [...found.keys()]) {
    for (let slash = path.lastIndexOf("/"); slash > 0; slash = path.lastIndexOf("/", slash - 1)) {
      const parent = path.slice(0, slash);
      if (!found.has(parent)) found.set(parent, "modified");
    }
  }
  return [...found]
    .map(([path, kind]) => ({ path: bytes(path).toString(), kind }))
    .sort((a, b) => (a.path < b.path ? -1 : a.path > b.path ? 1 : 0));
}

/** `lower` is empty if the lower layers lack this directory. `hidden` means that an ancestor is opaque. */
async function walk(
  upper: string,
  lower: readonly string[],
  at: readonly string[],
  found: Map<string, FileChange["kind"]>,
  hidden = false,
): Promise<void> {
  const dir = ["", ...at].join("/");
  const { kept, gone, opaque } = await sortEntries(upper, lower, at, await entries(`${upper}${dir}`), hidden, "latin1");
  const maybeYield = createYielder();
  for (const entry of kept) {
    await maybeYield();
    const parts = [...at, entry.name];
    const path = `${dir}/${entry.name}`;
    const belowPath = lookup(lower, parts, "latin1");
    const below = belowPath === undefined ? undefined : statOf(bytes(belowPath));
    if (!below) {
      if (!scaffold.has(path)) found.set(path, "added");
    } else if (!(entry.isDirectory() && sameOwner(statOf(bytes(`${upper}${path}`)), below))) {
      found.set(path, "modified");
    }
    if (entry.isDirectory()) await walk(upper, below?.isDirectory() ? lower : [], parts, found, opaque);
  }
  for (const name of gone) {
    await maybeYield();
    if (lookup(lower, [...at, name], "latin1") !== undefined) found.set(`${dir}/${name}`, "deleted");
  }
}

/** The modification time is ignored: it changes with the directory's entries, which are reported separately. */
const sameOwner = (a: Stats | undefined, b: Stats): boolean => a?.mode === b.mode && a.uid === b.uid && a.gid === b.gid;

async function entries(dir: string): Promise<Dirent[]> {
  try {
    return await readdir(bytes(dir), { withFileTypes: true, encoding: "latin1" });
  } catch (error) {
    // A process in the container may remove the directory concurrently.
    if (errnoOf(error) === "ENOENT" || errnoOf(error) === "ENOTDIR") return [];
    throw error;
  }
}
