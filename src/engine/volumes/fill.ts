/**
 * A fresh volume takes over files of an image. They are copied beside it first, or into a directory of its own where the
 * volume is another file system: a copy that fails, for want of space for one, leaves the volume as it was. Then they are
 * moved in, never over a file that somebody else has put there meanwhile; by the next daemon, where this one is killed.
 */
import { execFile } from "node:child_process";
import { existsSync, linkSync, lstatSync, readdirSync, renameSync, statSync, unlinkSync, utimesSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { breather } from "../../base/breath.ts";
import { errnoOf } from "../../base/errors.ts";
import { removeTreeLater } from "../../base/remove-tree.ts";
import { isMounted } from "../../kernel/mount.ts";

const run = promisify(execFile);
/** In a volume that is a disk, or a directory of the host. */
const INSIDE = ".skein-new";
/** Ends the name of a copy that is complete. */
const WHOLE = "-whole";
const isEmpty = (dir: string): boolean => readdirSync(dir).every((name) => name === INSIDE);

/** Where files wait to be moved into a volume. */
const beside = (volume: string): string => join(dirname(volume), "new");

/** Whether a daemon was killed while it filled a volume that is no mount. */
export const isCutOff = (volume: string): boolean => existsSync(beside(volume)) || existsSync(beside(volume) + WHOLE);

/** Ends what a killed daemon has begun: a copy that was complete is moved in, any other goes. */
export async function finishFill(volume: string, copy = beside(volume)): Promise<void> {
  if (lstatSync(copy + WHOLE, { throwIfNoEntry: false })?.isDirectory()) await moveIn(copy + WHOLE, volume);
  await removeTreeLater(copy);
}

export async function fillIfEmpty(volume: string, from: string): Promise<void> {
  const copy = isMounted(volume) ? join(volume, INSIDE) : beside(volume);
  await finishFill(volume, copy);
  if (!isEmpty(volume)) return;
  // The directory's own owner, mode and times: nothing to copy, nothing to harm.
  if (isEmpty(from)) {
    await run("cp", ["-aT", "--", from, volume]);
    return;
  }
  try {
    await run("cp", ["-aT", "--", from, copy]);
    if (isEmpty(volume)) renameSync(copy, copy + WHOLE);
  } finally {
    await finishFill(volume, copy);
  }
}

async function moveIn(copy: string, volume: string): Promise<void> {
  try {
    const { atime, mtime } = statSync(copy);
    const breath = breather();
    for (const name of await readdir(copy, "buffer")) {
      await breath();
      const [source, target] = [copy, volume].map((dir) => Buffer.concat([Buffer.from(`${dir}/`), name]));
      if (source && target) move(source, target);
    }
    utimesSync(copy, atime, mtime);
    if (isEmpty(copy)) await run("cp", ["-aT", "--", copy, volume]);
  } finally {
    await removeTreeLater(copy);
  }
}

/** Moves, but never over anything: `rename` takes the place of files, `link` does not. */
function move(source: Buffer, target: Buffer): void {
  try {
    if (lstatSync(source).isDirectory()) renameSync(source, target);
    else {
      linkSync(source, target);
      unlinkSync(source);
    }
  } catch (error) {
    const code = errnoOf(error) ?? "";
    // A file system without links.
    if (["EPERM", "EOPNOTSUPP"].includes(code) && !lstatSync(target, { throwIfNoEntry: false })) {
      renameSync(source, target);
    } else if (code === "EEXIST" && lstatSync(source).ino === lstatSync(target).ino) {
      // Linked by a daemon that was killed.
      unlinkSync(source);
    } else if (!["EEXIST", "ENOTEMPTY", "ENOTDIR"].includes(code)) throw error;
  }
}
