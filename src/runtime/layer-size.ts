/** Computes the size of a writable layer or volume as Docker does: file contents only, with hard links counted once. */
import { closeSync, constants, openSync } from "node:fs";
import { lstat, readdir, statfs } from "node:fs/promises";
import { createYielder } from "../base/yield.ts";
import { type FileSize, sizeAt } from "./libc.ts";

const { O_DIRECTORY, O_RDONLY, S_IFDIR, S_IFLNK, S_IFMT, S_IFREG } = constants;
/** Local file systems, which cannot hang on an unresponsive server: ext4, XFS, Btrfs, ZFS, tmpfs. */
const localTypes = new Set([0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x01021994]);
/** Entries between chances to yield to the event loop. */
const BATCH = 128;

/** File names are arbitrary bytes, so they are held as Latin-1 strings. */
const bytes = (path: string): Buffer => Buffer.from(path, "latin1");

/** Files that disappear during the walk are ignored. */
export async function layerSize(root: string): Promise<number> {
  const seen = new Set<string>();
  const maybeYield = createYielder();
  const todo = [Buffer.from(root).toString("latin1")];
  let total = 0;
  const count = (path: string, { mode, size, inode }: FileSize) => {
    const kind = mode & S_IFMT;
    if (kind === S_IFDIR) todo.push(path);
    if ((kind !== S_IFREG && kind !== S_IFLNK) || (inode !== undefined && seen.has(inode))) return;
    if (inode !== undefined) seen.add(inode);
    total += size;
  };
  for (let dir = todo.pop(); dir; dir = todo.pop()) {
    const [names, system] = await Promise.all([
      readdir(bytes(dir), "latin1").catch(() => []),
      statfs(bytes(dir)).catch(() => undefined),
    ]);
    // A round trip to the thread pool takes ten times as long as a local stat.
    const statAll = localTypes.has(system?.type ?? 0) ? statSyncBatch : statAsyncBatch;
    for (let at = 0; at < names.length; at += BATCH) {
      await maybeYield();
      await statAll(dir, names.slice(at, at + BATCH), count);
    }
  }
  return total;
}

type Count = (path: string, found: FileSize) => void;

function statSyncBatch(dir: string, names: readonly string[], count: Count): void {
  let fd: number;
  try {
    fd = openSync(bytes(dir), O_RDONLY | O_DIRECTORY);
  } catch {
    return;
  }
  for (const name of names) {
    const found = sizeAt(fd, name);
    if (found) count(`${dir}/${name}`, found);
  }
  closeSync(fd);
}

/** Stats sequentially, so that an unresponsive server blocks only one pool thread. */
async function statAsyncBatch(dir: string, names: readonly string[], count: Count): Promise<void> {
  for (const name of names) {
    const path = `${dir}/${name}`;
    const stat = await lstat(bytes(path)).catch(() => undefined);
    if (!stat) continue;
    const { mode, size, nlink, dev, ino } = stat;
    count(path, { mode, size, ...(nlink > 1 && { inode: `${dev}:${ino}` }) });
  }
}
