/**
 * Reads a tar stream, compressed or not, as a sequence of entries. A malformed archive is reported as invalid input.
 */
import { pipeline, Readable } from "node:stream";
import { setImmediate as nextTurn } from "node:timers/promises";
import { createGunzip, createZstdDecompress } from "node:zlib";
import { createBulkYielder, paced } from "../../base/bulk.ts";
import { errnoOf, invalid, messageOf, SkeinError } from "../../base/errors.ts";
import { sniff } from "../images/sniff.ts";
import { Bytes } from "./bytes.ts";
import { BLOCK, type EntryType, type RawHeader, readHeader, beforeNul, entryTypeOf } from "./header.ts";
import { type PaxRecord, paxNumber, paxRecords } from "./pax.ts";
import { checked, leadingPieces, oldSparse, type SparsePiece, recordedPieces } from "./sparse.ts";
import { InputBudget } from "../../base/budget.ts";

/** An entry's header, with its extended headers applied. */
export interface TarHeader extends Omit<RawHeader, "flag"> {
  /** Undefined for unknown types. */
  readonly type: EntryType | undefined;
  /** Extended attributes. */
  readonly xattrs: ReadonlyMap<string, Buffer>;
  /** The data extents of a sparse file. The stream contains them back to back. */
  readonly pieces: readonly SparsePiece[] | undefined;
}

export interface TarEntry {
  readonly header: TarHeader;
  readonly stream: AsyncIterable<Uint8Array>;
}

/** Limits the memory that long names and extended headers can use. */
const MAX_EXTENSION = 4 * 1024 * 1024;
/** Global headers stay in memory and apply to every later entry. `git archive` writes one of 52 bytes. */
const MAX_GLOBAL_HEADERS = 1024 * 1024;
const MAX_NAME = 64 * 1024;
const MAX_RETAINED_NAMES = 128 * 1024 * 1024;
/** The memory that a remembered entry takes apart from its name. */
const ENTRY_BYTES = 128;
const SMALL_CHUNK = 16 * 1024;
const XATTR = "SCHILY.xattr.";

/** Returns a function that a reader calls with the length of each name that it keeps until the end of the archive. */
export function retainedNamesLimit(): (length: number) => void {
  const budget = new InputBudget(MAX_RETAINED_NAMES, "invalid archive: its list of entries is too large");
  return (length) => budget.spend(length + ENTRY_BYTES);
}

/** Yields entries in archive order. An entry that is not read before the next one is skipped. */
export async function* openTar(archive: Readable): AsyncGenerator<TarEntry> {
  const bytes = new Bytes(paced(await unpacked(archive)));
  try {
    yield* entries(bytes);
    // Drain the data after the end marker, because the sender blocks until it is read.
    while (await bytes.some(BLOCK * 128));
  } catch (error) {
    throw blame(error);
  } finally {
    await bytes.close();
  }
}

/**
 * The Docker CLI sends each header, file and padding as a separate chunk. Yielding to the event loop lets them
 * coalesce.
 */
async function* gathered(archive: Readable): AsyncGenerator<Uint8Array> {
  for await (const chunk of archive) {
    yield chunk;
    if (chunk.length < SMALL_CHUNK) await nextTurn();
  }
}

async function unpacked(archive: Readable): Promise<AsyncIterable<Uint8Array>> {
  const { kind, stream } = await sniff(gathered(archive));
  if (kind === "none") return stream;
  const unpack = kind === "gzip" ? createGunzip() : kind === "zstd" ? createZstdDecompress() : undefined;
  if (!unpack) throw invalid(`the archive is compressed with ${kind}, which is not supported`);
  // The pipeline propagates source errors to the reader.
  pipeline(Readable.from(stream), unpack, () => {});
  return unpack;
}

async function* entries(bytes: Bytes): AsyncGenerator<TarEntry> {
  let common: PaxRecord[] = [];
  const globalHeaders = new InputBudget(MAX_GLOBAL_HEADERS, "invalid archive: its global headers are too large");
  let own: PaxRecord[] = [];
  let longName: Buffer | undefined;
  let longLink: Buffer | undefined;
  const maybeYield = createBulkYielder();
  for (;;) {
    // One chunk can hold a hundred small files.
    await maybeYield();
    const block = await bytes.exactly(BLOCK);
    const raw = block && readHeader(block);
    if (!block || !raw) return;
    if ("xgLK".includes(raw.flag)) {
      if (raw.size > MAX_EXTENSION) throw invalid("invalid tar header: too long");
      if (raw.flag === "g") globalHeaders.spend(raw.size);
      const data = (await must(bytes, padded(raw.size))).subarray(0, raw.size);
      if (raw.flag === "x") own = paxRecords(data);
      else if (raw.flag === "g") common = [...common, ...paxRecords(data)].slice(-1_000);
      else if (raw.flag === "L") longName = Buffer.from(beforeNul(data));
      else longLink = Buffer.from(beforeNul(data));
      continue;
    }
    const records = [...common, ...own];
    const named = { ...raw, name: longName ?? raw.name, linkname: longLink ?? raw.linkname };
    own = [];
    longName = undefined;
    longLink = undefined;
    const { header, data, padding } = await entry(bytes, named, block, records);
    yield { header, stream: data };
    while (data.left > 0) await data.next();
    // The Docker CLI omits the final padding in the context of `build -f -`.
    if (padding > 0) await bytes.exactly(padding);
  }
}

async function entry(
  bytes: Bytes,
  raw: RawHeader,
  block: Buffer,
  records: readonly PaxRecord[],
): Promise<{ header: TarHeader; data: Data; padding: number }> {
  const pax = new Map(records);
  const type = entryTypeOf(raw.flag, pax.get("path") ?? raw.name);
  const declaredSize = paxNumber(pax, "size") ?? raw.size;
  if (declaredSize < 0 || !Number.isInteger(declaredSize)) throw invalid("invalid tar header: size is out of range");
  // Only files have data, whatever size a link or directory declares.
  const data = type === undefined || type === "file" || type === "contiguous-file" ? declaredSize : 0;
  const mayHaveHoles = type === "file" && (raw.flag === "S" || records.length > 0);
  const holes = mayHaveHoles ? await holesOf(bytes, raw, block, records, pax, data) : undefined;
  const header: TarHeader = {
    type,
    name: nonEmpty(pax.get("GNU.sparse.name")) ?? nonEmpty(pax.get("path")) ?? raw.name,
    linkname: nonEmpty(pax.get("linkpath")) ?? raw.linkname,
    mode: raw.mode,
    uid: paxNumber(pax, "uid") ?? raw.uid,
    gid: paxNumber(pax, "gid") ?? raw.gid,
    size: holes?.size ?? data,
    mtime: paxNumber(pax, "mtime") ?? raw.mtime,
    devmajor: raw.devmajor,
    devminor: raw.devminor,
    xattrs: new Map(
      [...pax].flatMap(([key, value]) => (key.startsWith(XATTR) ? [[key.slice(XATTR.length), value] as const] : [])),
    ),
    pieces: holes?.pieces,
  };
  if (Math.max(header.name.length, header.linkname.length) > MAX_NAME)
    throw invalid("invalid tar header: a name is too long");
  if (header.name.includes(0) || header.linkname.includes(0)) throw invalid("invalid tar header: a name has a NUL");
  return { header, data: new Data(bytes, data - (holes?.taken ?? 0)), padding: padded(data) - data };
}

/** An entry's data. This is a class because creating and running a generator takes longer than writing a small file. */
class Data implements AsyncIterableIterator<Uint8Array> {
  readonly #bytes: Bytes;
  left: number;

  constructor(bytes: Bytes, length: number) {
    this.#bytes = bytes;
    this.left = length;
  }

  async next(): Promise<IteratorResult<Uint8Array, undefined>> {
    if (this.left <= 0) return { done: true, value: undefined };
    try {
      const part = await this.#bytes.some(this.left);
      if (!part) throw invalid("invalid archive: unexpected end of data");
      this.left -= part.length;
      return { done: false, value: part };
    } catch (error) {
      // An archive may be truncated or corrupt in the middle of a file.
      throw blame(error);
    }
  }

  [Symbol.asyncIterator](): this {
    return this;
  }
}

/**
 * Reads the map of a sparse file, if the entry is one. `taken` is how many bytes of the entry's data the map occupied.
 */
async function holesOf(
  bytes: Bytes,
  raw: RawHeader,
  block: Buffer,
  records: readonly PaxRecord[],
  pax: ReadonlyMap<string, Buffer>,
  data: number,
): Promise<{ pieces: readonly SparsePiece[]; size: number; taken: number } | undefined> {
  const next = () => must(bytes, BLOCK);
  if (raw.flag === "S") {
    const { pieces, size } = await oldSparse(block, next);
    return { ...checked(pieces, size, data), taken: 0 };
  }
  const size = paxNumber(pax, "GNU.sparse.realsize") ?? paxNumber(pax, "GNU.sparse.size");
  const recorded = recordedPieces(records);
  if (recorded) return { ...checked(recorded, size ?? data, data), taken: 0 };
  if (pax.get("GNU.sparse.major")?.toString() !== "1") return undefined;
  let ahead = 0;
  const { pieces, taken } = await leadingPieces(() => {
    ahead += BLOCK;
    if (ahead > data) throw invalid("invalid tar header: sparse file: its map is cut off");
    return next();
  });
  return { ...checked(pieces, size ?? 0, data - taken), taken };
}

const padded = (size: number): number => Math.ceil(size / BLOCK) * BLOCK;
const nonEmpty = (value: Buffer | undefined): Buffer | undefined => (value?.length ? value : undefined);

/** Reads exactly `length` bytes, and throws at the end of the stream. */
async function must(bytes: Bytes, length: number): Promise<Buffer> {
  if (length === 0) return Buffer.alloc(0);
  const found = await bytes.exactly(length);
  if (!found) throw invalid("invalid archive: unexpected end of data");
  return found;
}

/** Converts errors that indicate a corrupt or truncated archive to `invalid`. Other errors are returned unchanged. */
function blame(error: unknown): unknown {
  if (!(error instanceof Error) || error instanceof SkeinError) return error;
  const known = /incorrect|unexpected end|premature/i.test(error.message);
  return known || /^Z(STD)?_/.test(errnoOf(error) ?? "") ? invalid(`invalid archive: ${messageOf(error)}`) : error;
}
