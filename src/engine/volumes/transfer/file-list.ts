/**
 * Finds the files that may have changed since the previous copy pass of a volume move. rsync compares size and mtime,
 * which programs can preserve or restore. Each pass therefore writes a list with every file's "stamp", its inode number
 * and ctime, which programs cannot set. The next pass compares the tree with that list.
 *
 * Lists are streamed, so memory use does not grow with them. All functions block, and run in the sandboxed subprocess.
 * Paths are Latin-1 strings, because file names are arbitrary bytes.
 */
import {
  type BigIntStats,
  ftruncateSync,
  lstatSync,
  lutimesSync,
  readdirSync,
  readSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { conflict, errnoOf } from "../../../base/errors.ts";
import { isOutOfSpace, TIME_MARGIN_MS } from "../../../base/storage/file.ts";
import { attributeNames } from "../../../runtime/libc.ts";

const BLOCK = 64 * 1024;
/**
 * Appended to the stamp of an entry that changed so recently that another change might get the same ctime. Such a stamp
 * never matches in the next pass.
 */
const RECENT = "?";
/** An mtime, in seconds, that no real file has. */
const STALE_TIME = 1.234567;

const bytes = (path: string): Buffer => Buffer.from(path, "latin1");

/** The volume is in use, so any entry may vanish or change its type. */
function unlessGone<T>(access: () => T): T | undefined {
  try {
    return access();
  } catch (error) {
    if (["ENOENT", "ENOTDIR", "ELOOP"].includes(errnoOf(error) ?? "")) return undefined;
    throw error;
  }
}

/** Yields `root` itself as "/", then its entries as "/a", "/a/b", in the order of `sortKey`. */
function* walk(root: string): Generator<{ path: string; stat: BigIntStats }> {
  const todo = ["/"];
  for (let path = todo.pop(); path !== undefined; path = todo.pop()) {
    const at = bytes(root + path);
    const stat = unlessGone(() => lstatSync(at, { bigint: true }));
    if (!stat) continue;
    yield { path, stat };
    if (!stat.isDirectory()) continue;
    const names = unlessGone(() => readdirSync(at, "latin1")) ?? [];
    for (const name of names.sort().reverse()) todo.push(`${path === "/" ? "" : path}/${name}`);
  }
}

const sortKey = (path: string): string => path.replaceAll("/", "\0");

/** Reads NUL-terminated records. */
function* recordsOf(fd: number): Generator<string, undefined> {
  const block = Buffer.alloc(BLOCK);
  let rest = "";
  for (let size = readSync(fd, block); size > 0; size = readSync(fd, block)) {
    const records = (rest + block.toString("latin1", 0, size)).split("\0");
    rest = records.pop() ?? "";
    yield* records;
  }
}

/** A list that does not fit on the disk is left empty. The next pass then compares the content of every file. */
function listOutput(fd: number): (block: Buffer) => void {
  let isDropped = false;
  return (block) => {
    try {
      if (!isDropped) writeFileSync(fd, block);
    } catch (error) {
      if (!isOutOfSpace(error)) throw error;
      isDropped = true;
      ftruncateSync(fd);
    }
  };
}

function recordWriter(output: (block: Buffer) => void) {
  let pending = "";
  const flush = () => {
    output(bytes(pending));
    pending = "";
  };
  const write = (record: string) => {
    pending += `${record}\0`;
    if (pending.length >= BLOCK) flush();
  };
  return { write, flush };
}

/** Returns a function that looks up a path's stamp in a list. Paths must be looked up in the order of the list. */
function stampsIn(list: number | undefined): (path: string) => string | undefined {
  if (list === undefined) return () => undefined;
  const records = recordsOf(list);
  const next = () => ({ path: records.next().value, stamp: records.next().value });
  let entry = next();
  return (path) => {
    while (entry.path !== undefined && entry.path !== path && sortKey(entry.path) < sortKey(path)) entry = next();
    return entry.path === path ? entry.stamp : undefined;
  };
}

/** XFS lists a file's ACLs to root under these names too. rsync copies them as ACLs. */
const xfsAclAliases = new Set(["trusted.SGI_ACL_FILE", "trusted.SGI_ACL_DEFAULT"]);

/**
 * Reports an extended attribute that cannot be copied without CAP_SYS_ADMIN. rsync would drop some of them silently.
 */
function obstacleAt(root: string, path: string): string | undefined {
  const name = attributeNames(bytes(root + path)).find(
    (attribute) => !xfsAclAliases.has(attribute) && /^(trusted\.|security\.(?!capability$|selinux$))/.test(attribute),
  );
  if (name === undefined) return undefined;
  const file = JSON.stringify(bytes(path).toString());
  return `the file ${file} has the extended attribute ${name}, which cannot be copied: remove it with setfattr -x`;
}

export interface TreeSize {
  /** The allocated size, with hard-linked files counted once. */
  readonly bytes: number;
  readonly files: number;
  /** The first reason why the tree cannot be copied. */
  readonly obstacle?: string | undefined;
}

export function measureTree(root: string): TreeSize {
  let size = 0;
  let files = 0;
  let obstacle: string | undefined;
  for (const { path, stat } of walk(root)) {
    size += (Number(stat.blocks) * 512) / (stat.isDirectory() ? 1 : Number(stat.nlink) || 1);
    if (path !== "/") files++;
    obstacle ??= obstacleAt(root, path);
  }
  return { bytes: Math.round(size), files, obstacle };
}

/**
 * Writes the tree's list to `next`, and the paths of the files that differ from `previous` to `changes`, followed by an
 * empty record. Without a previous list, all differ.
 */
export function listChanges(root: string, fds: { previous: number | undefined; next: number; changes: number }): void {
  const stampBefore = stampsIn(fds.previous);
  const next = recordWriter(listOutput(fds.next));
  const changes = recordWriter((block) => writeFileSync(fds.changes, block));
  let renamed: string | undefined;
  for (const { path, stat } of walk(root)) {
    const stamp = `${stat.ino} ${stat.ctimeNs}`;
    const before = stampBefore(path);
    next.write(path);
    next.write(Number(stat.ctimeMs) > Date.now() - TIME_MARGIN_MS ? stamp + RECENT : stamp);
    if (renamed !== undefined && !path.startsWith(renamed)) renamed = undefined;
    if (stamp === before && renamed === undefined) continue;
    const obstacle = obstacleAt(root, path);
    if (obstacle !== undefined) throw conflict(obstacle);
    if (!stat.isDirectory()) changes.write(path);
    // A ctime that differs from the mtime suggests that the directory was renamed. The last pass may have copied
    // another directory at this path, so everything below it counts as changed.
    else if (path !== "/" && stat.ctimeNs !== stat.mtimeNs && stamp + RECENT !== before) renamed ??= `${path}/`;
  }
  next.flush();
  changes.write("");
  changes.flush();
}

/** On the target, gives each file that `listChanges` named a wrong mtime, so that rsync compares its content. */
export function markStale(root: string, changes: number): void {
  for (const path of recordsOf(changes)) {
    if (path === "") return;
    const at = bytes(root + path);
    const stat = unlessGone(() => lstatSync(at));
    if (!stat || stat.isDirectory()) continue;
    // Unlink a hard link instead. An update in place would change its other names, which may now be separate files on
    // the source.
    if (stat.nlink > 1) unlinkSync(at);
    else lutimesSync(at, STALE_TIME, STALE_TIME);
  }
  throw new Error("the connection was closed");
}
