/** Helpers for files and directories: atomic replacement, syncing to disk, and reads that tolerate a missing file. */
import { randomBytes } from "node:crypto";
import {
  chmodSync,
  close,
  closeSync,
  constants,
  existsSync,
  fstatSync,
  fsyncSync,
  lstatSync,
  mkdirSync,
  opendirSync,
  openSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  readSync,
  realpathSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { basename, dirname, join, resolve } from "node:path";
import { errnoOf } from "../errors.ts";

/** File systems store times with a granularity of up to two seconds. */
export const TIME_MARGIN_MS = 2_000;

/** Whether a write has failed because the file system or a quota is full. */
export const isOutOfSpace = (error: unknown): boolean => ["ENOSPC", "EDQUOT"].includes(errnoOf(error) ?? "");

/** Creates a directory with exactly this mode, or sets the mode of an existing one. */
export function makeDirectory(path: string, mode: number): void {
  mkdirSync(path, { recursive: true, mode });
  chmodSync(path, mode);
}

/**
 * Whether a directory is empty, ignoring entries that match `but`. Reads only the first entries, since a user's directory may
 * have millions.
 */
export function isEmptyDirectory(path: string, but?: RegExp): boolean {
  using dir = opendirSync(path, { bufferSize: 2 });
  try {
    for (let entry = dir.readSync(); entry; entry = dir.readSync()) if (!but?.test(entry.name)) return false;
    return true;
  } catch (error) {
    // If the file system reports no d_type, Node calls lstat on the entry, which fails for a name that is not UTF-8.
    if (errnoOf(error) === "ENOENT") return false;
    throw error;
  }
}

/** The suffix of a `PendingFile`'s temporary file, which a killed process leaves behind. */
export const TEMPORARY_SUFFIX = ".tmp";

/** A temporary file next to `path` that replaces it atomically, by rename(2). Disposal removes it unless it was committed. */
export class PendingFile implements Disposable {
  readonly fd: number;
  readonly #path: string;
  readonly #temporary: string;
  #closed = false;
  #committed = false;

  constructor(path: string, mode = 0o600) {
    this.#path = path;
    this.#temporary = `${path}.${randomBytes(4).toString("hex")}${TEMPORARY_SUFFIX}`;
    this.fd = openSync(this.#temporary, "wx", mode);
  }

  /** Closes the file before renaming it, because a program that is open for writing cannot be executed (ETXTBSY). */
  commit(): void {
    this.#close();
    renameSync(this.#temporary, this.#path);
    this.#committed = true;
  }

  [Symbol.dispose](): void {
    if (this.#committed) return;
    try {
      this.#close();
    } finally {
      rmSync(this.#temporary, { force: true });
    }
  }

  #close(): void {
    if (this.#closed) return;
    this.#closed = true;
    closeSync(this.fd);
  }
}

/**
 * Replaces a file in an existing directory atomically, without fsync. The file is complete even if the process is killed,
 * but may be empty after a power loss.
 */
export function replaceFile(path: string, content: string | Uint8Array, mode = 0o600): void {
  using file = new PendingFile(path, mode);
  writeFileSync(file.fd, content);
  file.commit();
}

/** Like `replaceFile`, but creates the directory first. */
export function writeFileAtomicNoSync(path: string, content: string | Uint8Array, mode = 0o600): void {
  mkdirSync(dirname(path), { recursive: true });
  replaceFile(path, content, mode);
}

/** Replaces a file atomically and durably: after a power loss it has either the old or the new content. */
export function writeFileAtomic(path: string, content: string | Uint8Array, mode = 0o600): void {
  mkdirSync(dirname(path), { recursive: true });
  using file = new PendingFile(path, mode);
  writeFileSync(file.fd, content);
  fsyncSync(file.fd);
  file.commit();
  syncDirectory(dirname(path));
}

/** Syncs a directory, so that created and removed entries survive a power loss. */
export function syncDirectory(dir: string): void {
  const fd = openSync(dir, "r");
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** Syncs a file, or a directory with all its files, that another program has written. */
export function syncTree(path: string): void {
  const entries = statSync(path).isDirectory() ? readdirSync(path, { withFileTypes: true }) : [];
  for (const entry of entries) if (entry.isFile() || entry.isDirectory()) syncTree(join(path, entry.name));
  syncDirectory(path);
}

/** Freeing a file above this size would block the event loop noticeably: a gigabyte takes a second. */
const LARGE_FILE = 16 * 1024 * 1024;

/**
 * Closes a file that may have been unlinked. The last close frees its blocks, so a large file is closed on a pool
 * thread. The caller need not await that.
 */
export function closeLast(fd: number): Promise<void> | undefined {
  const { nlink, size } = fstatSync(fd);
  if (nlink === 0 && size > LARGE_FILE) return new Promise((resolve) => close(fd, () => resolve()));
  closeSync(fd);
  return undefined;
}

/** Returns the file's text, or undefined if it does not exist. */
export function readFileIfAny(path: string): string | undefined {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return undefined;
    throw error;
  }
}

/** Resolves the symbolic links in a path, including dangling links. The last parts of the path need not exist. */
export function realPath(path: string, linksLeft = 40): string {
  if (existsSync(path)) return realpathSync(path);
  const own = join(realPath(dirname(path), linksLeft), basename(path));
  const isLink = isDirectory(dirname(own)) && lstatSync(own, { throwIfNoEntry: false })?.isSymbolicLink();
  return isLink && linksLeft > 0 ? realPath(resolve(dirname(own), readlinkSync(own)), linksLeft - 1) : own;
}

export const isDirectory = (path: string): boolean => existsSync(path) && statSync(path).isDirectory();

/** Whether two paths refer to the same inode, for example through a link or a bind mount. */
export function isSameFile(a: string, b: string): boolean {
  try {
    const statA = statSync(a);
    const statB = statSync(b);
    return statA.dev === statB.dev && statA.ino === statB.ino;
  } catch {
    return false;
  }
}

/**
 * Gives short paths to unix sockets in a directory of any path length, through /proc/self/fd; a socket address holds
 * only 107 bytes. Close listeners before disposing of it, because they unlink their socket by that path.
 */
export class SocketDirectory implements Disposable {
  readonly #fd: number;

  constructor(dir: string) {
    this.#fd = openSync(dir, constants.O_RDONLY | constants.O_DIRECTORY);
  }

  path(name: string): string {
    return `/proc/self/fd/${this.#fd}/${name}`;
  }

  [Symbol.dispose](): void {
    closeSync(this.#fd);
  }
}

const BLOCK = 256 * 1024;

/** Reads an open file in blocks and leaves it open, which a Node stream does not guarantee after an error. */
export function* blocksOf(fd: number): Generator<Buffer> {
  for (let at = 0; ;) {
    const block = Buffer.allocUnsafe(BLOCK);
    const got = readSync(fd, block, 0, BLOCK, at);
    if (got === 0) return;
    at += got;
    yield block.subarray(0, got);
  }
}

/** The entries of a directory; none if it does not exist. */
export function namesIn(dir: string): string[] {
  try {
    return readdirSync(dir);
  } catch (error) {
    if (["ENOENT", "ENOTDIR"].includes(errnoOf(error) ?? "")) return [];
    throw error;
  }
}

/** The file's text, or "" if it cannot be read: a process or a cgroup may be gone at any time. */
export function readText(path: string): string {
  try {
    return readFileSync(path, "utf8");
  } catch {
    return "";
  }
}
