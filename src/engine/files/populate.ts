/**
 * Populates an empty volume or subpath with files from an image. The files are first copied to a staging directory next
 * to the volume, or inside it if it is another file system, so a failed copy (such as on a full disk) leaves the volume
 * unchanged. They are then moved in, never replacing a file that another process has created meanwhile. After a crash,
 * the next daemon finishes the move.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import {
  chmodSync,
  chownSync,
  mkdirSync,
  linkSync,
  lstatSync,
  readlinkSync,
  renameSync,
  statSync,
  symlinkSync,
  unlinkSync,
  utimesSync,
} from "node:fs";
import { readdir } from "node:fs/promises";
import { hostname } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { createYielder } from "../../base/yield.ts";
import { errnoOf, SkeinError } from "../../base/errors.ts";
import { isEmptyDirectory } from "../../base/storage/file.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { mountPointsIn } from "../../kernel/mounts/mount.ts";
import { extract } from "./extract.ts";
import { openInRoot } from "./rootpath.ts";
import { archiveStream, pack } from "./tar.ts";

const run = promisify(execFile);
/** The staging directory inside a volume that is a separate disk or a host directory. */
const INSIDE = ".skein-new";
/** The name suffix of a completed staging copy. */
const COMPLETE_SUFFIX = "-whole";
const isEmpty = (dir: string): boolean => isEmptyDirectory(dir, /^\.skein-new(\.[0-9a-f]{12})?$/);
/** Tasks on several nodes may populate shared storage at once, and must not discard each other's copies. */
const insideForHost = (): string => `${INSIDE}.${createHash("sha256").update(hostname()).digest("hex").slice(0, 12)}`;

interface Copier {
  /** Creates `to` with the files of `from`. */
  tree(from: string, to: string): Promise<unknown>;
  /** Gives `to` the owner and mode of the empty directory `from`. */
  attributes(from: string, to: string): Promise<unknown>;
}

const copyAll = (from: string, to: string) => run("cp", ["-aT", "--", from, to]);
const exactCopier: Copier = { tree: copyAll, attributes: copyAll };

/** For plugins. `cp` sets modes through ACLs, which some FUSE file systems answer with EIO. */
const plainCopier: Copier = {
  async tree(from, to) {
    mkdirSync(to);
    using source = openInRoot(from, "/");
    await extract(
      to,
      "/",
      archiveStream((out) => pack(source.fd, ".", out)),
    );
    await plainCopier.attributes(from, to);
  },
  async attributes(from, to) {
    const [wanted, actual] = [statSync(from), statSync(to)];
    if (wanted.uid !== actual.uid || wanted.gid !== actual.gid) chownSync(to, wanted.uid, wanted.gid);
    if (wanted.mode !== actual.mode) chmodSync(to, wanted.mode & 0o7777);
  },
};

/** The staging directory next to a volume. */
const stagingDir = (volume: string): string => join(dirname(volume), "new");
/** A symlink whose target names the subpath that the staged files are for. It is absent for the whole volume. */
const subpathMarker = (volume: string): string => `${stagingDir(volume)}-for`;
const exists = (path: string): boolean => lstatSync(path, { throwIfNoEntry: false }) !== undefined;

/** Whether a crash interrupted the population of a volume without mount options. */
export const isPopulateInterrupted = (volume: string): boolean =>
  [stagingDir(volume), stagingDir(volume) + COMPLETE_SUFFIX, subpathMarker(volume)].some(exists);

/** Completes or discards an interrupted population. */
export async function finishPopulate(volume: string): Promise<void> {
  const isPart = exists(subpathMarker(volume));
  using place = openPlace(volume, isPart ? readlinkSync(subpathMarker(volume)) : "");
  await finish(stagingDir(volume), place?.dir);
  if (isPart) unlinkSync(subpathMarker(volume));
}

/**
 * With `subpath`, populates only that directory of the volume, if it exists. `isForeign`: the directory around the volume
 * is a plugin's, and is not touched.
 */
export async function populateIfEmpty(volume: string, from: string, subpath = "", isForeign = false): Promise<void> {
  if (!isForeign && isPopulateInterrupted(volume)) await finishPopulate(volume);
  using place = openPlace(volume, subpath);
  if (!place) return;
  const { dir, path } = place;
  const isOnMount = isForeign || mountPointsIn(volume).some((at) => `${path}/`.startsWith(`${at}/`));
  const copy = isOnMount ? join(dir, insideForHost()) : stagingDir(volume);
  const copier = isForeign ? plainCopier : exactCopier;
  // Earlier versions staged under the bare name.
  if (isOnMount) for (const left of [join(dir, INSIDE), copy]) await finish(left, dir, copier);
  if (!isEmpty(dir)) return;
  // The source is empty, so this only sets the directory's owner, mode and times and needs no staging.
  if (isEmpty(from)) {
    await copier.attributes(from, dir);
    return;
  }
  const isNoted = subpath !== "" && !isOnMount;
  if (isNoted) symlinkSync(subpath, subpathMarker(volume));
  try {
    await copier.tree(from, copy);
    if (isEmpty(dir)) renameSync(copy, copy + COMPLETE_SUFFIX);
  } finally {
    await finish(copy, dir, copier);
    if (isNoted) unlinkSync(subpathMarker(volume));
  }
}

interface Place extends Disposable {
  /** A descriptor-based path, which a container cannot redirect with symlinks. It is also valid in subprocesses. */
  readonly dir: string;
  /** The path as it would appear in the kernel's mount table. */
  readonly path: string;
}

/** Returns undefined if the subpath is not a directory. The start reports that, if it is an error. */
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

/** Moves a completed copy into the volume. Deletes an incomplete one, or one whose destination is gone. */
async function finish(copy: string, dir: string | undefined, copier = exactCopier): Promise<void> {
  if (lstatSync(copy + COMPLETE_SUFFIX, { throwIfNoEntry: false })?.isDirectory()) {
    await (dir === undefined ? removeTreeLater(copy + COMPLETE_SUFFIX) : moveIn(copy + COMPLETE_SUFFIX, dir, copier));
  }
  await removeTreeLater(copy);
}

async function moveIn(copy: string, volume: string, copier: Copier): Promise<void> {
  try {
    const { atime, mtime } = statSync(copy);
    const yieldIfDue = createYielder();
    for (const name of await readdir(copy, "buffer")) {
      await yieldIfDue();
      const [source, target] = [copy, volume].map((dir) => Buffer.concat([Buffer.from(`${dir}/`), name]));
      if (source && target) move(source, target);
    }
    utimesSync(copy, atime, mtime);
    if (isEmpty(copy)) await copier.attributes(copy, volume);
  } finally {
    await removeTreeLater(copy);
  }
}

/** Moves without overwriting: `rename` replaces existing files, but `link` does not. */
function move(source: Buffer, target: Buffer): void {
  try {
    if (lstatSync(source).isDirectory()) renameSync(source, target);
    else {
      linkSync(source, target);
      unlinkSync(source);
    }
  } catch (error) {
    const code = errnoOf(error) ?? "";
    // The file system does not support hard links. Those of FUSE say so in several ways.
    if (
      ["EPERM", "EOPNOTSUPP", "ENOTSUP", "ENOSYS", "EIO"].includes(code) &&
      !lstatSync(target, { throwIfNoEntry: false })
    ) {
      renameSync(source, target);
    } else if (code === "EEXIST" && lstatSync(source).ino === lstatSync(target).ino) {
      // A previous daemon linked it and then crashed.
      unlinkSync(source);
    } else if (!["EEXIST", "ENOTEMPTY", "ENOTDIR"].includes(code)) throw error;
  }
}
