/**
 * Bindings for the C library functions that Node lacks. Each takes microseconds and is safe to call on the event loop.
 */
import { getSystemErrorName } from "node:util";
import koffi from "koffi";
import { OVERLAY_ATTRIBUTES } from "../kernel/process/user-namespace.ts";

const libc = koffi.load("libc.so.6");
const c = {
  mkfifo: libc.func("int mkfifo(const char *path, unsigned int mode)"),
  llistxattr: libc.func("intptr_t llistxattr(const char *path, _Out_ uint8_t *names, size_t size)"),
  lsetxattr: libc.func(
    "int lsetxattr(const char *path, const char *name, const uint8_t *value, size_t size, int flags)",
  ),
  mknod: libc.func("int mknod(const char *path, unsigned int mode, uint64_t device)"),
  lgetxattr: libc.func("intptr_t lgetxattr(const char *path, const char *name, _Out_ uint8_t *value, size_t size)"),
  fsetxattr: libc.func("int fsetxattr(int fd, const char *name, const uint8_t *value, size_t size, int flags)"),
  utimensat: libc.func("int utimensat(int dir, const char *path, const int64_t *times, int flags)"),
  fcntl: libc.func("int fcntl(int fd, int command, int argument)"),
  syscall: libc.func("long syscall(long number, long first, long second, long third)"),
  statx: libc.func("int statx(int dir, const uint8_t *name, int flags, unsigned int wanted, uint8_t *found)"),
};

function check(result: number, what: string): void {
  if (result === 0) return;
  const errno = koffi.errno();
  const code = getSystemErrorName(-errno);
  throw Object.assign(new Error(`${code}: ${what}`), { code, errno });
}

/** A Buffer for names that are not valid UTF-8. */
type Path = string | Buffer;
const nulTerminated = (path: Path): Path => (typeof path === "string" ? path : Buffer.concat([path], path.length + 1));

export function mkfifo(path: string, mode = 0o600): void {
  check(c.mkfifo(path, mode), `mkfifo ${path}`);
}

const F_SETPIPE_SZ = 1031;

/** Returns whether the kernel allowed it. */
export const setPipeSize = (fd: number, bytes: number): boolean => c.fcntl(fd, F_SETPIPE_SZ, bytes) >= 0;

const SYS_SETRESUID = process.arch === "x64" ? 117 : 147;

/**
 * Changes the real user id, which grants no access, and returns whether the kernel allowed it. Unlike the C library's
 * function, the system call affects only this thread.
 */
export const setThreadRealUid = (uid: number): boolean => Number(c.syscall(SYS_SETRESUID, uid, -1, -1)) === 0;

/** The number of `getpid`, with the bit that selects the x32 ABI. */
const SYS_X32_GETPID = 0x40000000 + 39;

/** Makes a system call of the x32 ABI, and returns whether the kernel answers that it does not exist. */
export const isX32CallUnknown = (): boolean =>
  process.arch === "x64" && Number(c.syscall(SYS_X32_GETPID, 0, 0, 0)) < 0 && koffi.errno() === koffi.os.errno.ENOSYS;

/** The value of an extended attribute, one character per byte, or undefined where there is none. */
export function extendedAttribute(path: Path, name: string): string | undefined {
  const value = Buffer.alloc(256);
  const size = Number(c.lgetxattr(nulTerminated(path), name, value, value.length));
  return size < 0 ? undefined : value.toString("latin1", 0, size);
}

/** Sets an extended attribute of an open file. */
export function setExtendedAttribute(fd: number, name: string, value: Buffer): void {
  check(c.fsetxattr(fd, name, value, value.length, 0), `setxattr ${name}`);
}

/** The kernel's limit for a list of attribute names, and for one value. */
const scratch = Buffer.alloc(64 * 1024);

/** The names of a file's extended attributes, sorted; none on error. */
export function attributeNames(path: Path): string[] {
  const size = Number(c.llistxattr(nulTerminated(path), scratch, scratch.length));
  if (size <= 0) return [];
  const names = scratch.toString("utf8", 0, size - 1);
  return names.split("\0").sort();
}

/** Capabilities and `user.*` belong to a file. The others are the kernel's or the file system's. */
export const isCopiedAttribute = (name: string): boolean =>
  name === "security.capability" || (name.startsWith("user.") && !name.startsWith(OVERLAY_ATTRIBUTES));

/** The extended attributes that are copied with a file, sorted by name. */
export function copiedAttributes(path: Path, isCopied = isCopiedAttribute): { name: string; value: Buffer }[] {
  return attributeNames(path).flatMap((name) => {
    if (!isCopied(name)) return [];
    const length = Number(c.lgetxattr(nulTerminated(path), name, scratch, scratch.length));
    return length < 0 ? [] : { name, value: Buffer.from(scratch.subarray(0, length)) };
  });
}

export function copyAttributes(from: Path, to: Path, isCopied = isCopiedAttribute): void {
  for (const { name, value } of copiedAttributes(from, isCopied)) {
    check(c.lsetxattr(nulTerminated(to), name, value, value.length, 0), `setxattr ${name}`);
  }
}

/** Creates a device node or FIFO. */
export function makeNode(path: Path, mode: number, device: number): void {
  check(c.mknod(nulTerminated(path), mode, device), `mknod ${path}`);
}

export interface FileSize {
  /** Includes the file type bits. */
  readonly mode: number;
  readonly size: number;
  /** Set for a file with several hard links, and equal for all of them. */
  readonly inode?: string;
}

const AT_SYMLINK_NOFOLLOW = 0x100;
/**
 * STATX_TYPE, _NLINK, _INO and _SIZE, followed by offsets in `struct statx`, which are the same on all architectures.
 */
const STATX_MASK = 0x1 | 0x4 | 0x100 | 0x200;
const LINKS_AT = 16;
const MODE_AT = 28;
const INODE_AT = 32;
const SIZE_AT = 40;
const DEVICE_AT = 136;
const found = Buffer.alloc(256);
const fields = new DataView(found.buffer, found.byteOffset);
const entryName = Buffer.alloc(1024);

/**
 * Stats an entry of an open directory by its Latin-1 name; undefined on error. `lstat` takes twice as long, because it
 * resolves the whole path and allocates a dozen values.
 */
export function sizeAt(dir: number, name: string): FileSize | undefined {
  entryName[entryName.write(name, "latin1")] = 0;
  if (c.statx(dir, entryName, AT_SYMLINK_NOFOLLOW, STATX_MASK, found) !== 0) return undefined;
  const mode = fields.getUint16(MODE_AT, true);
  const size = fields.getUint32(SIZE_AT, true) + fields.getUint32(SIZE_AT + 4, true) * 2 ** 32;
  if (fields.getUint32(LINKS_AT, true) < 2) return { mode, size };
  return { mode, size, inode: `${fields.getBigUint64(DEVICE_AT, true)}:${fields.getBigUint64(INODE_AT, true)}` };
}

const AT_FDCWD = -100;
const NS_PER_SECOND = 1_000_000_000n;

/** Like `lutimes`, whose version in Node rounds to microseconds. */
export function setExactTimes(path: Path, atimeNs: bigint, mtimeNs: bigint): void {
  const times = [atimeNs, mtimeNs].flatMap((time) => {
    const fraction = ((time % NS_PER_SECOND) + NS_PER_SECOND) % NS_PER_SECOND;
    return [(time - fraction) / NS_PER_SECOND, fraction];
  });
  check(c.utimensat(AT_FDCWD, nulTerminated(path), BigInt64Array.from(times), AT_SYMLINK_NOFOLLOW), "utimensat");
}
