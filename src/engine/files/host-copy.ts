/**
 * Puts a client's file or directory at a path of the host, for a bind mount. The copy is extracted beside the path and
 * renamed when it is complete, so no task sees a part of it. Nothing is deleted: what is replaced is kept.
 */
import { execFile } from "node:child_process";
import { randomBytes } from "node:crypto";
import { hostname } from "node:os";
import { posix } from "node:path";
import type { Readable } from "node:stream";
import { promisify } from "node:util";
import { conflict, errnoOf, invalid } from "../../base/errors.ts";
import { realPath, syncDirectory } from "../../base/storage/file.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { type Raw, raw, rawOf, trustedPath } from "../../runtime/paths/byte-paths.ts";
import {
  chmodSync,
  chownSync,
  type EntryPath,
  linkSync,
  listRawNames,
  lstatIfAny,
  mkdirSync,
  mkdirWithParents,
  renameSync,
  rmdirSync,
} from "../../runtime/paths/calls.ts";
import { HeldFile } from "../../runtime/paths/held-file.ts";
import { extract } from "./extract.ts";

const REPLACED_DIRECTORY = ".skein-replaced";
/** Other hosts may be copying to the same network file system. */
const STAGING_PREFIX = `.skein-copy-${hostname()}.`;
const stagingInUse = new Set<string>();

export interface HostCopy {
  /** The source of a bind mount. Symbolic links in it are followed, as the mount follows them. */
  readonly root: string;
  /** The destination, relative to `root`. A container may control this part, so no link in it is followed. */
  readonly below: string;
  /** Without this, the destination must be missing or an empty directory. */
  readonly replace: boolean;
}

/**
 * The archive has the file or directory as `content`, and then a file `complete`. Returns the new path of what was
 * replaced, or "".
 */
export async function receiveHostCopy({ root, below, replace }: HostCopy, archive: Readable): Promise<string> {
  const steps = below.split("/").filter(Boolean);
  if (
    !posix.isAbsolute(root) ||
    steps.some((step) => step === ".." || step === ".") ||
    `${root}${below}`.includes("\0")
  )
    throw invalid("root must be an absolute path, and below must lie within it");
  const real = realPath(posix.resolve(root));
  if (real === "/") throw invalid("the root directory cannot receive a copy");
  const shown = posix.join(root, below);
  const outside = posix.dirname(real);
  // On the client, a directory above the mount may be all that protects its files. A container needs no access to it.
  mkdirWithParents(trustedPath(outside), 0o700);

  using held = new DisposableStack();
  const top = held.use(HeldFile.trusted(outside));
  const parents = [posix.basename(real), ...steps].map(rawOf);
  const name = parents.pop() ?? "";
  const parent = parents.reduce((directory, step) => held.use(openOrCreate(directory, step, 0o755, shown)), top);
  // Work outside the mounted directory, where no task sees it, unless that is another file system.
  const work = top.stat.dev === parent.stat.dev ? top : parent;

  await removeAbandonedCopies(work);
  const stagingName = `${STAGING_PREFIX}${randomBytes(6).toString("hex")}`;
  stagingInUse.add(stagingName);
  try {
    const staging = held.use(openOrCreate(work, rawOf(stagingName), 0o700, shown));
    await extract(staging.self, "/", archive, { shown });
    const content = held.use(staging.child(raw`content`));
    if (!content || !lstatIfAny(staging.entry(raw`complete`))) throw invalid(`the copy of ${shown} is incomplete`);
    await promisify(execFile)("sync", ["--file-system", staging.shared]);
    const old = replace ? held.use(parent.child(name)) : undefined;
    if (!old) {
      moveToVacant(staging.entry(raw`content`), parent.entry(name), content.stat.isDirectory());
      syncDirectory(parent.self);
      return "";
    }
    // As with cp, a replaced file keeps its owner and its permissions, on which the service may depend.
    if (old.stat.isFile() && content.stat.isFile()) {
      chownSync(content.self, old.stat.uid, old.stat.gid);
      const readable = old.stat.mode & 0o666;
      chmodSync(content.self, content.stat.mode & 0o100 ? readable | ((readable & 0o444) >> 2) : readable);
    }
    const stamp = `${new Date().toISOString().replace(/[-:]|\.\d+/g, "")}-${stagingName.slice(-6)}`;
    const kept = [REPLACED_DIRECTORY, stamp]
      .map(rawOf)
      .reduce((at, step) => held.use(openOrCreate(at, step, 0o700, shown)), work);
    swap(staging.entry(raw`content`), parent.entry(name), kept.entry(name));
    for (const directory of [kept, parent]) syncDirectory(directory.self);
    const workPath = work === top ? outside : posix.dirname(posix.join(real, below));
    return posix.join(workPath, REPLACED_DIRECTORY, stamp, posix.basename(posix.join(real, below)));
  } catch (error) {
    const code = errnoOf(error) ?? "";
    if (["EEXIST", "ENOTEMPTY", "ENOTDIR"].includes(code))
      throw conflict(`${shown} has content, and was left as it is`);
    if (["EBUSY", "EXDEV"].includes(code))
      throw conflict(`${shown} is a mount point, which a copy cannot replace; use a directory within it`);
    throw error;
  } finally {
    stagingInUse.delete(stagingName);
    await removeAbandonedCopies(work);
  }
}

function openOrCreate(parent: HeldFile, name: Raw, mode: number, shown: string): HeldFile {
  const entry = parent.entry(name);
  if (!lstatIfAny(entry)) mkdirSync(entry, mode);
  const child = parent.child(name);
  if (child?.stat.isDirectory()) return child;
  child?.[Symbol.dispose]();
  throw conflict(`failed to copy ${shown}: ${name} is a symbolic link or a file`);
}

/** Also removes what a crash has left. A failure only leaves that for the next copy. */
async function removeAbandonedCopies(work: HeldFile): Promise<void> {
  for (const name of await listRawNames(work.self)) {
    const isOwn = name.startsWith(STAGING_PREFIX) && /^[0-9a-f]{12}$/.test(name.slice(STAGING_PREFIX.length));
    if (isOwn && !stagingInUse.has(name)) await removeTreeLater(`${work.self}/${name}`).catch(() => {});
  }
}

/** The kernel refuses each of these calls if the destination has content, also if a task has only just written it. */
function moveToVacant(from: EntryPath, to: EntryPath, isDirectory: boolean): void {
  if (isDirectory) renameSync(from, to);
  else {
    if (lstatIfAny(to)?.isDirectory()) rmdirSync(to);
    linkSync(from, to);
  }
}

function swap(from: EntryPath, to: EntryPath, kept: EntryPath): void {
  renameSync(to, kept);
  try {
    renameSync(from, to);
  } catch (error) {
    renameSync(kept, to);
    throw error;
  }
}
