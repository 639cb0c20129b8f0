/** The few calls of the C library that Node lacks. Each takes microseconds and may be made on the main thread. */
import { getSystemErrorName } from "node:util";
import koffi from "koffi";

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
  statx: libc.func("int statx(int dir, const uint8_t *name, int flags, unsigned int wanted, uint8_t *found)"),
};

function check(result: number, what: string): void {
  if (result === 0) return;
  const errno = koffi.errno();
  const code = getSystemErrorName(-errno);
  throw Object.assign(new Error(`${code}: ${what}`), { code, errno });
}

export function mkfifo(path: string, mode = 0o600): void {
  check(c.mkfifo(path, mode), `mkfifo ${path}`);
}

/** The value of an extended attribute, one character per byte, or undefined where there is none. */
export function extendedAttribute(path: string, name: string): string | undefined {
  const value = Buffer.alloc(256);
  const size = Number(c.lgetxattr(path, name, value, value.length));
  return size < 0 ? undefined : value.toString("latin1", 0, size);
}

/** Sets an extended attribute of an open file. */
export function setExtendedAttribute(fd: number, name: string, value: Buffer): void {
  check(c.fsetxattr(fd, name, value, value.length, 0), `setxattr ${name}`);
}

const nameList = Buffer.alloc(64 * 1024);

/** Gives a file the capabilities and the users' own attributes of another. */
export function copyAttributes(from: string, to: string): void {
  const size = Number(c.llistxattr(from, nameList, nameList.length));
  if (size <= 0) return;
  for (const name of nameList.toString("utf8", 0, size).split("\0")) {
    if (name !== "security.capability" && !name.startsWith("user.")) continue;
    const value = Buffer.alloc(64 * 1024);
    const length = Number(c.lgetxattr(from, name, value, value.length));
    if (length >= 0) check(c.lsetxattr(to, name, value, length, 0), `setxattr ${name}`);
  }
}

/** A device, or a FIFO. */
export function makeNode(path: string | Buffer, mode: number, device: number): void {
  check(c.mknod(path.toString(), mode, device), `mknod ${path}`);
}

export interface FileSize {
  /** With the bits of its kind. */
  readonly mode: number;
  readonly size: number;
  /** Of a file with several names: the same for all of them. */
  readonly inode?: string;
}

const AT_SYMLINK_NOFOLLOW = 0x100;
/** STATX_TYPE, _NLINK, _INO and _SIZE, and places in `struct statx`, which is the same on all processors. */
const SIZE_WANTED = 0x1 | 0x4 | 0x100 | 0x200;
const [LINKS_AT, MODE_AT, INODE_AT, SIZE_AT, DEVICE_AT] = [16, 28, 32, 40, 136];
const found = Buffer.alloc(256);
const fields = new DataView(found.buffer, found.byteOffset);
const entryName = Buffer.alloc(1024);

/**
 * Of an entry of an open directory, whose name has one character per byte; undefined where it cannot be had. `lstat` takes
 * twice as long: it walks the whole path, and makes a dozen values.
 */
export function sizeAt(dir: number, name: string): FileSize | undefined {
  entryName[entryName.write(name, "latin1")] = 0;
  if (c.statx(dir, entryName, AT_SYMLINK_NOFOLLOW, SIZE_WANTED, found) !== 0) return undefined;
  const mode = fields.getUint16(MODE_AT, true);
  const size = fields.getUint32(SIZE_AT, true) + fields.getUint32(SIZE_AT + 4, true) * 2 ** 32;
  if (fields.getUint32(LINKS_AT, true) < 2) return { mode, size };
  return { mode, size, inode: `${fields.getBigUint64(DEVICE_AT, true)}:${fields.getBigUint64(INODE_AT, true)}` };
}
