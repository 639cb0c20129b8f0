/** Durable moves and copies of directory trees. */
import { basename, dirname, join, relative } from "node:path";
import { isDirectory, isEmptyDirectory, realPath, syncDirectory, TIME_MARGIN_MS } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { mountHolding, throughWidestMount } from "../../kernel/mounts/mount-table.ts";
import { executeProgram } from "../engines/processes.ts";
import { KEPT_NAME } from "../inventory.ts";
import { exactCopyCommand, sandboxedCopy } from "../../kernel/process/sandboxed-command.ts";
import {
  existsSync,
  listRawNamesSync,
  lstatExact,
  lstatIfAny,
  lstatSync,
  mkdirSync,
  readFileSync,
  renameSync,
} from "../../runtime/paths/calls.ts";
import { settledPath, type Raw, raw, rawOf, trustedPath } from "../../runtime/paths/byte-paths.ts";

/** Unlike `existsSync`, true for a dangling symbolic link. */
export const isThere = (path: string): boolean => lstatIfAny(trustedPath(path)) !== undefined;
export const isLink = (path: string): boolean => lstatIfAny(trustedPath(path))?.isSymbolicLink() ?? false;
/** False for a symbolic link to an empty directory. */
export const isEmpty = (dir: string): boolean => !isLink(dir) && isDirectory(dir) && isEmptyDirectory(dir);

/**
 * Returns the mount table without the read-only mounts that show Skein's directories at Docker's paths, because those
 * mounts are removed before anything moves.
 */
const mountTable = (): string =>
  readFileSync(trustedPath("/proc/self/mountinfo"))
    .toString()
    .replace(/^(\S+ ){4}\S*\/(volumes|containers) ro\b.*\n/gm, "");

/** Lists the mount points above a real path, innermost first, up to the first that is not bind-mounted onto itself. */
function mountsAbove(path: string, table: string): string[] {
  const mount = mountHolding(path, table);
  if (!mount || mount.at === "/") return ["/"];
  const parent = mountHolding(dirname(mount.at), table);
  const isSelfBind = parent?.device === mount.device && mount.root === join(parent.root, relative(parent.at, mount.at));
  return [mount.at, ...(isSelfBind ? mountsAbove(dirname(mount.at), table) : [])];
}

/**
 * Resolves a directory, which need not exist, and lists the mount points above it. A path through a bind mount is
 * replaced with the path through the mount's source, if the source is mounted too.
 */
function located(dir: string): { dir: string; mounts: string[] } {
  const table = mountTable();
  const widest = throughWidestMount(realPath(dir), table);
  return { dir: widest, mounts: mountsAbove(widest, table) };
}

/**
 * Returns the mount point that holds a path, ignoring that dockerd bind-mounts its data root onto itself. `move` works
 * between paths that have the same result.
 */
export const mountOf = (path: string): string => located(path).mounts.at(-1) ?? "/";

export function canLink(from: string, to: string): boolean {
  const table = mountTable();
  return mountHolding(realPath(from), table)?.at === mountHolding(realPath(to), table)?.at;
}

/**
 * Renames within one file system. rename(2) crosses no mount point, not even a directory that is bind-mounted onto
 * itself. In that case the rename runs in a private mount namespace from which such mounts are removed.
 */
function rename(source: string, target: string): void {
  if (canLink(dirname(source), dirname(target))) {
    renameSync(trustedPath(source), trustedPath(target));
    return;
  }
  const { dir: fromDir, mounts: here } = located(dirname(source));
  const { dir: toDir, mounts: there } = located(dirname(target));
  const from = join(fromDir, basename(source));
  const to = join(toDir, basename(target));
  if (here[0] === there[0] || here.at(-1) !== there.at(-1)) {
    renameSync(trustedPath(from), trustedPath(to));
    return;
  }
  const binds = [...new Set([...here.slice(0, -1), ...there.slice(0, -1)])].sort().reverse();
  const script = 'from=$1 to=$2; shift 2; umount --no-mtab --lazy "$@" && mv --no-target-directory "$from" "$to"';
  executeProgram(["unshare", "--mount", "--propagation=private", "sh", "-c", script, "sh", from, to, ...binds]);
}

/** Creates a directory and its parents so that they survive a power loss. */
export function ensureDirectory(dir: string, mode = 0o700): void {
  if (existsSync(trustedPath(dir))) return;
  ensureDirectory(dirname(dir), mode);
  mkdirSync(trustedPath(dir), mode);
  syncDirectory(dirname(dir));
}

/** Renames durably. Does nothing if `from` is missing, as it is when the move is repeated. */
export function move(from: string, to: string): void {
  if (!isThere(from)) return;
  ensureDirectory(dirname(to));
  rename(from, to);
  for (const dir of new Set([dirname(to), dirname(from)])) syncDirectory(dir);
}

/** Writes the file system's dirty pages to disk. */
export const flush = (path: string): string => executeProgram(["sync", "--file-system", path]);

/** Makes an exact copy. `cp` opens files by name, so no container may be changing the tree. */
export function copyTree(from: string, to: string, ...options: string[]): void {
  ensureDirectory(dirname(to));
  executeProgram([...exactCopyCommand, ...options, "--", from, to]);
}

/**
 * Replaces the directory `to` with a copy of `from`. The first directory replaced stays as `kept`, if that is given.
 */
export function replaceTree(from: string, to: string, kept?: string): void {
  const fresh = `${to}.incoming`;
  removeTree(fresh);
  copyTree(from, fresh);
  if (kept !== undefined && !isThere(kept)) move(to, kept);
  removeTree(to);
  move(fresh, to);
}

/**
 * Copies a tree that is in use, so that `finishCopy` has only the changes left. Returns the time from which changes may
 * be missing.
 */
export function beginCopy(from: string, to: string): number {
  const since = Date.now() - TIME_MARGIN_MS;
  removeTree(to);
  // Flush first, so that later changes are detected: a write to a mapped page updates the file's times only if the page
  // is clean.
  flush(from);
  try {
    if (lstatSync(trustedPath(from)).isDirectory()) {
      ensureDirectory(to);
      executeProgram(sandboxedCopy(from, to));
    } else copyTree(from, to);
  } catch {
    // Files vanish while they are copied. `finishCopy` reports errors that persist.
    return isThere(to) ? since : 0;
  }
  return since;
}

/** Makes `to` a durable copy of `from`, which is no longer in use. `since` comes from `beginCopy`, or is 0. */
export function finishCopy(from: string, to: string, since: number): void {
  if (since === 0) removeTree(to);
  else removeOutdated(rawOf(from), rawOf(to), BigInt(since));
  copyTree(from, to, "--update");
  flush(dirname(to));
}

/**
 * Removes the files of the copy whose originals have changed or vanished. Access by path is safe here, because no
 * container uses either tree and the walk follows no symbolic link.
 */
function removeOutdated(from: Raw, to: Raw, since: bigint): void {
  const [original, copy] = [from, to].map((path) => lstatExact(settledPath(path)));
  if (!copy) return;
  if (original?.isDirectory() && copy.isDirectory()) {
    for (const name of listRawNamesSync(settledPath(to)))
      removeOutdated(raw`${from}/${name}`, raw`${to}/${name}`, since);
    return;
  }
  // Renaming a directory leaves the ctime of its files unchanged, so compare mode, size and mtime too. Hard links are
  // copied again together, because `cp` links only the files of one run.
  const isCurrent =
    original !== undefined &&
    original.ctimeMs < since &&
    original.nlink === 1n &&
    (["mode", "size", "mtimeNs"] as const).every((field) => original[field] === copy[field]);
  if (!isCurrent) removeTree(settledPath(to));
}

/** The directory in an engine's root for the files that a conversion keeps. */
export const keptDir = (engine: { readonly name: string; readonly root: string }, stamp: string): string =>
  join(engine.root, engine.name === "Docker" ? KEPT_NAME : "takeover", stamp);
