/**
 * A fresh volume, or an empty part of one, takes over files of an image. They are copied beside it first, or into it where the
 * volume is another file system: a copy that fails, for want of space for one, leaves the volume as it was. Then they are
 * moved in, never over a file that somebody else has put there meanwhile; by the next daemon, where this one is killed.
 */
import { execFile } from "node:child_process";
import { linkSync, lstatSync, readlinkSync, renameSync, statSync, symlinkSync, unlinkSync, utimesSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { createYielder } from "../../base/yield.ts";
import { errnoOf, SkeinError } from "../../base/errors.ts";
import { isEmptyDirectory } from "../../base/storage/file.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { mountPointsIn } from "../../kernel/mounts/mount.ts";
import { openInRoot } from "../containers/files/rootpath.ts";

const run = promisify(execFile);
/** In a volume that is a disk, or a directory of the host. */
const INSIDE = ".skein-new";
/** Ends the name of a copy that is complete. */
const WHOLE = "-whole";
const isEmpty = (dir: string): boolean => isEmptyDirectory(dir, INSIDE);

/** Where files wait to be moved into a volume. */
const beside = (volume: string): string => join(dirname(volume), "new");
/** A link whose text is the part of the volume that those are meant for; none for the whole. */
const meantFor = (volume: string): string => `${beside(volume)}-for`;
const isThere = (path: string): boolean => lstatSync(path, { throwIfNoEntry: false }) !== undefined;

/** Whether a daemon was killed while it filled a volume that is no mount. */
export const isCutOff = (volume: string): boolean =>
  [beside(volume), beside(volume) + WHOLE, meantFor(volume)].some(isThere);

/** Ends what a killed daemon has begun there. */
export async function finishPopulate(volume: string): Promise<void> {
  const isPart = isThere(meantFor(volume));
  using place = openPlace(volume, isPart ? readlinkSync(meantFor(volume)) : "");
  await finish(beside(volume), place?.dir);
  if (isPart) unlinkSync(meantFor(volume));
}

/** `subpath`: only that directory of the volume, if there is one. */
export async function populateIfEmpty(volume: string, from: string, subpath = ""): Promise<void> {
  if (isCutOff(volume)) await finishPopulate(volume);
  using place = openPlace(volume, subpath);
  if (!place) return;
  const { dir, path } = place;
  const isOnMount = mountPointsIn(volume).some((at) => `${path}/`.startsWith(`${at}/`));
  const copy = isOnMount ? join(dir, INSIDE) : beside(volume);
  if (isOnMount) await finish(copy, dir);
  if (!isEmpty(dir)) return;
  // The directory's own owner, mode and times: nothing to copy, nothing to harm.
  if (isEmpty(from)) {
    await run("cp", ["-aT", "--", from, dir]);
    return;
  }
  const isNoted = subpath !== "" && !isOnMount;
  if (isNoted) symlinkSync(subpath, meantFor(volume));
  try {
    await run("cp", ["-aT", "--", from, copy]);
    if (isEmpty(dir)) renameSync(copy, copy + WHOLE);
  } finally {
    await finish(copy, dir);
    if (isNoted) unlinkSync(meantFor(volume));
  }
}

interface Place extends Disposable {
  /** Means the same directory whatever links a container puts into the volume meanwhile, also to programs that we run. */
  readonly dir: string;
  /** What the kernel's list of mounts would call it. */
  readonly path: string;
}

/** Undefined where the part is no directory: a start says what is wrong with it, if anything. */
function openPlace(volume: string, subpath: string): Place | undefined {
  if (subpath === "") return { dir: volume, path: volume, [Symbol.dispose]() {} };
  try {
    const part = openInRoot(volume, subpath);
    const dir = `/proc/${process.pid}/fd/${part.fd}/.`;
    return { dir, path: join(volume, part.path), [Symbol.dispose]: () => part[Symbol.dispose]() };
  } catch (error) {
    if (error instanceof SkeinError) return undefined;
    throw error;
  }
}

/** A copy that was complete is moved in, any other goes; so does one whose place has gone. */
async function finish(copy: string, dir: string | undefined): Promise<void> {
  if (lstatSync(copy + WHOLE, { throwIfNoEntry: false })?.isDirectory()) {
    await (dir === undefined ? removeTreeLater(copy + WHOLE) : moveIn(copy + WHOLE, dir));
  }
  await removeTreeLater(copy);
}

async function moveIn(copy: string, volume: string): Promise<void> {
  try {
    const { atime, mtime } = statSync(copy);
    const breath = createYielder();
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
