/**
 * Parallel gzip, using pigz's algorithm. Blocks are deflated concurrently, each with the tail of its predecessor as the
 * dictionary, and end on a byte boundary, so their concatenation is one stream. The output is deterministic.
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

/** The gzip header. It names the deflate method and Unix, and has no file name or timestamp. */
const header = Buffer.of(0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3);
/** An empty final block. */
const lastBlock = Buffer.of(3, 0);
const threads = new Semaphore(() => Math.min(THREADS, availableParallelism() + 1));

export async function* gzipped(source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): AsyncGenerator<Buffer> {
  const pending: Promise<Buffer>[] = [];
  let before: Uint8Array | undefined;
  let sum = 0;
  let size = 0;
  yield header;
  for await (const block of chunked(source, BLOCK_SIZE)) {
    const compressed = deflated(block, before);
    // The error is thrown when this block is awaited.
    compressed.catch(() => {});
    pending.push(compressed);
    before = block;
    sum = crc32(block, sum);
    size += block.length;
    if (pending.length > THREADS) yield* pending.splice(0, 1);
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
