/**
 * Finds the files of a layer that have hard links outside it. Files from a context mirror or another layer are
 * hard-linked into new layers, and the same inode must not enter one image twice.
 */
import { settledPath, type Raw, raw } from "../../runtime/paths/byte-paths.ts";
import { lstatSync, listRawEntriesSync } from "../../runtime/paths/calls.ts";

/** Maximum number of cached layers. */
const MAX_CACHED_LAYERS = 100;
/** Each layer is scanned once, because only the builder creates links to its files. */
const known = new Map<Raw, ReadonlySet<number>>();
/** Scans in progress. */
const scanning = new Set<{ readonly layer: Raw; changed: boolean }>();

/** Returns the inode numbers of the layer's files that have outside links. */
export async function sharedFiles(
  layer: Raw,
  maybeYield: () => Promise<void> | undefined,
): Promise<ReadonlySet<number>> {
  const before = known.get(layer);
  if (before) return before;
  const look = { layer, changed: false };
  scanning.add(look);
  try {
    const found = await scan(layer, maybeYield);
    if (known.size >= MAX_CACHED_LAYERS) known.clear();
    if (!look.changed) known.set(layer, found);
    return found;
  } finally {
    scanning.delete(look);
  }
}

async function scan(layer: Raw, maybeYield: () => Promise<void> | undefined): Promise<Set<number>> {
  const found = new Set<number>();
  const dirs = [layer];
  for (let dir = dirs.pop(); dir !== undefined; dir = dirs.pop()) {
    await maybeYield();
    for (const entry of listRawEntriesSync(settledPath(dir))) {
      const at = raw`${dir}/${entry.name}`;
      if (entry.isDirectory()) dirs.push(at);
      if (!entry.isFile()) continue;
      const { ino, nlink } = lstatSync(settledPath(at));
      if (nlink > 1) found.add(ino);
    }
  }
  return found;
}

/** Invalidates the cached scan of a layer when one of its files gets a new link. */
export function recordHardlinks(at: Raw): void {
  for (const layer of known.keys()) if (at.startsWith(`${layer}/`)) known.delete(layer);
  for (const look of scanning) if (at.startsWith(`${look.layer}/`)) look.changed = true;
}
