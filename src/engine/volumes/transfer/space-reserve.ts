/**
 * Reserves a little disk space, so that a volume can be moved off a full disk: a move must write a few small records on
 * its source. The reserve is released one file at a time, because a running database would consume any surplus.
 */
import { randomBytes } from "node:crypto";
import { rmSync, statSync } from "node:fs";
import { statfs, writeFile } from "node:fs/promises";
import { hostname } from "node:os";
import { join } from "node:path";
import { conflict } from "../../../base/errors.ts";
import { isOutOfSpace, namesIn } from "../../../base/storage/file.ts";
import { makePrivateDirectory, reserveDir } from "./directories.ts";

const FILE_COUNT = 32;
const FILE_BYTES = 64 * 1024;

/** Creates the missing files of the reserve, unless they would take most of the free space. */
export async function fillSpaceReserve(volumesDir: string): Promise<void> {
  const dir = reserveDir(volumesDir);
  const paths = Array.from({ length: FILE_COUNT }, (_, index) => join(dir, String(index)));
  const missing = paths.filter((path) => statSync(path, { throwIfNoEntry: false })?.size !== FILE_BYTES);
  if (missing.length === 0) return;
  const { bavail, bsize } = await statfs(volumesDir);
  if (bavail * bsize < 2 * FILE_COUNT * FILE_BYTES) return;
  makePrivateDirectory(dir);
  // Write random bytes, because zeros would take no space on a compressing file system.
  for (const path of missing) await writeFile(path, randomBytes(FILE_BYTES));
}

/** Runs `work`, which must be idempotent. Whenever it fails for lack of space, frees one reserve file and retries. */
export async function withSpaceReserve<T>(volumesDir: string, work: () => Promise<T> | T): Promise<T> {
  for (;;) {
    try {
      return await work();
    } catch (error) {
      if (!isOutOfSpace(error)) throw error;
      const [name] = namesIn(reserveDir(volumesDir));
      if (name === undefined) {
        throw conflict(`no space left on ${hostname()} to record the transfer: free 1 MiB in ${volumesDir}`);
      }
      rmSync(join(reserveDir(volumesDir), name), { force: true });
    }
  }
}
