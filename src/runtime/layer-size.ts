/** Computes the size of a writable layer or volume as Docker does: file contents only, with hard links counted once. */
import { createYielder } from "../base/yield.ts";
import { type FileSize, sizeAt } from "./libc.ts";
import { constants, listRawNames, lstatLater, statfsLater } from "./paths/calls.ts";
import { HeldFile } from "./paths/held-file.ts";
import type { Raw } from "./paths/byte-paths.ts";

const { S_IFDIR, S_IFLNK, S_IFMT, S_IFREG } = constants;
/** Local file systems, which cannot hang on an unresponsive server: ext4, XFS, Btrfs, ZFS, tmpfs. */
const localTypes = new Set([0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x01021994]);
/** Entries between chances to yield to the event loop. */
const BATCH = 128;

/** Files that disappear during the walk are ignored. */
export async function layerSize(root: string): Promise<number> {
  const seen = new Set<string>();
  const maybeYield = createYielder();
  let total = 0;
  const walk = async (opening: Promise<HeldFile | undefined>): Promise<void> => {
    using directory = await opening.catch(() => undefined);
    if (!directory) return;
    const [names, system] = await Promise.all([
      listRawNames(directory.self).catch(() => []),
      statfsLater(directory.self).catch(() => undefined),
    ]);
    // A round trip to the thread pool takes ten times as long as a local stat.
    const isLocal = localTypes.has(system?.type ?? 0);
    for (const [index, name] of names.entries()) {
      if (index % BATCH === 0) await maybeYield();
      const found = isLocal ? sizeAt(directory.fd, name) : await remoteSize(directory, name);
      if (!found) continue;
      const { mode, size, inode } = found;
      const kind = mode & S_IFMT;
      if (kind === S_IFDIR) await walk(directory.subdirectory(name));
      if ((kind !== S_IFREG && kind !== S_IFLNK) || (inode !== undefined && seen.has(inode))) continue;
      if (inode !== undefined) seen.add(inode);
      total += size;
    }
  };
  await walk(HeldFile.trustedLater(root));
  return total;
}

/** Called for one file at a time, so that an unresponsive server blocks only one pool thread. */
async function remoteSize(directory: HeldFile, name: Raw): Promise<FileSize | undefined> {
  const stat = await lstatLater(directory.entry(name)).catch(() => undefined);
  if (!stat) return undefined;
  const { mode, size, nlink, dev, ino } = stat;
  return { mode, size, ...(nlink > 1 && { inode: `${dev}:${ino}` }) };
}
