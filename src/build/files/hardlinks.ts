/**
 * Which files of a layer have names outside of it: what lies in a client's mirror, or in another layer, is linked into new ones,
 * and one image must not get a file twice that way.
 */
import { lstatSync, readdirSync } from "node:fs";
import { place, type Raw } from "./byte-paths.ts";

/** Layers that are known at once. */
const MOST = 100;
/** Looked for once in each layer: nobody but the builder gives a file of a layer another name. */
const known = new Map<Raw, ReadonlySet<number>>();
/** Layers that are looked through now. */
const looking = new Set<{ readonly layer: Raw; changed: boolean }>();

/** The numbers of their inodes. */
export async function sharedFiles(layer: Raw, breath: () => Promise<void> | undefined): Promise<ReadonlySet<number>> {
  const before = known.get(layer);
  if (before) return before;
  const look = { layer, changed: false };
  looking.add(look);
  try {
    const found = await lookedThrough(layer, breath);
    if (known.size >= MOST) known.clear();
    if (!look.changed) known.set(layer, found);
    return found;
  } finally {
    looking.delete(look);
  }
}

async function lookedThrough(layer: Raw, breath: () => Promise<void> | undefined): Promise<Set<number>> {
  const found = new Set<number>();
  const dirs = [layer];
  for (let dir = dirs.pop(); dir !== undefined; dir = dirs.pop()) {
    await breath();
    for (const entry of readdirSync(place(dir), { encoding: "latin1", withFileTypes: true })) {
      const at = `${dir}/${entry.name}`;
      if (entry.isDirectory()) dirs.push(at);
      if (!entry.isFile()) continue;
      const { ino, nlink } = lstatSync(place(at));
      if (nlink > 1) found.add(ino);
    }
  }
  return found;
}

/** A file gets another name: what is known of its layer is no longer all. */
export function recordHardlinks(at: Raw): void {
  for (const layer of known.keys()) if (at.startsWith(`${layer}/`)) known.delete(layer);
  for (const look of looking) if (at.startsWith(`${look.layer}/`)) look.changed = true;
}
