/**
 * Populates an empty volume or subpath with files from an image. The files are first copied to a staging directory next
 * to the volume, or inside it if it is another file system, so a failed copy (such as on a full disk) leaves the volume
 * unchanged. They are then moved in, never replacing a file that another process has created meanwhile. After a crash,
 * the next daemon finishes the move. Other containers may be using the volume, so all of it is reached through
 * descriptors.
 */
import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { hostname } from "node:os";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { createYielder } from "../../base/yield.ts";
import { conflict, errnoOf } from "../../base/errors.ts";
import { isEmptyDirectory } from "../../base/storage/file.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { mountPointsIn } from "../../kernel/mounts/mount.ts";
import { extract } from "./extract.ts";
import { findInRoot } from "../../runtime/paths/open-in-root.ts";
import { archiveStream } from "./tar.ts";
import {
  chmodSync,
  chownSync,
  type EntryPath,
  linkSync,
  listRawNames,
  lstatIfAny,
  lstatSync,
  mkdirSync,
  readRawLink,
  renameSync,
  symlinkSync,
  unlinkSync,
  utimesSync,
} from "../../runtime/paths/calls.ts";
import { HeldFile } from "../../runtime/paths/held-file.ts";
import { type Raw, raw, rawOf } from "../../runtime/paths/byte-paths.ts";
import { packTree } from "./pack-tree.ts";
import { copyExactMetadata, copyTreeMetadata } from "./exact-metadata.ts";

const run = promisify(execFile);
/** The staging directory inside a volume that is a separate disk or a host directory. */
const INSIDE = raw`.skein-new`;
/** The name suffix of a completed staging copy. */
const COMPLETE_SUFFIX = raw`-whole`;
const isEmpty = (dir: HeldFile): boolean => isEmptyDirectory(dir.self, /^\.skein-new(\.[0-9a-f]{12})?$/);
/**
 * The staging directory's name for this host. Tasks on several nodes may populate shared storage concurrently, and must
 * not discard each other's copies.
 */
const insideForHost = (): Raw =>
  rawOf(`${INSIDE}.${createHash("sha256").update(hostname()).digest("hex").slice(0, 12)}`);

interface Copier {
  /** Fills the empty directory `to` with the files of `from`. */
  tree(from: HeldFile, to: HeldFile): Promise<unknown>;
  /** Gives `to` the owner and mode of the empty directory `from`. */
  attributes(from: HeldFile, to: HeldFile): Promise<unknown>;
}

const copyAll = (from: HeldFile, to: HeldFile) => run("cp", ["-aT", "--", from.shared, to.shared]);
/** `cp` opens files by name, so it is safe only in a staging directory that no container can reach. */
const exactCopier: Copier = { tree: copyAll, attributes: copyAll };

/** For a plugin's volume. Unlike `cp`, it sets no ACLs, which some FUSE file systems refuse. */
const plainCopier: Copier = {
  async tree(from, to) {
    await extract(
      to.self,
      "/",
      archiveStream((out) => packTree(from, out)),
    );
    await plainCopier.attributes(from, to);
  },
  async attributes({ stat: wanted }, { stat: actual, self }) {
    if (wanted.uid !== actual.uid || wanted.gid !== actual.gid) chownSync(self, wanted.uid, wanted.gid);
    if (wanted.mode !== actual.mode) chmodSync(self, wanted.mode & 0o7777);
  },
};

/** Preserves the same metadata as `cp`, but is safe in a staging directory that containers can reach. */
const descriptorCopier: Copier = {
  async tree(from, to) {
    await plainCopier.tree(from, to);
    await copyTreeMetadata(from, to);
  },
  async attributes(from, to) {
    await plainCopier.attributes(from, to);
    copyExactMetadata(from.entry("."), to.entry("."));
  },
};

/** The staging directory next to a volume. */
const BESIDE = raw`new`;
/** A symlink whose target names the subpath that the staged files are for. It is absent for the whole volume. */
const SUBPATH_MARKER = raw`new-for`;

interface Staging {
  readonly parent: HeldFile;
  readonly name: Raw;
  readonly copier: Copier;
}

/** Whether a crash interrupted the population of a volume without mount options. */
export function isPopulateInterrupted(volume: string): boolean {
  using parent = findInRoot(dirname(volume), "/");
  return [BESIDE, raw`${BESIDE}${COMPLETE_SUFFIX}`, SUBPATH_MARKER].some(
    (name) => parent && lstatIfAny(parent.entry(name)),
  );
}

/** Completes or discards an interrupted population. */
export async function finishPopulate(volume: string): Promise<void> {
  using parent = HeldFile.trusted(dirname(volume));
  const marker = parent.entry(SUBPATH_MARKER);
  const isPart = lstatIfAny(marker) !== undefined;
  using destination = findInRoot(volume, Buffer.from(isPart ? readRawLink(marker) : "", "latin1"));
  await finish({ parent, name: BESIDE, copier: exactCopier }, destination);
  if (isPart) unlinkSync(marker);
}

/**
 * With `subpath`, populates only that directory of the volume, if it exists. `isForeign` means that the volume's parent
 * directory belongs to a plugin and must not be touched.
 */
export async function populateIfEmpty(volume: string, from: string, subpath = "", isForeign = false): Promise<void> {
  if (!isForeign && isPopulateInterrupted(volume)) await finishPopulate(volume);
  using destination = findInRoot(volume, subpath);
  // If the missing directory is an error, the container's start reports it.
  if (!destination) return;
  const path = join(rawOf(volume), destination.path, "/");
  const isOnMount = isForeign || mountPointsIn(volume).some((at) => path.startsWith(`${rawOf(at)}/`));
  using parent = HeldFile.trusted(isOnMount ? destination.self : dirname(volume));
  const name = isOnMount ? insideForHost() : BESIDE;
  const insideCopier = isForeign ? plainCopier : descriptorCopier;
  const staging = { parent, name, copier: isOnMount ? insideCopier : exactCopier };
  // Finish an interrupted copy first. Earlier versions named the staging directory without the host's suffix.
  if (isOnMount) for (const left of [INSIDE, name]) await finish({ ...staging, name: left }, destination);
  if (!isEmpty(destination)) return;
  using source = HeldFile.trusted(from);
  // The source is empty, so this only sets the directory's attributes and needs no staging.
  if (isEmptyDirectory(source.self)) {
    await staging.copier.attributes(source, destination);
    return;
  }
  const isNoted = subpath !== "" && !isOnMount;
  if (isNoted) symlinkSync(subpath, parent.entry(SUBPATH_MARKER));
  try {
    mkdirSync(parent.entry(name), 0o700);
    using copy = await parent.subdirectory(name);
    if (!copy) throw conflict("failed to populate the volume; another process replaced the staging directory");
    await staging.copier.tree(source, copy);
    if (isEmpty(destination)) renameSync(parent.entry(name), parent.entry(raw`${name}${COMPLETE_SUFFIX}`));
  } finally {
    await finish(staging, destination);
    if (isNoted) unlinkSync(parent.entry(SUBPATH_MARKER));
  }
}

/** Moves a completed copy into the volume. Deletes an incomplete one, or one whose destination is gone. */
async function finish({ parent, name, copier }: Staging, destination: HeldFile | undefined): Promise<void> {
  using copy = await parent.subdirectory(raw`${name}${COMPLETE_SUFFIX}`);
  try {
    if (copy && destination) await moveIn(copy, destination, copier);
  } finally {
    if (copy) await removeTreeLater(`${parent.self}/${name}${COMPLETE_SUFFIX}`);
  }
  await removeTreeLater(`${parent.self}/${name}`);
}

async function moveIn(copy: HeldFile, destination: HeldFile, copier: Copier): Promise<void> {
  const { atime, mtime } = copy.stat;
  const yieldIfDue = createYielder();
  for (const name of await listRawNames(copy.self)) {
    await yieldIfDue();
    move(copy.entry(name), destination.entry(name));
  }
  utimesSync(copy.self, atime, mtime);
  if (isEmptyDirectory(copy.self)) await copier.attributes(copy, destination);
}

/** Moves without overwriting: `rename` replaces existing files, but `link` does not. */
function move(source: EntryPath, target: EntryPath): void {
  try {
    if (lstatSync(source).isDirectory()) renameSync(source, target);
    else {
      linkSync(source, target);
      unlinkSync(source);
    }
  } catch (error) {
    const code = errnoOf(error) ?? "";
    // The file system does not support hard links. FUSE file systems report that with various error codes.
    if (["EPERM", "EOPNOTSUPP", "ENOTSUP", "ENOSYS", "EIO"].includes(code) && !lstatIfAny(target)) {
      renameSync(source, target);
    } else if (code === "EEXIST" && lstatSync(source).ino === lstatSync(target).ino) {
      // A previous daemon linked it and then crashed.
      unlinkSync(source);
    } else if (!["EEXIST", "ENOTEMPTY", "ENOTDIR"].includes(code)) throw error;
  }
}
