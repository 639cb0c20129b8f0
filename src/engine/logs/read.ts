/**
 * Reads and follows a log. It always reads from the files, so a slow reader costs only a file position and no memory.
 */
import { fstatSync, openSync, readSync, unlinkSync, writeSync } from "node:fs";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { createGunzip } from "node:zlib";
import { type BulkYielder, createBulkYielder, paced } from "../../base/bulk.ts";
import { errnoOf } from "../../base/errors.ts";
import { blocksOf, closeLast } from "../../base/storage/file.ts";
import type { LogEntry } from "../types.ts";
import { type LogFile, openLogFile, openSnapshot } from "./files.ts";
import { decodeEntry } from "./format.ts";
import type { FollowNotifier, LoggedRun, LogLocation } from "./follow-notifier.ts";
import { beginsBefore, startOfTail, startOfTime } from "./seek.ts";

const BLOCK = 64 * 1024;
const NEWLINE = 0x0a;

export interface ReadOptions {
  /** Number of last lines, undefined for all. */
  readonly tail: number | undefined;
  /** Older lines may be skipped. Milliseconds since the epoch. */
  readonly since: number | undefined;
  /** Follow the log until this run ends. If undefined, read only the existing entries. */
  readonly follow: LoggedRun | undefined;
  readonly signal: AbortSignal;
}

/**
 * Yields a snapshot of the log, taken at the first iteration, and then new entries if following. Each batch is one
 * block read.
 */
export async function* readEntries(
  path: string,
  notifier: FollowNotifier,
  options: ReadOptions,
): AsyncGenerator<LogEntry[]> {
  const { rotations: rotation } = notifier;
  const files = openSnapshot(path);
  const maybeYield = createBulkYielder();
  try {
    const { first, start } = await beginning(files, path, options);
    for (let index = first; index < files.length; index++) {
      const { fd, size } = await plain(files, index, path);
      yield* entriesOf(fd, index === first ? start : 0, size, maybeYield);
    }
    if (!options.follow) return;
    const last = files.pop();
    const from = { rotation, at: last?.size ?? 0 };
    yield* followed(path, notifier, options.follow, from, last?.fd, options.signal, maybeYield);
  } finally {
    for (const { fd } of files) closeLast(fd);
  }
}

/** Finds the file and offset at which `tail` or `since` begins. */
async function beginning(files: LogFile[], path: string, options: ReadOptions) {
  const { tail, since } = options;
  if (tail === undefined && since === undefined) return { first: 0, start: 0 };
  let start = 0;
  let first = files.length;
  let missing = tail ?? Number.POSITIVE_INFINITY;
  while (first > 0 && missing > 0) {
    const file = await plain(files, --first, path);
    if (tail !== undefined) ({ start, missing } = await startOfTail(file, missing));
    else if (since !== undefined && beginsBefore(file, since)) return { first, start: startOfTime(file, since) };
  }
  return { first, start };
}

/** Returns a file of the list, decompressing it on first use. */
async function plain(files: LogFile[], index: number, path: string): Promise<LogFile> {
  const file = files[index];
  if (!file) throw new RangeError(`a log has no file ${index}`);
  if (!file.compressed) return file;
  const decompressed = await decompress(file, path);
  files[index] = decompressed;
  closeLast(file.fd);
  return decompressed;
}

/** Opens the file from `back` rotations ago, decompressing it if necessary. */
export async function openPlain(path: string, back: number): Promise<number | undefined> {
  const file = openLogFile(path, back);
  if (!file?.compressed) return file?.fd;
  return (await decompress(file, path).finally(() => void closeLast(file.fd))).fd;
}

/** Decompresses a file into an unlinked temporary file, which disappears when its descriptor is closed. */
async function decompress(file: LogFile, path: string): Promise<LogFile> {
  const place = `${path}.${process.pid}.${reading++}.tmp`;
  const fd = openSync(place, "wx+", 0o600);
  unlinkSync(place);
  await pipeline(Readable.from(blocksOf(file.fd)), createGunzip(), async (plain: AsyncIterable<Buffer>) => {
    for await (const chunk of paced(plain)) for (let done = 0; done < chunk.length;) done += writeSync(fd, chunk, done);
  }).catch((error) => {
    // A truncated archive yields what can be read. Other errors, such as a full disk, must not pass for a short file.
    if (errnoOf(error)?.startsWith("Z_")) return;
    closeLast(fd);
    throw error;
  });
  return { fd, size: fstatSync(fd).size, compressed: false };
}

let reading = 0;

/**
 * Follows the log from a position, across rotations, until the run ends. Files deleted before they are reached are
 * skipped.
 */
async function* followed(
  path: string,
  notifier: FollowNotifier,
  run: LoggedRun,
  from: LogLocation,
  begun: number | undefined,
  signal: AbortSignal,
  maybeYield: BulkYielder,
): AsyncGenerator<LogEntry[]> {
  let { rotation, at } = from;
  let fd = begun;
  try {
    while (!signal.aborted) {
      fd ??= await openPlain(path, notifier.rotations - rotation);
      const { end } = run;
      const { notifications } = notifier;
      const size = fd === undefined ? 0 : fstatSync(fd).size;
      // Another process has truncated the file.
      if (size < at) at = 0;
      const to = end?.rotation === rotation ? Math.min(end.at, size) : size;
      if (fd !== undefined && to > at) {
        const before = at;
        at = yield* entriesOf(fd, at, to, maybeYield);
        if (at > before) continue;
      }
      if (end && end.rotation <= rotation) return;
      if (notifier.rotations > rotation) {
        if (fd !== undefined) closeLast(fd);
        fd = undefined;
        rotation++;
        at = 0;
      } else if (notifier.notifications === notifications) await notifier.next(signal);
    }
  } finally {
    if (fd !== undefined) closeLast(fd);
  }
}

/** Yields the entries between two offsets. Returns the offset after the last complete line. */
async function* entriesOf(
  fd: number,
  start: number,
  end: number,
  maybeYield: BulkYielder,
): AsyncGenerator<LogEntry[], number> {
  let rest: Buffer = Buffer.alloc(0);
  let at = start;
  while (at < end) {
    await maybeYield();
    const block = Buffer.alloc(Math.min(BLOCK, end - at));
    const got = readSync(fd, block, 0, block.length, at);
    if (got === 0) break;
    at += got;
    const data: Buffer = rest.length ? Buffer.concat([rest, block.subarray(0, got)]) : block.subarray(0, got);
    const entries: LogEntry[] = [];
    let line = 0;
    for (let newline = data.indexOf(NEWLINE); newline >= 0; newline = data.indexOf(NEWLINE, line)) {
      const entry = decodeEntry(data.toString("utf8", line, newline));
      line = newline + 1;
      if (entry) entries.push(entry);
    }
    rest = data.subarray(line);
    if (entries.length > 0) yield entries;
  }
  return at - rest.length;
}
