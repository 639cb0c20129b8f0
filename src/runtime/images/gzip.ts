/**
 * Parallel gzip, using pigz's algorithm. Blocks are deflated concurrently, each with the tail of its predecessor as the
 * dictionary, and end on a byte boundary, so their concatenation is one stream. The output is deterministic,
 * and must stay so across versions: a pushed layer is compressed again for other nodes, which expect the same digest.
 *
 * pigz itself would add a package on every host, and a process per layer with no limit on their total threads.
 */
import { availableParallelism } from "node:os";
import { promisify } from "node:util";
import { constants, crc32, deflateRaw } from "node:zlib";
import { Semaphore } from "../../base/async.ts";
import { chunked } from "./write.ts";

/** This compression level takes two thirds of the time of the default level 6, and its output is 3 % larger. */
const LEVEL = 4;
const BLOCK_SIZE = 512 * 1024;
/** The size of deflate's sliding window. */
const WINDOW = 32 * 1024;
/** One of libuv's four pool threads is left for file I/O. */
const THREADS = 3;
const MAX_STORED = 0xffff;
/** A prime, so that the samples do not follow the data's alignment. */
const SAMPLE_STRIDE = 61;
/** How much likelier than in random data two samples may be equal. A block with 2 % of zeros reaches this. */
const MAX_COLLISION_RATIO = 1.13;
const PROBE_BYTES = 8;
const PROBE_STRIDE = BLOCK_SIZE / 4;

/** The gzip header. It names the deflate method and Unix, and has no file name or timestamp. */
const header = Buffer.of(0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3);
/** An empty final block. */
const lastBlock = Buffer.of(3, 0);
const threads = new Semaphore(() => Math.min(THREADS, availableParallelism() + 1));

/** "adaptive" stores blocks that look incompressible, on which deflate is slowest. Earlier versions pushed with "deflate". */
export type GzipMethod = "adaptive" | "deflate";

export async function* gzipped(
  source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  method: GzipMethod = "adaptive",
): AsyncGenerator<Buffer> {
  const pending: Promise<Buffer>[] = [];
  let before: Uint8Array | undefined;
  let sum = 0;
  let size = 0;
  yield header;
  for await (const block of chunked(source, BLOCK_SIZE)) {
    sum = crc32(block, sum);
    size += block.length;
    if (method === "adaptive" && looksIncompressible(block)) {
      yield* pending.splice(0);
      yield stored(block);
    } else {
      const compressed = deflated(block, before);
      // The error is thrown when this block is awaited.
      compressed.catch(() => {});
      pending.push(compressed);
      if (pending.length > THREADS) yield* pending.splice(0, 1);
    }
    before = block;
  }
  yield* pending;
  const trailer = Buffer.alloc(8);
  trailer.writeUInt32LE(sum);
  trailer.writeUInt32LE(size % 2 ** 32, 4);
  yield Buffer.concat([lastBlock, trailer]);
}

const deflated = (block: Uint8Array, before: Uint8Array | undefined): Promise<Buffer> =>
  threads.run(() =>
    promisify(deflateRaw)(block, {
      level: LEVEL,
      finishFlush: constants.Z_SYNC_FLUSH,
      // Large enough for the whole output, because each chunk costs an event loop iteration.
      chunkSize: BLOCK_SIZE + WINDOW,
      ...(before && { dictionary: before.subarray(-WINDOW) }),
    }),
  );

/** Encodes data as deflate's non-compressed blocks (RFC 1951, 3.2.4). */
function stored(data: Uint8Array): Buffer {
  const parts: Uint8Array[] = [];
  for (let at = 0; at < data.length; at += MAX_STORED) {
    const part = data.subarray(at, at + MAX_STORED);
    const head = Buffer.alloc(5);
    head.writeUInt16LE(part.length, 1);
    head.writeUInt16LE(part.length ^ 0xffff, 3);
    parts.push(head, part);
  }
  return Buffer.concat(parts);
}

/**
 * Whether samples of a block show nothing that deflate could use: its bytes are evenly distributed, and none of a few
 * strings recurs within the window. A misjudged block is only larger.
 */
function looksIncompressible(data: Uint8Array): boolean {
  const block = Buffer.from(data.buffer, data.byteOffset, data.length);
  const counts = new Uint32Array(256);
  let samples = 0;
  for (let at = 0; at < block.length; at += SAMPLE_STRIDE, samples++) {
    const byte = block[at] ?? 0;
    counts[byte] = (counts[byte] ?? 0) + 1;
  }
  const collisions = counts.reduce((sum, count) => sum + count * count, 0);
  if (collisions * 256 > MAX_COLLISION_RATIO * samples * samples) return false;
  for (let at = 0; at < block.length; at += PROBE_STRIDE) {
    if (block.subarray(at + 1, at + WINDOW).includes(block.subarray(at, at + PROBE_BYTES))) return false;
  }
  return true;
}
