/** Bytes of the files in a writable layer or a volume, as Docker counts them: contents, hard links once, directories nothing. */
import { closeSync, constants, openSync } from "node:fs";
import { lstat, readdir, statfs } from "node:fs/promises";
import { createYielder } from "../base/yield.ts";
import { type FileSize, sizeAt } from "./libc.ts";

const { O_DIRECTORY, O_RDONLY, S_IFDIR, S_IFLNK, S_IFMT, S_IFREG } = constants;
/** File systems with no server behind them that could stay silent: ext4, XFS, Btrfs, ZFS, tmpfs. */
const localTypes = new Set([0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x01021994]);
/** Entries between two looks at the time. */
const BATCH = 128;

/** Names are bytes, since a container may use any: here strings with one character for each. */
const bytes = (path: string): Buffer => Buffer.from(path, "latin1");

/** What vanishes meanwhile counts nothing. */
export async function layerSize(root: string): Promise<number> {
  const seen = new Set<string>();
  const breath = createYielder();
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
    // The way to another thread and back takes ten times as long as the question.
    const ask = localTypes.has(system?.type ?? 0) ? askHere : askAside;
    for (let at = 0; at < names.length; at += BATCH) {
      await breath();
      await ask(dir, names.slice(at, at + BATCH), count);
    }
  }
  return total;
}

type Count = (path: string, found: FileSize) => void;

function askHere(dir: string, names: readonly string[], count: Count): void {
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

/** One at a time: a server that is silent holds one thread, not all. */
async function askAside(dir: string, names: readonly string[], count: Count): Promise<void> {
  for (const name of names) {
    const path = `${dir}/${name}`;
    const stat = await lstat(bytes(path)).catch(() => undefined);
    if (!stat) continue;
    const { mode, size, nlink, dev, ino } = stat;
    count(path, { mode, size, ...(nlink > 1 && { inode: `${dev}:${ino}` }) });
  }
}
