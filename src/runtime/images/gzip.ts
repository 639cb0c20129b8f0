/**
 * gzip on several processors, in pigz's way: blocks are deflated side by side, each with the end of the one before as its
 * dictionary, and end on a whole byte, so that one after the other they are one stream. The bytes depend on the input alone.
 */
import { availableParallelism } from "node:os";
import { promisify } from "node:util";
import { constants, crc32, deflateRaw } from "node:zlib";
import { Semaphore } from "../../base/async.ts";
import { chunked } from "./write.ts";

/** Takes two thirds of the time of the usual level 6, and gives a thirtieth more. */
const LEVEL = 4;
const BLOCK_SIZE = 512 * 1024;
/** So far deflate looks back. */
const WINDOW = 32 * 1024;
/** Of the four threads that Node has for such work one is left to files. */
const THREADS = 3;

/** Deflate, no name, no time, Unix. */
const header = Buffer.of(0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 3);
/** An empty block that says it is the last. */
const lastBlock = Buffer.of(3, 0);
const threads = new Semaphore(() => Math.min(THREADS, availableParallelism() + 1));

export async function* gzipped(source: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): AsyncGenerator<Buffer> {
  const pending: Promise<Buffer>[] = [];
  let before: Uint8Array | undefined;
  let sum = 0;
  let size = 0;
  yield header;
  for await (const block of chunked(source, BLOCK_SIZE)) {
    const packed = deflated(block, before);
    // Told when its turn comes.
    packed.catch(() => {});
    pending.push(packed);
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
      // Room for all of it: each piece is a turn of the event loop.
      chunkSize: BLOCK_SIZE + WINDOW,
      ...(before && { dictionary: before.subarray(-WINDOW) }),
    }),
  );
