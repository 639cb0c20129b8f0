/** Bytes of the files in a writable layer or a volume, as Docker counts them: contents, hard links once, directories nothing. */
import { lstatSync, type Stats } from "node:fs";
import { lstat, readdir, statfs } from "node:fs/promises";
import { breather } from "../base/breath.ts";

/** File systems with no server behind them that could stay silent: ext4, XFS, Btrfs, ZFS, tmpfs. */
const localTypes = new Set([0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x01021994]);
const slash = Buffer.from("/");

/** What vanishes meanwhile counts nothing. Names are bytes: a container may use any. */
export async function layerSize(root: string): Promise<number> {
  const seen = new Set<string>();
  const breath = breather();
  const todo = [Buffer.from(root)];
  let total = 0;
  for (let dir = todo.pop(); dir; dir = todo.pop()) {
    let isLocal: boolean | undefined;
    for (const entry of await readdir(dir, { withFileTypes: true, encoding: "buffer" }).catch(() => [])) {
      const path = Buffer.concat([dir, slash, entry.name]);
      if (entry.isDirectory()) todo.push(path);
      if (!entry.isFile() && !entry.isSymbolicLink()) continue;
      await breath();
      isLocal ??= localTypes.has((await statfs(dir).catch(() => undefined))?.type ?? 0);
      // The way to another thread and back takes five times as long as the question.
      const stat = isLocal ? statHere(path) : await lstat(path).catch(() => undefined);
      if (!stat) continue;
      if (stat.nlink > 1) {
        const key = `${stat.dev}:${stat.ino}`;
        if (seen.has(key)) continue;
        seen.add(key);
      }
      total += stat.size;
    }
  }
  return total;
}

function statHere(path: Buffer): Stats | undefined {
  try {
    return lstatSync(path);
  } catch {
    return undefined;
  }
}
