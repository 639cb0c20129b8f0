/**
 * A local mirror of a client's directory. `index` records each file's metadata, so unchanged files are not transferred
 * again. The index is deleted while the mirror changes and is only valid for the boot that wrote it, so neither a crash
 * nor lost page cache can leave a file that disagrees with it.
 */
import { createHash, type Hash } from "node:crypto";
import { join } from "node:path";
import { errnoOf, invalid } from "../../../base/errors.ts";
import { writeFileAtomicNoSync } from "../../../base/storage/file.ts";
import { removeTree } from "../../../base/storage/remove-tree.ts";
import { bootId } from "../../../base/time/boot-time.ts";
import { isCopiedAttribute, makeNode, setExtendedAttribute } from "../../../runtime/libc.ts";
import {
  displayPath,
  settledPath,
  type Raw,
  raw,
  rawOf,
  sliceRaw,
  trustedPath,
} from "../../../runtime/paths/byte-paths.ts";
import type { FileStat, Receiver } from "./transfer.ts";
import {
  chmodSync,
  closeSync,
  createExclusive,
  fchmodSync,
  futimesSync,
  linkSync,
  lstatIfAny,
  lstatSync,
  lutimesSync,
  mkdirSync,
  mkdirWithParents,
  readFileSync,
  renameSync,
  type SettledPath,
  symlinkSync,
  unlinkSync,
  writeLater,
  writeSync,
} from "../../../runtime/paths/calls.ts";

/** The index format. Mirrors of other versions are discarded: version 1 may have mount points that its index omits. */
const VERSION = 2;
/** Smaller files are written synchronously once complete; larger ones are written in chunks on the thread pool. */
const CHUNK_BYTES = 1024 * 1024;

async function writeWhole(fd: number, bytes: Buffer): Promise<void> {
  for (let done = 0; done < bytes.length;) done += (await writeLater(fd, bytes, done)).bytesWritten;
}

interface Entry {
  /** The file's metadata as a string. Equal strings mean that the file is unchanged. */
  readonly summary: string;
  readonly directory: boolean;
  digest?: string;
}

interface Incoming {
  readonly file: FileStat;
  readonly entry: Entry;
  readonly hash: Hash;
  /** Write buffer; its first `waiting` bytes are not written yet. */
  room: Buffer | undefined;
  waiting: number;
  fd: number | undefined;
}

export class ContextCopy implements Receiver {
  /** The directory that contains the files. */
  readonly files: string;
  readonly #index: string;
  readonly #temporary: string;
  readonly #before: Map<Raw, Entry>;
  readonly #now = new Map<Raw, Entry>();
  readonly #incoming = new Map<number, Incoming>();
  readonly #directories: FileStat[] = [];
  readonly #links: FileStat[] = [];
  /** Buffer pool. Allocating a buffer of this size for each file would trigger garbage collections. */
  readonly #bufferPool: Buffer[] = [];
  /** The write in flight while the next chunk arrives. */
  #writing: Promise<void> | undefined;
  readonly onProgress: (bytes: number) => void;

  constructor(dir: string, onProgress: (bytes: number) => void) {
    this.files = join(dir, "files");
    this.#index = join(dir, "index");
    this.#temporary = join(dir, "new");
    this.onProgress = onProgress;
    this.#before = this.#load();
    // A daemon that was killed may have left temporary files.
    removeTree(this.#temporary);
    mkdirWithParents(trustedPath(this.#temporary), 0o700);
    if (this.#before.size === 0) removeTree(this.files);
    mkdirWithParents(trustedPath(this.files), 0o700);
    // Steps may mount this directory as any user.
    chmodSync(trustedPath(this.files), 0o755);
    try {
      unlinkSync(trustedPath(this.#index));
    } catch (error) {
      if (errnoOf(error) !== "ENOENT") throw error;
    }
  }

  #load(): Map<Raw, Entry> {
    try {
      const [head = "", ...lines] = readFileSync(trustedPath(this.#index)).toString().split("\n");
      if (head !== `${VERSION} ${bootId()}`) return new Map();
      return new Map(
        lines.filter(Boolean).map((line) => {
          const [path, summary, directory, digest]: [Raw, string, boolean, string?] = JSON.parse(line);
          return [path, { summary, directory, ...(digest && { digest }) }];
        }),
      );
    } catch {
      return new Map();
    }
  }

  digestOf(path: Raw): string | undefined {
    return this.#now.get(path)?.digest;
  }

  onStat(file: FileStat, id: number): boolean {
    const { path, kind } = file;
    const old = this.#before.get(path);
    const entry: Entry = { summary: summaryOf(file), directory: kind === "directory" };
    this.#now.set(path, entry);
    this.#before.delete(path);
    if (old?.summary === entry.summary) {
      if (old.digest !== undefined) entry.digest = old.digest;
      // Hard links are created after their targets.
      if (kind === "file" && file.link !== "") this.#links.push(file);
      if (kind === "directory") this.#directories.push(file);
      return false;
    }
    if (old && !(old.directory && entry.directory)) this.#remove(path, old);
    const at = this.#at(path);
    if (kind === "file") {
      if (file.link !== "") this.#links.push(file);
      else
        this.#incoming.set(id, { file, entry, hash: createHash("sha256"), room: undefined, waiting: 0, fd: undefined });
      return file.link === "";
    }
    if (kind === "directory") {
      if (!old?.directory) mkdirSync(at, 0o700);
      this.#directories.push(file);
      return false;
    }
    if (kind === "symlink") symlinkSync(settledPath(file.link), at);
    else {
      const { major, minor } = file.device;
      makeNode(at, file.mode | formats[kind], ((minor & ~0xff) << 12) | (major << 8) | (minor & 0xff));
      chmodSync(at, file.mode);
    }
    const time = secondsOf(file);
    lutimesSync(at, time, time);
    return false;
  }

  data(id: number, bytes: Uint8Array): Promise<void> | undefined {
    const incoming = this.#get(id);
    incoming.hash.update(bytes);
    const rest = this.#buffer(incoming, bytes);
    return incoming.waiting < CHUNK_BYTES ? undefined : this.#pieces(id, incoming, rest);
  }

  /** Buffers the bytes and returns those that did not fit. */
  #buffer(incoming: Incoming, bytes: Uint8Array): Uint8Array {
    incoming.room ??= this.#bufferPool.pop() ?? Buffer.allocUnsafeSlow(CHUNK_BYTES);
    const taken = bytes.subarray(0, CHUNK_BYTES - incoming.waiting);
    incoming.room.set(taken, incoming.waiting);
    incoming.waiting += taken.length;
    return bytes.subarray(taken.length);
  }

  async #pieces(id: number, incoming: Incoming, bytes: Uint8Array): Promise<void> {
    for (let rest = bytes; incoming.waiting === CHUNK_BYTES; rest = this.#buffer(incoming, rest)) {
      await this.#write(id, incoming);
    }
  }

  /** Resolves when the previous chunk is written, so that the next one can arrive during this write. */
  async #write(id: number, incoming: Incoming): Promise<void> {
    const { room, waiting } = incoming;
    if (!room) return;
    incoming.room = undefined;
    incoming.waiting = 0;
    incoming.fd ??= createExclusive(this.#temporaryOf(id), 0o600);
    await this.#writing;
    this.#writing = writeWhole(incoming.fd, room.subarray(0, waiting)).finally(() => this.#bufferPool.push(room));
    this.#writing.catch(() => {});
  }

  end(id: number): Promise<void> | undefined {
    const incoming = this.#get(id);
    if (incoming.fd !== undefined) return this.#last(id, incoming);
    incoming.fd = createExclusive(this.#temporaryOf(id), 0o600);
    const { room, waiting } = incoming;
    for (let done = 0; room && done < waiting;) done += writeSync(incoming.fd, room, done, waiting - done);
    if (room) this.#bufferPool.push(room);
    this.#complete(id, incoming);
    return undefined;
  }

  async #last(id: number, incoming: Incoming): Promise<void> {
    await this.#write(id, incoming);
    await this.#writing;
    this.#complete(id, incoming);
  }

  #complete(id: number, { file, entry, hash, fd = -1 }: Incoming): void {
    fchmodSync(fd, file.mode);
    for (const [name, value] of Object.entries(file.attributes)) setAttribute(fd, name, value);
    const time = secondsOf(file);
    futimesSync(fd, time, time);
    this.#incoming.delete(id);
    closeSync(fd);
    entry.digest = `sha256:${hash.digest("hex")}`;
    renameSync(this.#temporaryOf(id), this.#at(file.path));
  }

  #get(id: number): Incoming {
    const incoming = this.#incoming.get(id);
    if (!incoming) throw invalid(`invalid file request ${id}`);
    return incoming;
  }

  /** Removes files that the client no longer has, applies what had to wait for file contents, and writes the index. */
  finish(): void {
    for (const [path, entry] of this.#before) if (!this.#goneWithParent(path)) this.#remove(path, entry);
    for (const { path, link } of this.#links) {
      if (!this.#now.has(link))
        throw invalid(`invalid hard link: ${JSON.stringify(displayPath(link))} is not in the context`);
      const from = this.#at(link);
      const to = this.#at(path);
      const there = lstatIfAny(to);
      if (there?.ino !== lstatSync(from).ino) {
        if (there) unlinkSync(to);
        linkSync(from, to);
      }
      const entry = this.#now.get(path);
      const digest = this.#now.get(link)?.digest;
      if (entry && digest !== undefined) entry.digest = digest;
    }
    for (const file of this.#directories.reverse()) {
      const at = this.#at(file.path);
      chmodSync(at, file.mode);
      const time = secondsOf(file);
      lutimesSync(at, time, time);
    }
    const lines = [...this.#now].map(([path, { summary, directory, digest }]) =>
      JSON.stringify([path, summary, directory, ...(digest ? [digest] : [])]),
    );
    writeFileAtomicNoSync(this.#index, [`${VERSION} ${bootId()}`, ...lines].join("\n"));
  }

  /**
   * Closes all files after a failure. Each file is complete or absent, and the next build requests everything again.
   */
  async abandon(): Promise<void> {
    await this.#writing?.catch(() => {});
    for (const { fd } of this.#incoming.values()) if (fd !== undefined) closeSync(fd);
    this.#incoming.clear();
    removeTree(this.#temporary);
  }

  /**
   * Locates a path in the mirror. It cannot escape, because `receiveFiles` has checked that its parents are
   * directories.
   */
  #at(path: Raw): SettledPath {
    return settledPath(raw`${rawOf(this.files)}/${path}`);
  }

  #temporaryOf(id: number): SettledPath {
    return trustedPath(join(this.#temporary, String(id)));
  }

  #goneWithParent(path: Raw): boolean {
    const slash = path.lastIndexOf("/");
    return slash > 0 && !this.#now.get(sliceRaw(path, 0, slash))?.directory;
  }

  #remove(path: Raw, { directory }: Entry): void {
    const at = this.#at(path);
    if (directory) removeTree(at);
    else unlinkSync(at);
  }
}

const formats = {
  fifo: 0o010000,
  "character-device": 0o020000,
  "block-device": 0o060000,
} as const;

const secondsOf = ({ modified }: FileStat): number => Number(modified) / 1e9;

function summaryOf({ kind, mode, size, modified, link, device, attributes }: FileStat): string {
  const extra = Object.entries(attributes).map(([name, value]) => [name, Buffer.from(value).toString("base64")]);
  // A directory's mtime changes with its entries and is irrelevant to the build.
  const time = kind === "directory" ? "" : String(modified);
  return JSON.stringify([kind, mode, size, time, link, device.major, device.minor, ...extra.sort()]);
}

function setAttribute(fd: number, name: string, value: Uint8Array): void {
  if (!isCopiedAttribute(name)) return;
  try {
    setExtendedAttribute(fd, name, Buffer.from(value));
  } catch (error) {
    // As in Docker, ignore file systems without extended attributes.
    if (errnoOf(error) !== "ENOTSUP" && errnoOf(error) !== "EOPNOTSUPP") throw error;
  }
}
