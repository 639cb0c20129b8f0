/**
 * Writes blobs: directly to disk for the managed containerd (`blob-files.ts`), and through the API for a shared one.
 */
import { createHash } from "node:crypto";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { WriteAction, WriteContentRequestSchema } from "#proto/containerd/services/content/v1/content_pb.js";
import { createBulkYielder } from "../../base/bulk.ts";
import { invalid } from "../../base/errors.ts";
import { bytesOf, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import { hexId } from "../../base/id.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { ifFound, isAlreadyExists } from "../containerd/errors.ts";
import { type BlobFiles, IncomingBlob } from "./blob-files.ts";
import { addLabels, sha256 } from "./content.ts";
import { orFull } from "./disk-space.ts";

/** A chunk is small enough for a slow disk to acknowledge it promptly, and large enough to have negligible overhead. */
const CHUNK_SIZE = 1024 * 1024;
/** Bytes between checks of free disk space. Must be a multiple of the chunk size. */
const SPACE_CHECK_BYTES = 16 * CHUNK_SIZE;
/** Attempts to link a blob, which containerd may collect before it is committed. */
const MAX_LINK_ATTEMPTS = 3;

type Source = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

export interface WriteOptions {
  readonly lease: Lease;
  /** The write fails if the content has another digest. */
  readonly expected?: string;
  /** The digest that the source claims. The source is not read if that blob exists. */
  readonly named?: string | undefined;
  readonly labels?: Record<string, string>;
  readonly signal?: AbortSignal;
  readonly onBytes?: (written: number) => void;
}

export interface WrittenBlob {
  readonly digest: string;
  readonly size: number;
}

/** Writes a stream as one blob. Existing content is leased and not written again. */
export async function writeBlob(containerd: Containerd, source: Source, options: WriteOptions): Promise<WrittenBlob> {
  const { expected, named = expected } = options;
  const { files } = containerd;
  try {
    const there = named === undefined ? undefined : await takeExisting(containerd, named, options);
    if (there) return there;
    return await (files
      ? writeAsFile(containerd, files, source, options)
      : writeThroughApi(containerd, source, options));
  } catch (error) {
    throw orFull(error);
  }
}

/** Writes a blob from memory. */
export async function writeBytes(
  containerd: Containerd,
  bytes: Uint8Array,
  options: WriteOptions,
): Promise<WrittenBlob> {
  return await writeBlob(containerd, [bytes], { expected: sha256(bytes), ...options });
}

/** Leases an existing blob; returns undefined if there is none. */
export async function takeExisting(
  containerd: Containerd,
  digest: string,
  { labels = {}, lease }: WriteOptions,
): Promise<WrittenBlob | undefined> {
  const info = () => ifFound(containerd.content.info({ digest }, containerd.call()));
  if (!(await info())) return undefined;
  await containerd.leases.addResource({ id: lease.id, resource: { id: digest, type: "content" } }, containerd.call());
  // The blob may have been collected before it was leased.
  const found = await info();
  if (!found) return undefined;
  if (Object.keys(labels).length > 0) await addLabels(containerd, digest, labels);
  return { digest, size: Number(found.info?.size ?? 0) };
}

/** Reads the source in chunks, passes them to `take`, and verifies the digest. */
async function digested(
  { diskSpace }: Containerd,
  source: Source,
  { expected, onBytes, signal }: WriteOptions,
  take: (chunk: Pieces, offset: number) => Promise<void>,
): Promise<WrittenBlob> {
  const hash = createHash("sha256");
  const maybeYield = createBulkYielder();
  let size = 0;
  for await (const chunk of pieces(source, CHUNK_SIZE)) {
    signal?.throwIfAborted();
    if (size % SPACE_CHECK_BYTES === 0) diskSpace.check();
    for (const part of chunk.parts) {
      await maybeYield();
      hash.update(part);
    }
    await take(chunk, size);
    size += chunk.length;
    onBytes?.(size);
  }
  const digest = `sha256:${hash.digest("hex")}`;
  if (expected !== undefined && digest !== expected) {
    throw invalid(`filesystem layer verification failed for digest ${expected}`);
  }
  return { digest, size };
}

/** Writes the blob as a file and commits it in containerd. */
async function writeAsFile(
  containerd: Containerd,
  files: BlobFiles,
  source: Source,
  options: WriteOptions,
): Promise<WrittenBlob> {
  await using blob = await IncomingBlob.begin(files);
  const written = await digested(containerd, source, options, ({ parts }) => blob.write(parts));
  const there = await takeExisting(containerd, written.digest, options);
  if (there) return there;
  await blob.flush();
  for (let times = 0; times < MAX_LINK_ATTEMPTS && (await blob.place(written.digest)); times++) {
    if (await isTaken(containerd, written, options)) return written;
  }
  return await writeThroughApi(containerd, blob.read(), { ...options, expected: written.digest });
}

/**
 * Asks containerd to commit a file that was linked into its content store. Returns false if containerd does not find
 * the file, because the garbage collector removed it or the content store is in another directory.
 */
async function isTaken(containerd: Containerd, { digest, size }: WrittenBlob, options: WriteOptions): Promise<boolean> {
  const { labels = {}, lease } = options;
  const ref = newRef();
  const stream = containerd.writeContent(containerd.call({ lease }));
  const whole = BigInt(size);
  try {
    await stream.write(
      requestOf({ action: WriteAction.COMMIT, ref, offset: whole, total: whole, expected: digest, labels }),
    );
    stream.end();
    for await (const _response of stream);
    return true;
  } catch (error) {
    await containerd.content.abort({ ref }, containerd.call()).catch(() => {});
    if (isAlreadyExists(error)) return (await takeExisting(containerd, digest, options)) !== undefined;
    const code = grpcCodeOf(error);
    if (code === status.OUT_OF_RANGE || code === status.FAILED_PRECONDITION) return false;
    throw error;
  }
}

/** Writes the blob through containerd's API. */
async function writeThroughApi(containerd: Containerd, source: Source, options: WriteOptions): Promise<WrittenBlob> {
  const { expected = "", labels = {}, lease, signal } = options;
  const ref = newRef();
  const stream = containerd.writeContent(containerd.call({ lease, ...(signal && { signal }) }));
  const replies = stream[Symbol.asyncIterator]();
  let pending = 0;
  const reply = async () => {
    const next = await replies.next();
    if (next.done) throw new Error("containerd closed the stream while a blob was being written");
    pending--;
  };
  const write = async (request: WriteRequest, data?: Pieces) => {
    await stream.write(requestOf({ ref, ...request }, data));
    pending++;
  };
  let written: WrittenBlob | undefined;
  try {
    written = await digested(containerd, source, options, async (chunk, offset) => {
      await write({ action: WriteAction.WRITE, offset: BigInt(offset), expected }, chunk);
      while (pending > 2) await reply();
    });
    const whole = BigInt(written.size);
    await write({ action: WriteAction.COMMIT, offset: whole, total: whole, expected: written.digest, labels });
    stream.end();
    while (pending > 0) await reply();
    return written;
  } catch (error) {
    stream.end();
    await replies.return?.();
    await containerd.content.abort({ ref }, containerd.call()).catch(() => {});
    const digest = written?.digest ?? options.expected;
    const there = isAlreadyExists(error) && digest ? await takeExisting(containerd, digest, options) : undefined;
    if (there) return there;
    throw error;
  }
}

const newRef = (): string => `skein-${hexId()}`;

type WriteRequest = MessageInitShape<typeof WriteContentRequestSchema>;

/** The protobuf tag of the length-delimited field `data`. */
const DATA = (6 << 3) | 2;

/** Encodes a request and copies its data only once. The protobuf library would copy it three times. */
function requestOf(request: WriteRequest, data?: Pieces): Buffer {
  const head = bytesOf(WriteContentRequestSchema, create(WriteContentRequestSchema, request));
  return data ? Buffer.concat([head, Uint8Array.of(DATA, ...varint(data.length)), ...data.parts]) : head;
}

const varint = (value: number): number[] => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...varint(value >>> 7)]);

/** A chunk that consists of several buffers, to avoid copying. */
interface Pieces {
  readonly parts: readonly Uint8Array[];
  readonly length: number;
}

/** Regroups a stream into chunks of `size` bytes. */
async function* pieces(source: Source, size: number): AsyncGenerator<Pieces> {
  let parts: Uint8Array[] = [];
  let length = 0;
  for await (const bytes of source) {
    for (let from = 0; from < bytes.length;) {
      const part = bytes.subarray(from, from + size - length);
      parts.push(part);
      length += part.length;
      from += part.length;
      if (length === size) {
        yield { parts, length };
        parts = [];
        length = 0;
      }
    }
  }
  if (length > 0) yield { parts, length };
}

export async function* chunked(source: Source, size: number): AsyncGenerator<Uint8Array> {
  for await (const { parts } of pieces(source, size)) yield (parts.length === 1 && parts[0]) || Buffer.concat(parts);
}
