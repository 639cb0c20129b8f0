/**
 * Computes `docker diff` from the overlayfs layers. In the upper layer, a 0/0 character device is a whiteout, and an
 * opaque directory hides the contents of the lower layers.
 */
import { displayPath, type Raw, raw, sliceRaw } from "./paths/byte-paths.ts";
import { lstatIfAny, type Stats } from "./paths/calls.ts";
import type { FileChange } from "./types.ts";
import { walkUpperLayer } from "./upper-layer.ts";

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

/**
 * Lists a container's changes. `layers` starts with the container's writable layer. The result is sorted by path, and
 * the parents of a change count as modified.
 */
export async function changesOf(layers: readonly string[]): Promise<FileChange[]> {
  const [upper, ...lower] = layers;
  if (upper === undefined) return [];
  const found = new Map<Raw, FileChange["kind"]>();
  await walkUpperLayer(upper, lower, {
    written(path, entry, original, locate) {
      const below = original();
      if (!below) {
        if (!scaffold.has(`/${path}`)) found.set(raw`/${path}`, "added");
      } else if (!(entry.isDirectory() && sameOwner(lstatIfAny(locate()), below))) found.set(raw`/${path}`, "modified");
    },
    deleted: (path) => found.set(raw`/${path}`, "deleted"),
  });
  for (const path of [...found.keys()]) {
    for (let slash = path.lastIndexOf("/"); slash > 0; slash = path.lastIndexOf("/", slash - 1)) {
      const parent = sliceRaw(path, 0, slash);
      if (found.has(parent)) break;
      found.set(parent, "modified");
    }
  }
  return [...found]
    .map(([path, kind]) => ({ path: String(displayPath(path)), kind }))
    .sort((a, b) => (a.path < b.path ? -1 : a.path > b.path ? 1 : 0));
}

/**
 * Whether two directories have the same mode and owner. The modification time is ignored: it changes with the
 * directory's entries, which are reported separately.
 */
const sameOwner = (a: Stats | undefined, b: Stats): boolean => a?.mode === b.mode && a.uid === b.uid && a.gid === b.gid;
