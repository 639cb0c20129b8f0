/**
 * Extracts a tar archive into a container's root file system, for `docker cp`.
 *
 * The system's tar is unsafe here because it resolves symlinks on the host: if the container has link → /etc, the entry
 * "link/x" would be written to the host's /etc. This code opens each parent one component at a time inside the root
 * (`openInRoot`) and never follows a symlink in the last step. A container process that swaps a directory for a symlink
 * meanwhile (a TOCTOU race) gains nothing, so the container need not be frozen.
 *
 * File names are bytes and need not be UTF-8. In this file a path is a string with one character per byte (`Raw`).
 */
import type { Readable } from "node:stream";
import { conflict, errnoOf, invalid, messageOf, SkeinError } from "../../base/errors.ts";
import { isMountPoint, removeTree } from "../../base/storage/remove-tree.ts";
import { isCopiedAttribute, makeNode, setExtendedAttribute } from "../../runtime/libc.ts";
import { openTar, retainedNamesLimit, type TarEntry, type TarHeader } from "../../runtime/tar/read.ts";
import { openInRoot } from "../../runtime/paths/open-in-root.ts";
import {
  chmodSync,
  closeSync,
  constants,
  createExclusive,
  type EntryPath,
  fchmodSync,
  fchownSync,
  ftruncateSync,
  futimesSync,
  lchownSync,
  linkSync,
  lstatIfAny,
  lutimesSync,
  mkdirSync,
  openForReading,
  symlinkSync,
  writeSync,
} from "../../runtime/paths/calls.ts";
import { createYielder } from "../../base/yield.ts";
import { joinRaw, type Raw, rawOf, rawOfBytes, rawPath, splitRaw } from "../../runtime/paths/byte-paths.ts";
import type { HeldFile } from "../../runtime/paths/held-file.ts";

const { S_IFBLK, S_IFCHR, S_IFDIR, S_IFIFO, S_IFMT } = constants;

const bytes = (name: Raw): Buffer => Buffer.from(name, "latin1");
/** Formats a name for messages. */
const shownAs = (name: Raw): string => JSON.stringify(bytes(name).toString());

export interface ExtractOptions {
  /** The owner of all extracted files. Defaults to each entry's own. */
  readonly owner?: { readonly uid: number; readonly gid: number };
  /** Refuse to replace a directory with a file, or a file with a directory. */
  readonly noOverwriteDirNonDir?: boolean;
  /** The directory's name in messages. */
  readonly shown?: string;
}

/** Extracts below `dir`, a path inside `root`. Files written before an error remain, as in Docker. */
export async function extract(
  root: string,
  dir: string,
  archive: Readable,
  options: ExtractOptions = {},
): Promise<void> {
  // Fail before reading the archive if the directory does not exist.
  openInRoot(root, dir, options.shown === undefined ? {} : { shown: options.shown })[Symbol.dispose]();
  const extraction = new Extraction(root, dir, options);
  try {
    for await (const entry of openTar(archive)) await extraction.add(entry);
    await extraction.finish();
  } finally {
    extraction[Symbol.dispose]();
  }
}

class Extraction implements Disposable {
  readonly #root: string;
  readonly #dir: Raw;
  readonly #options: ExtractOptions;
  readonly #maybeYield = createYielder();
  /** Directories whose times are set last, because writing into a directory changes them. */
  readonly #dirs: { path: Raw; at: number }[] = [];
  readonly #retain = retainedNamesLimit();
  /** Caches the last opened parent: archives list their entries directory by directory. */
  #parent: { path: Raw; open: HeldFile } | undefined;

  constructor(root: string, dir: string, options: ExtractOptions) {
    this.#root = root;
    this.#dir = rawOf(dir);
    this.#options = options;
  }

  async add({ header, stream }: TarEntry): Promise<void> {
    await this.#maybeYield();
    const path = this.#inside(header.name, () => `invalid tar header: ${shownAs(rawOfBytes(header.name))} is outside`);
    try {
      if (path === ".") return;
      const entry = this.#entry(path);
      if (header.type === "file" || header.type === "contiguous-file") await this.#file(entry, path, header, stream);
      else this.#createSpecial(entry, path, header);
    } catch (error) {
      const code = errnoOf(error);
      if (error instanceof SkeinError || code === undefined) throw error;
      // Node's message has our /proc/self/fd path; show the user's path instead.
      const why = messageOf(error).replace(/^\w+: ([^,]*),[\s\S]*$/, "$1");
      throw new SkeinError("internal", `${bytes(rawPath.join(this.#dir, path)).toString()}: ${why}`, { cause: error });
    }
  }

  async finish(): Promise<void> {
    for (const { path, at } of this.#dirs.reverse()) {
      await this.#maybeYield();
      lutimesSync(this.#entry(path), at, at);
    }
  }

  #entry(path: Raw): EntryPath {
    return this.#parentOf(path).entry(rawPath.basename(path));
  }

  /** Normalizes an entry name relative to the target directory, and rejects one that escapes it. */
  #inside(name: Buffer, describe: () => string): Raw {
    const clean = rawPath.normalize(rawOfBytes(name));
    if (clean === ".." || clean.startsWith("../")) throw invalid(`${describe()} of ${shownAs(this.#dir)}`);
    return joinRaw(splitRaw(clean).filter(Boolean)) || ".";
  }

  #parentOf(path: Raw): HeldFile {
    const parent = rawPath.dirname(path);
    if (this.#parent?.path !== parent) {
      // The archive need not have entries for parent directories.
      const open = openInRoot(this.#root, bytes(rawPath.join(this.#dir, parent)), { make: true });
      this[Symbol.dispose]();
      this.#parent = { path: parent, open };
    }
    return this.#parent.open;
  }

  /** Removes an existing file at the entry's path, unless both are directories. */
  #removeExisting(entry: EntryPath, path: Raw, { type }: TarHeader): void {
    const existing = lstatIfAny(entry);
    if (!existing) return;
    const directory = type === "directory";
    if (existing.isDirectory() && directory) return;
    const { noOverwriteDirNonDir } = this.#options;
    const shown = shownAs(rawPath.join(this.#dir, path));
    const dest = shownAs(this.#dir);
    if (noOverwriteDirNonDir && existing.isDirectory()) {
      throw invalid(`cannot overwrite directory ${shown} with non-directory ${dest}`);
    }
    if (noOverwriteDirNonDir && directory) {
      throw invalid(`cannot overwrite non-directory ${shown} with directory ${dest}`);
    }
    const place = bytes(rawPath.join(this.#dir, path)).toString();
    // Refuse to replace a mount point. Removing it would detach the mount from a running container, and after the next
    // start the mount would hide the copied file.
    if (isMountPoint(entry, this.#parentOf(path).fd)) {
      throw conflict(`cannot overwrite ${shown}: ${place}: something is mounted there`);
    }
    try {
      removeTree(entry);
    } catch (error) {
      // The message has our /proc/self/fd path; show the user's path instead.
      const why = messageOf(error).replace(/^.*\/proc\/self\/fd\/\d+\/[^/:]*/, () => place);
      throw conflict(`cannot overwrite ${shown}: ${why}`);
    }
  }

  async #file(entry: EntryPath, path: Raw, header: TarHeader, stream: TarEntry["stream"]): Promise<void> {
    const { uid, gid } = this.#options.owner ?? header;
    const fd = this.#create(entry, path, header);
    try {
      await writeFile(fd, header, stream);
      // The order matters: chown clears setuid bits and capabilities.
      fchownSync(fd, uid, gid);
      fchmodSync(fd, header.mode & 0o7777);
      setAttributes(fd, header);
      futimesSync(fd, timeOf(header), timeOf(header));
    } finally {
      closeSync(fd);
    }
  }

  /** Creates the file optimistically. It rarely exists, and a stat first would search each image layer twice. */
  #create(entry: EntryPath, path: Raw, header: TarHeader): number {
    const create = () => createExclusive(entry, 0o600);
    try {
      return create();
    } catch (error) {
      if (errnoOf(error) !== "EEXIST") throw error;
      this.#removeExisting(entry, path, header);
      return create();
    }
  }

  /** Creates any entry other than a regular file. */
  #createSpecial(entry: EntryPath, path: Raw, header: TarHeader): void {
    this.#removeExisting(entry, path, header);
    const { uid, gid } = this.#options.owner ?? header;
    const mode = header.mode & 0o7777;
    const at = timeOf(header);
    switch (header.type) {
      case "directory": {
        if (!lstatIfAny(entry)) mkdirSync(entry, 0o700);
        using directory = this.#holdCreated(path, S_IFDIR);
        const fd = openForReading(directory.self);
        try {
          fchownSync(fd, uid, gid);
          fchmodSync(fd, mode);
          setAttributes(fd, header);
        } finally {
          closeSync(fd);
        }
        this.#retain(header.name.length);
        this.#dirs.push({ path, at });
        return;
      }
      case "symlink":
        symlinkSync(header.linkname, entry);
        break;
      case "link": {
        const names = `${shownAs(rawOfBytes(header.name))} -> ${shownAs(rawOfBytes(header.linkname))}`;
        const target = this.#inside(header.linkname, () => `invalid hardlink ${names}: outside`);
        using from = openInRoot(this.#root, bytes(rawPath.join(this.#dir, rawPath.dirname(target))));
        linkSync(from.entry(rawPath.basename(target)), entry);
        return;
      }
      case "character-device":
      case "block-device":
      case "fifo": {
        const format = { fifo: S_IFIFO, "block-device": S_IFBLK, "character-device": S_IFCHR }[header.type];
        makeNode(entry, format, deviceNumber(header));
        using node = this.#holdCreated(path, format);
        chmodSync(node.self, mode);
        break;
      }
      default:
        throw invalid(`${header.name.toString()}: unhandled tar header type`);
    }
    lchownSync(entry, uid, gid);
    lutimesSync(entry, at, at);
  }

  /** Opens an entry that was just created, unless the container has replaced it with another type of file. */
  #holdCreated(path: Raw, format: number): HeldFile {
    const file = this.#parentOf(path).child(rawPath.basename(path));
    if (file && (file.stat.mode & S_IFMT) === format) return file;
    file?.[Symbol.dispose]();
    throw conflict(`${shownAs(rawPath.join(this.#dir, path))} was replaced during the copy`);
  }

  [Symbol.dispose](): void {
    this.#parent?.open[Symbol.dispose]();
    this.#parent = undefined;
  }
}

/** Encodes a device number as makedev(3) does, within the kernel's 12 and 20 bits. */
const deviceNumber = ({ devmajor, devminor }: TarHeader): number =>
  (((devminor & ~0xff) << 12) | ((devmajor & 0xfff) << 8) | (devminor & 0xff)) >>> 0;

/** Writes a file's content. For a sparse file, writes only the data segments. */
async function writeFile(fd: number, { pieces, size }: TarHeader, stream: TarEntry["stream"]): Promise<void> {
  const rest = pieces?.toReversed();
  let piece = rest?.pop();
  let written = 0;
  for await (const chunk of stream) {
    for (let done = 0; done < chunk.length;) {
      const length = piece ? Math.min(piece.length - written, chunk.length - done) : chunk.length - done;
      const count = writeSync(fd, chunk, done, length, piece ? piece.offset + written : null);
      done += count;
      written += count;
      if (piece && written === piece.length) {
        piece = rest?.pop();
        written = 0;
      }
    }
  }
  if (pieces) ftruncateSync(fd, size);
}

function setAttributes(fd: number, { xattrs }: TarHeader): void {
  for (const [name, value] of xattrs) {
    try {
      if (isCopiedAttribute(name)) setExtendedAttribute(fd, name, value);
    } catch (error) {
      // Ignored as in Docker: not every file system supports extended attributes.
      if (errnoOf(error) !== "ENOTSUP" && errnoOf(error) !== "EOPNOTSUPP") throw error;
    }
  }
}

/** The modification time in seconds since the epoch. Earlier times are clamped to 0. */
const timeOf = ({ mtime }: TarHeader): number => Math.max(0, mtime);
