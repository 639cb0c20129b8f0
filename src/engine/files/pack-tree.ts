/**
 * Writes a directory tree as a tar archive. Every step is relative to an open directory, so a container cannot redirect
 * the walk with a symlink. A sandboxed subprocess cannot do this job, because a running container's mounts belong to
 * another mount namespace. As in Docker, times are in whole seconds.
 */
import type { Writable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { InputBudget } from "../../base/budget.ts";
import { createBulkYielder } from "../../base/bulk.ts";
import { errnoOf, invalid } from "../../base/errors.ts";
import { copiedAttributes } from "../../runtime/libc.ts";
import { displayPath, type Raw, raw } from "../../runtime/paths/byte-paths.ts";
import { closeSync, constants, fstatSync, listRawNames, readLater, readSync } from "../../runtime/paths/calls.ts";
import type { HeldFile } from "../../runtime/paths/held-file.ts";
import { BLOCK } from "../../runtime/tar/header.ts";
import { blockPadding, encodeTarHeader } from "../../runtime/tar/write.ts";

/** This also limits the number of open descriptors, because the walk holds one for each directory level. */
const MAX_PATH_BYTES = 16 << 10;
const MAX_LINK_TABLE_BYTES = 128 << 20;
const LINK_ENTRY_BYTES = 128;
const CHUNK_BYTES = 512 << 10;
/** Files up to this size are read synchronously, which is faster than a round trip to the thread pool. */
const SMALL_BYTES = 64 << 10;
/** The tar type flag of each file type. Sockets have none, and are skipped. */
const typeFlags = new Map([
  [constants.S_IFREG, "0"],
  [constants.S_IFLNK, "2"],
  [constants.S_IFCHR, "3"],
  [constants.S_IFBLK, "4"],
  [constants.S_IFDIR, "5"],
  [constants.S_IFIFO, "6"],
]);

export interface PackOptions {
  /** The entry to archive. The default is the directory itself. */
  readonly entry?: Raw;
  /** The entry's name in the archive. By default it is "./", and the names of its contents have no prefix. */
  readonly name?: Raw;
  /** The entry's subdirectories that are archived without their contents. */
  readonly emptied?: readonly Raw[];
}

/** Leaves `out` open. A file that vanishes meanwhile is left out, and one that shrinks is padded with zeros. */
export async function packTree(directory: HeldFile, out: Writable, options: PackOptions = {}): Promise<void> {
  const chunks = coalesce(archiveParts(directory, options));
  try {
    await pipeline(chunks, out, { end: false });
  } finally {
    // If the reader has left, the walk must end before the caller closes or unmounts the directory.
    await chunks.return();
  }
}

async function* coalesce(parts: AsyncIterable<Buffer>): AsyncGenerator<Buffer, void> {
  const waiting: Buffer[] = [];
  let size = 0;
  for await (const part of parts) {
    waiting.push(part);
    size += part.length;
    if (size < SMALL_BYTES) continue;
    yield waiting.length === 1 ? part : Buffer.concat(waiting);
    waiting.length = 0;
    size = 0;
  }
  yield Buffer.concat(waiting);
}

const asPrefix = (path: Raw): Raw => (path === "" || path === "/" ? path : raw`${path}/`);

async function* archiveParts(root: HeldFile, { entry = ".", name = "", emptied = [] }: PackOptions) {
  const maybeYield = createBulkYielder();
  const earlierPath = createLinkTable();
  const skipped = new Set(emptied.map((child) => asPrefix(name) + child));

  async function* visit(parent: HeldFile, child: Raw, path: Raw): AsyncGenerator<Buffer> {
    await maybeYield();
    if (path.length > MAX_PATH_BYTES) throw invalid(`a path is longer than ${MAX_PATH_BYTES} bytes`);
    try {
      using file = parent.child(child);
      const flag = file && typeFlags.get(file.stat.mode & constants.S_IFMT);
      if (!file || !flag) return;
      const { stat } = file;
      const linked = earlierPath(file, path);
      const size = stat.isFile() && linked === undefined ? stat.size : 0;
      const header = {
        flag: linked === undefined ? flag : "1",
        name: Buffer.from(stat.isDirectory() ? asPrefix(path || ".") : path, "latin1"),
        linkname: Buffer.from(linked ?? file.linkTarget() ?? "", "latin1"),
        mode: stat.mode & 0o7777,
        uid: stat.uid,
        gid: stat.gid,
        size,
        mtime: Math.floor(stat.mtimeMs / 1000),
        devmajor: (stat.rdev >>> 8) & 0xfff,
        devminor: (stat.rdev & 0xff) | ((stat.rdev >>> 12) & 0xfff00),
      };
      yield encodeTarHeader(header, copiedAttributes(parent.entry(child)));
      if (size > 0) yield* readContent(file, size);
      if (!stat.isDirectory() || skipped.has(path)) return;
      const names = await listRawNames(file.self).catch((error) =>
        errnoOf(error) === "ENOENT" ? [] : Promise.reject(error),
      );
      for (const next of names) yield* visit(file, next, raw`${asPrefix(path)}${next}`);
    } catch (error) {
      // Node's message names a path in /proc/self/fd, so show the path in the archive instead.
      if (!(error instanceof Error && "syscall" in error)) throw error;
      throw invalid(`failed to archive ${JSON.stringify(displayPath(path))}: ${error.message.split(",", 1)[0]}`);
    }
  }

  yield* visit(root, entry, name);
  yield Buffer.alloc(2 * BLOCK);
}

/** Returns a function that gives the path under which a file was archived before, if it is a hard link. */
function createLinkTable(): (file: HeldFile, path: Raw) => Raw | undefined {
  const paths = new Map<string, Raw>();
  const budget = new InputBudget(MAX_LINK_TABLE_BYTES, "too many hard links");
  return ({ fd, stat }, path) => {
    if (stat.nlink < 2 || stat.isDirectory()) return undefined;
    // overlayfs uses the high bits of inode numbers, which a double would round.
    const { dev, ino } = fstatSync(fd, { bigint: true });
    const earlier = paths.get(`${dev}:${ino}`);
    if (earlier === undefined && budget.trySpend(path.length + LINK_ENTRY_BYTES)) paths.set(`${dev}:${ino}`, path);
    return earlier;
  };
}

async function* readContent(file: HeldFile, size: number): AsyncGenerator<Buffer> {
  const fd = await file.openContent();
  try {
    for (let left = size; left > 0;) {
      const chunk = Buffer.allocUnsafe(Math.min(left, CHUNK_BYTES));
      const count =
        size <= SMALL_BYTES ? readSync(fd, chunk) : (await readLater(fd, chunk, 0, chunk.length, null)).bytesRead;
      const part = count > 0 ? chunk.subarray(0, count) : chunk.fill(0);
      left -= part.length;
      yield part;
    }
  } finally {
    closeSync(fd);
  }
  yield blockPadding(size);
}
