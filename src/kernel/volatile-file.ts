/**
 * Files that mean nothing after the machine's run. A file that is renamed over another one ext4 and btrfs send to the disk at once,
 * and its removal waits for that: together 3 % of a `docker run`. Two files that change names they leave in memory.
 */
import { existsSync, renameSync, unlinkSync, writeFileSync } from "node:fs";
import { exchange } from "./libc.ts";

/** Whole or not at all for whoever reads it, also after the process was killed. After power loss it may be empty. */
export function writeVolatileFile(path: string, content: string): void {
  const temporary = `${path}.tmp`;
  writeFileSync(temporary, content, { mode: 0o600 });
  if (existsSync(path) && exchanged(temporary, path)) unlinkSync(temporary);
  else renameSync(temporary, path);
}

/** Not every file system can. Any other failure is that of the renaming as well. */
function exchanged(one: string, other: string): boolean {
  try {
    exchange(one, other);
    return true;
  } catch {
    return false;
  }
}
