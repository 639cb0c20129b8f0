/**
 * A gRPC client over an existing connection, which grpc-js does not support. BuildKit's clients need it, because they
 * serve on connections that they opened themselves. Each call is one HTTP/2 stream, and each message has a five-byte
 * prefix.
 */

import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  constants,
  type IncomingHttpHeaders,
} from "node:http2";
import type { Duplex } from "node:stream";
import type { DescMessage, DescMethod, MessageInitShape, MessageShape } from "@bufbuild/protobuf";
import { create, fromBinary, toBinary } from "@bufbuild/protobuf";
import { GrpcError, methodPath, status } from "./grpc.ts";

const WINDOW = 4 * 1024 * 1024;
const PREFIX_BYTES = 5;
/** Backpressure: the stream is paused when this many received bytes are unconsumed. */
const READ_AHEAD_BYTES = 512 * 1024;

export interface DuplexCallOptions {
  readonly signal?: AbortSignal;
  /** A list of values is sent as repeated headers. */
  readonly metadata?: Readonly<Record<string, string | readonly string[]>>;
}

/** A bidirectional stream of messages. */
export interface DuplexCall {
  /** Resolves when the stream can accept more data. */
  write(message: Uint8Array): Promise<void>;
  end(): void;
  /**
   * Yields the received messages, one batch per read, and throws a `GrpcError` if the call fails. With `lent`, messages
   * share a reused buffer and are valid only until the next batch is requested, which reduces garbage collection in
   * bulk transfers.
   */
  received(options?: { readonly lent?: boolean }): AsyncGenerator<Buffer[], void, undefined>;
  /** Cancels the call in any state. */
  cancel(): void;
}

export class DuplexChannel {
  readonly #session: ClientHttp2Session;
  readonly #closed = new AbortController();
  /** Resolves when the peer has sent its HTTP/2 settings or has disconnected. */
  readonly connected: Promise<void>;

  constructor(socket: Duplex) {
    this.#session = connect("http://localhost", {
      createConnection: () => socket,
      settings: { initialWindowSize: WINDOW, enablePush: false },
    });
    this.#session.on("connect", () => this.#session.setLocalWindowSize(4 * WINDOW));
    this.#session.on("error", () => {});
    const leave = () => this.#closed.abort(new GrpcError(status.UNAVAILABLE, "the client disconnected"));
    this.#session.on("close", leave);
    socket.on("close", leave);
    this.connected = new Promise((resolve) => {
      this.#session.once("remoteSettings", () => resolve());
      this.#closed.signal.addEventListener("abort", () => resolve(), { once: true });
    });
  }

  /** Aborted when the connection closes. */
  get signal(): AbortSignal {
    return this.#closed.signal;
  }

  call(path: string, { signal, metadata = {} }: DuplexCallOptions = {}): DuplexCall {
    signal?.throwIfAborted();
    this.#closed.signal.throwIfAborted();
    const stream = this.#session.request({
      ":method": "POST",
      ":path": path,
      "content-type": "application/grpc",
      te: "trailers",
      ...Object.fromEntries(
        Object.entries(metadata).map(([name, value]) => [name, typeof value === "string" ? value : [...value]]),
      ),
    });
    const cancel = () => stream.close(constants.NGHTTP2_CANCEL);
    signal?.addEventListener("abort", cancel, { once: true });
    const outcome = outcomeOf(stream, signal).finally(() => signal?.removeEventListener("abort", cancel));
    outcome.catch(() => {});
    let buffered = 0;
    let drained = Promise.withResolvers<void>();
    stream.on("close", () => drained.resolve());
    return {
      async write(message) {
        if (stream.destroyed || stream.writableEnded) return;
        const head = Buffer.allocUnsafe(PREFIX_BYTES);
        head[0] = 0;
        head.writeUInt32BE(message.length, 1);
        stream.cork();
        stream.write(head);
        buffered += message.length;
        stream.write(message, () => {
          buffered -= message.length;
          if (buffered <= WINDOW / 2) drained.resolve();
        });
        stream.uncork();
        // Buffers up to a whole window, beyond the stream's high-water mark. Waiting for each message would cost an
        // event-loop iteration on both sides.
        if (buffered <= WINDOW || stream.destroyed) return;
        drained = Promise.withResolvers();
        await drained.promise;
      },
      end: () => stream.end(),
      async *received({ lent = false } = {}) {
        const frames = new Frames(lent);
        for await (const chunks of receivedChunks(stream)) {
          const messages = frames.add(chunks);
          if (messages.length > 0) yield messages;
        }
        await outcome;
      },
      cancel,
    };
  }

  /** Makes a unary call. */
  async unary<M extends DescMethod>(
    method: M,
    request: MessageInitShape<M["input"]>,
    options: DuplexCallOptions = {},
  ): Promise<MessageShape<M["output"]>> {
    const call = this.call(methodPath(method), options);
    await call.write(
      toBinary(
        method.input as DescMessage,
        create(method.input as DescMessage, request as MessageInitShape<DescMessage>),
      ),
    );
    call.end();
    let response: Buffer | undefined;
    for await (const messages of call.received()) response ??= messages[0];
    if (!response) throw new GrpcError(status.INTERNAL, `${method.name}: no response`);
    return fromBinary(method.output, response) as MessageShape<M["output"]>;
  }

  close(): void {
    this.#session.destroy();
  }
}

/**
 * Yields the chunks received since the last iteration. The stream's own iterator would copy them into one more buffer.
 */
async function* receivedChunks(stream: ClientHttp2Stream): AsyncGenerator<Buffer[]> {
  let chunks: Buffer[] = [];
  let size = 0;
  let over = false;
  let readable = Promise.withResolvers<void>();
  const end = () => {
    over = true;
    readable.resolve();
  };
  stream.on("data", (chunk: Buffer) => {
    chunks.push(chunk);
    size += chunk.length;
    if (size >= READ_AHEAD_BYTES) stream.pause();
    readable.resolve();
  });
  stream.on("end", end).on("close", end);
  try {
    for (;;) {
      await readable.promise;
      if (chunks.length === 0 && over) return;
      const come = chunks;
      [chunks, size] = [[], 0];
      if (!over) readable = Promise.withResolvers();
      if (stream.isPaused()) stream.resume();
      yield come;
    }
  } finally {
    stream.destroy();
  }
}

/** Splits the byte stream into length-prefixed messages. */
class Frames {
  /** A reused buffer in which fragmented messages are reassembled. */
  readonly #reused: Buffer | undefined;
  #used = 0;
  #parts: Buffer[] = [];
  #have = 0;
  #need = PREFIX_BYTES;

  constructor(lent: boolean) {
    if (lent) this.#reused = Buffer.allocUnsafeSlow(2 * READ_AHEAD_BYTES);
  }

  add(chunks: readonly Buffer[]): Buffer[] {
    this.#used = 0;
    const messages: Buffer[] = [];
    for (const chunk of chunks) {
      this.#parts.push(chunk);
      this.#have += chunk.length;
      while (this.#have >= this.#need) {
        if (this.#need === PREFIX_BYTES) {
          const head = this.#peek();
          if (head[0] !== 0) throw new GrpcError(status.UNIMPLEMENTED, "compressed messages are not supported");
          this.#need += head.readUInt32BE(1);
          if (this.#have < this.#need) break;
        }
        messages.push(this.#take(this.#need).subarray(PREFIX_BYTES));
        this.#need = PREFIX_BYTES;
      }
    }
    return messages;
  }

  #peek(): Buffer {
    const [first] = this.#parts;
    return first && first.length >= PREFIX_BYTES ? first : Buffer.concat(this.#parts, PREFIX_BYTES);
  }

  #take(size: number): Buffer {
    const [first, ...more] = this.#parts;
    this.#have -= size;
    if (first && first.length >= size) {
      this.#parts = first.length > size ? [first.subarray(size), ...more] : more;
      return first.subarray(0, size);
    }
    const whole = this.#allocate(size);
    let at = 0;
    while (at < size) {
      const part = this.#parts[0];
      if (!part) throw new Error("gRPC message is shorter than its length prefix");
      const taken = part.copy(whole, at);
      at += taken;
      if (taken === part.length) this.#parts.shift();
      else this.#parts[0] = part.subarray(taken);
    }
    return whole;
  }

  #allocate(size: number): Buffer {
    const lent = this.#reused?.subarray(this.#used, this.#used + size);
    if (lent?.length !== size) return Buffer.allocUnsafe(size);
    this.#used += size;
    return lent;
  }
}

/** Resolves on status OK and rejects with any other status. */
function outcomeOf(stream: ClientHttp2Stream, signal: AbortSignal | undefined): Promise<void> {
  return new Promise((resolve, reject) => {
    const read = (headers: IncomingHttpHeaders) => {
      const code = headers["grpc-status"];
      if (code === undefined) return;
      if (code === "0") resolve();
      else reject(new GrpcError(Number(code), decoded(String(headers["grpc-message"] ?? ""))));
    };
    stream.on("response", (headers) => {
      if (headers[":status"] !== 200) reject(new GrpcError(status.UNAVAILABLE, `HTTP status ${headers[":status"]}`));
      read(headers);
    });
    stream.on("trailers", read);
    stream.on("error", () => {});
    stream.on("close", () => {
      reject(signal?.aborted ? signal.reason : new GrpcError(status.UNAVAILABLE, "the client disconnected"));
    });
  });
}

function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
