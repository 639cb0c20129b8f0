/**
 * The framing of image connections: lines of JSON, some followed by a stated number of bytes. A connection carries one
 * request at a time and is read only on demand, so TCP provides the backpressure and nothing accumulates in memory.
 */
import type { Socket } from "node:net";
import * as z from "zod";
import { parseLimitedJson } from "../../../base/budget.ts";
import { errorCodes, invalid, messageOf, SkeinError, unavailable } from "../../../base/errors.ts";
import { writeTo } from "../../../base/grpc/grpc.ts";
import { digestPattern } from "../../../base/image-reference.ts";
import { parseIfMatching } from "../../../base/untrusted-schema.ts";
import type { BlobProvider } from "./types.ts";

const MAX_LINE_BYTES = 1 << 20;
/** An idle connection is closed after this long. A manager keeps a queued request alive with `{"wait":true}`. */
export const IDLE_TIMEOUT_MS = 20_000;

const digest = z.string().regex(digestPattern);

/** The first line of a connection to a manager. */
export const opening = z.discriminatedUnion("op", [
  // `skip` lists the nodes whose copy of the image the receiver has already rejected.
  z.object({ op: z.literal("fetch"), reference: z.string(), platform: z.string(), skip: z.array(z.string()) }),
  z.object({ op: z.literal("send"), token: z.string(), top: digest }),
  z.object({ op: z.literal("age"), name: z.string(), id: z.string(), times: z.record(z.string(), z.number()) }),
  z.object({ op: z.literal("uses"), images: z.array(z.object({ id: digest, names: z.array(z.string()) })) }),
]);
export type Opening = z.infer<typeof opening>;

export const fetchResponse = z.object({ top: digest, nodeId: z.string(), name: z.string() });
export const usesResponse = z.object({
  pinned: z.array(digest),
  named: z.array(digest),
  former: z.array(digest),
  rollback: z.array(digest),
});
export const ageResponse = z.object({ ageMs: z.number() });
const blobRequest = z.object({ digest, offset: z.number().int().nonnegative() });
const blobResponse = z.object({ size: z.number().int().nonnegative() });
const interim = z.object({ wait: z.literal(true) });
const failure = z.object({ error: z.string(), code: z.enum(errorCodes) });

/** A lost connection throws `unavailable`, and a malformed message `invalid`. */
export class Wire implements Disposable {
  readonly #socket: Socket;
  readonly #chunks: AsyncIterator<Buffer>;
  readonly #peerMayWait: boolean;
  #unread: Buffer | undefined;

  /** `peerMayWait` accepts keep-alive messages. Managers turn it off, so that no node can occupy a transfer forever. */
  constructor(socket: Socket, { peerMayWait = true } = {}) {
    this.#peerMayWait = peerMayWait;
    this.#socket = socket.setNoDelay(true);
    socket.on("error", () => {});
    socket.setTimeout(IDLE_TIMEOUT_MS, () => socket.destroy(new Error("timed out")));
    this.#chunks = socket[Symbol.asyncIterator]();
  }

  get isClosed(): boolean {
    return this.#socket.destroyed;
  }

  async write(bytes: Uint8Array): Promise<void> {
    if (!this.#socket.writable) throw unavailable("the connection was closed");
    await writeTo(this.#socket, bytes);
  }

  send(message: object): Promise<void> {
    return this.write(Buffer.from(`${JSON.stringify(message)}\n`));
  }

  /** Sends an error, which the peer's `receive` throws. */
  async fail(error: unknown): Promise<void> {
    const code = error instanceof SkeinError ? error.code : "unavailable";
    await this.send({ error: messageOf(error), code }).catch(() => {});
  }

  async receive<T>(schema: z.ZodType<T>): Promise<T> {
    for (;;) {
      const message = await this.#line();
      if (this.#peerMayWait && interim.safeParse(message).success) continue;
      const failed = failure.safeParse(message).data;
      if (failed) throw new SkeinError(failed.code, failed.error);
      const parsed = parseIfMatching(schema, message);
      if (parsed === undefined) throw invalid("unexpected message");
      return parsed;
    }
  }

  async *bytes(size: number): AsyncIterable<Uint8Array> {
    for (let left = size; left > 0;) {
      const chunk = this.#take(await this.#next(), left);
      left -= chunk.length;
      yield chunk;
    }
  }

  async #line(): Promise<unknown> {
    const parts: Buffer[] = [];
    for (let size = 0; size <= MAX_LINE_BYTES;) {
      const chunk = await this.#next();
      const end = chunk.indexOf("\n");
      parts.push(end < 0 ? chunk : this.#take(chunk, end + 1));
      size += chunk.length;
      if (end < 0) continue;
      try {
        return parseLimitedJson(Buffer.concat(parts));
      } catch {
        throw invalid("malformed message");
      }
    }
    throw invalid("the message is too long");
  }

  #take(chunk: Buffer, size: number): Buffer {
    if (chunk.length > size) this.#unread = chunk.subarray(size);
    return chunk.subarray(0, size);
  }

  async #next(): Promise<Buffer> {
    const unread = this.#unread;
    this.#unread = undefined;
    if (unread) return unread;
    const { done, value } = await this.#chunks.next().catch((error) => {
      throw unavailable(`the connection failed: ${messageOf(error)}`);
    });
    if (done) throw unavailable("the connection was closed");
    return value;
  }

  /** Closes the connection once what was written has been sent. */
  [Symbol.dispose](): void {
    this.#socket.destroySoon();
  }

  abort(): void {
    this.#socket.destroy();
  }
}

/** The image that the peer serves with `serveBlobs`. */
export const remoteBlobs = (wire: Wire, top: string): BlobProvider => ({
  top,
  async open(digest, offset) {
    await wire.send({ digest, offset });
    const { size } = await wire.receive(blobResponse);
    return { size, chunks: wire.bytes(size) };
  },
});

/** Answers blob requests until the peer disconnects or a request fails. */
export async function serveBlobs(wire: Wire, provider: BlobProvider): Promise<void> {
  for (;;) {
    let blob: Awaited<ReturnType<BlobProvider["open"]>>;
    try {
      const { digest, offset } = await wire.receive(blobRequest);
      blob = await provider.open(digest, offset);
    } catch (error) {
      return await wire.fail(error);
    }
    await wire.send({ size: blob.size });
    let left = blob.size;
    for await (const chunk of blob.chunks) {
      await wire.write(chunk.subarray(0, left));
      left -= Math.min(left, chunk.length);
    }
    if (left > 0) throw invalid("a blob is shorter than its manifest states");
  }
}
