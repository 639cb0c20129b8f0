import { randomBytes } from "node:crypto";
import {
  chmodSync,
  close,
  closeSync,
  constants,
  fstatSync,
  fsyncSync,
  mkdirSync,
  opendirSync,
  openSync,
  readFileSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { dirname } from "node:path";
import { errnoOf } from "../errors.ts";

/** Makes a directory with exactly this mode; one that is there gets it. */
export function makeDirectory(path: string, mode: number): void {
  mkdirSync(path, { recursive: true, mode });
  chmodSync(path, mode);
}

/** Of a directory, but for one name. Only its first names are read: users' may have millions. */
export function isEmptyDirectory(path: string, but?: string): boolean {
  using dir = opendirSync(path, { bufferSize: 2 });
  try {
    for (let entry = dir.readSync(); entry; entry = dir.readSync()) if (entry.name !== but) return false;
    return true;
  } catch (error) {
    // Where the file system does not tell an entry's kind Node looks at it, and finds none whose name is not UTF-8.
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

/** When it returns, names that came into the directory or went are so after power loss, too. */
export function syncDirectory(dir: string): void {
  const fd = openSync(dir, "r");
  try {
    fsyncSync(fd);
  } finally {
    closeSync(fd);
  }
}

/** Bytes of a file that takes the kernel longer to free than a turn: a gigabyte takes a second. */
const LARGE_FILE = 16 * 1024 * 1024;

/** Closes a file that may have been removed. Its last user frees it: a large one on another thread, which need not be waited for. */
export function closeLast(fd: number): Promise<void> | undefined {
  const { nlink, size } = fstatSync(fd);
  if (nlink === 0 && size > LARGE_FILE) return new Promise((resolve) => close(fd, () => resolve()));
  closeSync(fd);
  return undefined;
}

/** The file's text, or undefined when it is not there. */
export function readFileIfAny(path: string): string | undefined {
  try {
    return readFileSync(path, "utf8");
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return undefined;
    throw error;
  }
}

/** Whether two paths lead to one file or directory: a link or a mount is another spelling of the same place. */
export function isSameFile(a: string, b: string): boolean {
  try {
    const [one, other] = [statSync(a), statSync(b)];
    return one.dev === other.dev && one.ino === other.ino;
  } catch {
    return false;
  }
}

/**
 * A directory for unix sockets, however long its path is: a socket's address holds 107 bytes, and an open directory has a
 * short name. Listeners must be closed before it is, because they remove their socket by that name.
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

/** The bytes of an open file. It stays open, which a stream of Node's does not promise when something fails. */
export function* blocksOf(fd: number): Generator<Buffer> {
  for (let at = 0; ; ) {
    const block = Buffer.allocUnsafe(BLOCK);
    const got = readSync(fd, block, 0, BLOCK, at);
    if (got === 0) return;
    at += got;
    yield block.subarray(0, got);
  }
}
