/**
 * What a container changed on its root file system (`docker diff`), read from the overlay's layers: the uppermost is the
 * container's own, a device 0/0 in it hides what is below, an opaque directory hides all below it.
 */
import type { Dirent, Stats } from "node:fs";
import { readdir } from "node:fs/promises";
import { createYielder } from "../base/yield.ts";
import { errnoOf } from "../base/errors.ts";
import { lookup, sortEntries, statOf } from "./rootfs.ts";
import type { FileChange } from "./types.ts";

/** Made in every container for its mounts; Docker hides them in a layer of their own. */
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

/** Names are bytes, since a container may use any: here strings with one character for each. */
const bytes = (path: string): Buffer => Buffer.from(path, "latin1");

/** `layers` as of `layersOf`: the container's own first. Sorted by path; a directory with changes below is one itself. */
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

/** `lower`: none where they have no such directory. `hidden`: one above it is opaque. */
async function walk(
  upper: string,
  lower: readonly string[],
  at: readonly string[],
  found: Map<string, FileChange["kind"]>,
  hidden = false,
): Promise<void> {
  const dir = ["", ...at].join("/");
  const { kept, gone, opaque } = await sortEntries(upper, lower, at, await entries(`${upper}${dir}`), hidden, "latin1");
  const breath = createYielder();
  for (const entry of kept) {
    await breath();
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
    await breath();
    if (lookup(lower, [...at, name], "latin1") !== undefined) found.set(`${dir}/${name}`, "deleted");
  }
}

/** A directory's time changes with its entries, which tell for themselves. */
const sameOwner = (a: Stats | undefined, b: Stats): boolean => a?.mode === b.mode && a.uid === b.uid && a.gid === b.gid;

async function entries(dir: string): Promise<Dirent[]> {
  try {
    return await readdir(bytes(dir), { withFileTypes: true, encoding: "latin1" });
  } catch (error) {
    // A process in the container may remove what we are about to read.
    if (errnoOf(error) === "ENOENT" || errnoOf(error) === "ENOTDIR") return [];
    throw error;
  }
}
