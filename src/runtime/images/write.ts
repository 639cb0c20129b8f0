/** Writing blobs: to the disk where containerd is ours (`blob-files.ts`), through its API where it is not. */
import { createHash } from "node:crypto";
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { WriteAction, WriteContentRequestSchema } from "#proto/containerd/services/content/v1/content_pb.js";
import { invalid } from "../../base/errors.ts";
import { bytesOf, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import { hexId } from "../../base/id.ts";
import type { Containerd, Lease } from "../containerd/client.ts";
import { ifFound, isAlreadyExists } from "../containerd/errors.ts";
import { type BlobFiles, IncomingBlob } from "./blob-files.ts";
import { addLabels, sha256 } from "./content.ts";
import { orFull } from "./disk-space.ts";

/** Small enough that a slow disk answers before the next, large enough that the answers do not matter. */
const CHUNK_SIZE = 1024 * 1024;
/** Bytes between two looks at the room that is left: whole chunks. */
const ROOM_EVERY = 16 * CHUNK_SIZE;
/** How often a blob is put in its place that containerd has just cleared. */
const PLACE_TIMES = 3;

type Source = AsyncIterable<Uint8Array> | Iterable<Uint8Array>;

export interface WriteOptions {
  readonly lease: Lease;
  /** Refused when the content has another digest. */
  readonly expected?: string;
  /** What the source says that it is: not read where that is there. */
  readonly named?: string | undefined;
  readonly labels?: Record<string, string>;
  readonly signal?: AbortSignal;
  readonly onBytes?: (written: number) => void;
}

export interface WrittenBlob {
  readonly digest: string;
  readonly size: number;
}

/** Writes a stream as one blob. Content that is there already is taken under the lease and not written again. */
export async function writeBlob(containerd: Containerd, source: Source, options: WriteOptions): Promise<WrittenBlob> {
  const { expected, named = expected } = options;
  const { files } = containerd;
  try {
    const there = named === undefined ? undefined : await takeExisting(containerd, named, options);
    if (there) return there;
    return await (files ? handOver(containerd, files, source, options) : pass(containerd, source, options));
  } catch (error) {
    throw orFull(error);
  }
}

/** Writes a document whole. */
export async function writeBytes(
  containerd: Containerd,
  bytes: Uint8Array,
  options: WriteOptions,
): Promise<WrittenBlob> {
  return await writeBlob(containerd, [bytes], { expected: sha256(bytes), ...options });
}

/** Undefined where it is not there. */
async function takeExisting(
  containerd: Containerd,
  digest: string,
  { labels = {}, lease }: WriteOptions,
): Promise<WrittenBlob | undefined> {
  const look = () => ifFound(containerd.content.info({ digest }, containerd.call()));
  if (!(await look())) return undefined;
  await containerd.leases.addResource({ id: lease.id, resource: { id: digest, type: "content" } }, containerd.call());
  // It may have been collected before it was held.
  const found = await look();
  if (!found) return undefined;
  if (Object.keys(labels).length > 0) await addLabels(containerd, digest, labels);
  return { digest, size: Number(found.info?.size ?? 0) };
}

/** Reads the source to its end, in chunks. */
async function digested(
  { room }: Containerd,
  source: Source,
  { expected, onBytes, signal }: WriteOptions,
  take: (chunk: Pieces, offset: number) => Promise<void>,
): Promise<WrittenBlob> {
  const hash = createHash("sha256");
  let size = 0;
  for await (const chunk of pieces(source, CHUNK_SIZE)) {
    signal?.throwIfAborted();
    if (size % ROOM_EVERY === 0) room.check();
    for (const part of chunk.parts) hash.update(part);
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

/** Writes a file, and tells containerd that it has it. */
async function handOver(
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
  for (let times = 0; times < PLACE_TIMES && (await blob.place(written.digest)); times++) {
    if (await isTaken(containerd, written, options)) return written;
  }
  return await pass(containerd, blob.read(), { ...options, expected: written.digest });
}

/** False where containerd does not see the file: it was collected before this, or lies elsewhere. */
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
    for await (const _answer of stream);
    return true;
  } catch (error) {
    await containerd.content.abort({ ref }, containerd.call()).catch(() => {});
    if (isAlreadyExists(error)) return (await takeExisting(containerd, digest, options)) !== undefined;
    const code = grpcCodeOf(error);
    if (code === status.OUT_OF_RANGE || code === status.FAILED_PRECONDITION) return false;
    throw error;
  }
}

/** Through containerd's API. */
async function pass(containerd: Containerd, source: Source, options: WriteOptions): Promise<WrittenBlob> {
  const { expected = "", labels = {}, lease, signal } = options;
  const ref = newRef();
  const stream = containerd.writeContent(containerd.call({ lease, ...(signal && { signal }) }));
  const replies = stream[Symbol.asyncIterator]();
  let pending = 0;
  const reply = async () => {
    const next = await replies.next();
    if (next.done) throw new Error("containerd ended the writing of a blob");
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

/** Of the field `data`, which is made of bytes. */
const DATA = (6 << 3) | 2;

/** A request with its data, which is copied only here: an encoder of messages does so three times. */
function requestOf(request: WriteRequest, data?: Pieces): Buffer {
  const head = bytesOf(WriteContentRequestSchema, create(WriteContentRequestSchema, request));
  return data ? Buffer.concat([head, Uint8Array.of(DATA, ...varint(data.length)), ...data.parts]) : head;
}

const varint = (value: number): number[] => (value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...varint(value >>> 7)]);

/** Bytes that belong together, and are not copied for it. */
interface Pieces {
  readonly parts: readonly Uint8Array[];
  readonly length: number;
}

/** The same bytes in pieces of one size. */
async function* pieces(source: Source, size: number): AsyncGenerator<Pieces> {
  let parts: Uint8Array[] = [];
  let length = 0;
  for await (const bytes of source) {
    for (let from = 0; from < bytes.length; ) {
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
  for await (const { parts } of pieces(source, size)) yield Buffer.concat(parts);
}
