/**
 * File locks with flock(2). A lock is released when the process exits for any reason, and children do not inherit it.
 * It belongs to the inode, so links and bind mounts lead to the same lock.
 */
import { closeSync, constants, ftruncateSync, openSync, writeSync } from "node:fs";
import { flock } from "./libc.ts";
import { readText } from "../base/storage/file.ts";

export interface FileLock extends Disposable {
  /** Records the holder in the file. The text remains after the lock is released. */
  write(text: string): void;
}

/**
 * Locks a file, creating it if necessary. Returns undefined if the lock is held; `holderOf` then identifies the holder.
 */
export function lockFile(path: string): FileLock | undefined {
  const fd = openSync(path, constants.O_RDWR | constants.O_CREAT | constants.O_NOFOLLOW, 0o600);
  let held = false;
  try {
    held = flock(fd);
  } finally {
    if (!held) closeSync(fd);
  }
  if (!held) return undefined;
  return {
    write(text) {
      ftruncateSync(fd, 0);
      writeSync(fd, text, 0);
    },
    [Symbol.dispose]: () => closeSync(fd),
  };
}

/** What the holder of a lock has written into its file. */
export const holderOf = (path: string): string => readText(path).trim();
