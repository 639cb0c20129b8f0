/**
 * gRPC's client side on a connection that is there already, which grpc-js cannot do: BuildKit's clients serve on connections
 * that they have opened themselves. One call is one HTTP/2 stream; each message has five bytes before it.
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
import { deferred } from "../async.ts";
import { GrpcError, pathOf, status } from "./grpc.ts";

const WINDOW = 4 * 1024 * 1024;
const HEAD = 5;
/** So much is taken from the connection before somebody has taken what came earlier. */
const AHEAD = 512 * 1024;

export interface DuplexCallOptions {
  readonly signal?: AbortSignal;
  /** Several values of one name are several lines. */
  readonly metadata?: Readonly<Record<string, string | readonly string[]>>;
}

/** A stream of messages in both directions. */
export interface DuplexCall {
  /** Resolves when there is room for more. */
  write(message: Uint8Array): Promise<void>;
  end(): void;
  /**
   * Messages as they come, those of one read together; throws a `GrpcError` when the call fails. With `lent` they are good until
   * the next are asked for: for much data, as each new buffer brings the next garbage collection nearer.
   */
  received(options?: { readonly lent?: boolean }): AsyncGenerator<Buffer[], void, undefined>;
  /** Ends the call whatever it does. */
  cancel(): void;
}

export class DuplexChannel {
  readonly #session: ClientHttp2Session;
  readonly #gone = new AbortController();
  /** Resolves when the other side has begun to serve, or has gone. */
  readonly answered: Promise<void>;

  constructor(socket: Duplex) {
    this.#session = connect("http://localhost", {
      createConnection: () => socket,
      settings: { initialWindowSize: WINDOW, enablePush: false },
    });
    this.#session.on("connect", () => this.#session.setLocalWindowSize(4 * WINDOW));
    this.#session.on("error", () => {});
    const leave = () => this.#gone.abort(new GrpcError(status.UNAVAILABLE, "the client went away"));
    this.#session.on("close", leave);
    socket.on("close", leave);
    this.answered = new Promise((resolve) => {
      this.#session.once("remoteSettings", () => resolve());
      this.#gone.signal.addEventListener("abort", () => resolve(), { once: true });
    });
  }

  /** Aborted when the connection has ended. */
  get signal(): AbortSignal {
    return this.#gone.signal;
  }

  call(path: string, { signal, metadata = {} }: DuplexCallOptions = {}): DuplexCall {
    signal?.throwIfAborted();
    this.#gone.signal.throwIfAborted();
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
    let [underway, room] = [0, deferred<void>()];
    stream.on("close", () => room.resolve());
    return {
      async write(message) {
        if (stream.destroyed || stream.writableEnded) return;
        const head = Buffer.allocUnsafe(HEAD);
        head[0] = 0;
        head.writeUInt32BE(message.length, 1);
        stream.cork();
        stream.write(head);
        underway += message.length;
        stream.write(message, () => {
          underway -= message.length;
          if (underway <= WINDOW / 2) room.resolve();
        });
        stream.uncork();
        // More than the stream itself would hold: waiting for each message to be gone costs a turn of both sides.
        if (underway <= WINDOW || stream.destroyed) return;
        room = deferred();
        await room.promise;
      },
      end: () => stream.end(),
      async *received({ lent = false } = {}) {
        const frames = new Frames(lent);
        for await (const chunks of arriving(stream)) {
          const messages = frames.add(chunks);
          if (messages.length > 0) yield messages;
        }
        await outcome;
      },
      cancel,
    };
  }

  /** A call with one message each way. */
  async unary<M extends DescMethod>(
    method: M,
    request: MessageInitShape<M["input"]>,
    options: DuplexCallOptions = {},
  ): Promise<MessageShape<M["output"]>> {
    const call = this.call(pathOf(method), options);
    await call.write(
      toBinary(
        method.input as DescMessage,
        create(method.input as DescMessage, request as MessageInitShape<DescMessage>),
      ),
    );
    call.end();
    let answer: Buffer | undefined;
    for await (const messages of call.received()) answer ??= messages[0];
    if (!answer) throw new GrpcError(status.INTERNAL, `${method.name}: no answer`);
    return fromBinary(method.output, answer) as MessageShape<M["output"]>;
  }

  close(): void {
    this.#session.destroy();
  }
}

/** What has come since the last time, as it came: a stream's own iterator joins it in one more buffer. */
async function* arriving(stream: ClientHttp2Stream): AsyncGenerator<Buffer[]> {
  let chunks: Buffer[] = [];
  let [size, over, news] = [0, false, deferred<void>()];
  const end = () => {
    over = true;
    news.resolve();
  };
  stream.on("data", (chunk: Buffer) => {
    chunks.push(chunk);
    size += chunk.length;
    if (size >= AHEAD) stream.pause();
    news.resolve();
  });
  stream.on("end", end).on("close", end);
  try {
    for (;;) {
      await news.promise;
      if (chunks.length === 0 && over) return;
      const come = chunks;
      [chunks, size] = [[], 0];
      if (!over) news = deferred();
      if (stream.isPaused()) stream.resume();
      yield come;
    }
  } finally {
    stream.destroy();
  }
}

/** Cuts what arrives into messages. */
class Frames {
  /** Where messages are put together that came in pieces, over and over. */
  readonly #lent: Buffer | undefined;
  #used = 0;
  #parts: Buffer[] = [];
  #have = 0;
  #need = HEAD;

  constructor(lent: boolean) {
    if (lent) this.#lent = Buffer.allocUnsafeSlow(2 * AHEAD);
  }

  add(chunks: readonly Buffer[]): Buffer[] {
    this.#used = 0;
    const messages: Buffer[] = [];
    for (const chunk of chunks) {
      this.#parts.push(chunk);
      this.#have += chunk.length;
      while (this.#have >= this.#need) {
        if (this.#need === HEAD) {
          const head = this.#peek();
          if (head[0] !== 0) throw new GrpcError(status.UNIMPLEMENTED, "compressed messages are not understood");
          this.#need += head.readUInt32BE(1);
          if (this.#have < this.#need) break;
        }
        messages.push(this.#take(this.#need).subarray(HEAD));
        this.#need = HEAD;
      }
    }
    return messages;
  }

  #peek(): Buffer {
    const [first] = this.#parts;
    return first && first.length >= HEAD ? first : Buffer.concat(this.#parts, HEAD);
  }

  #take(size: number): Buffer {
    const [first, ...more] = this.#parts;
    this.#have -= size;
    if (first && first.length >= size) {
      this.#parts = first.length > size ? [first.subarray(size), ...more] : more;
      return first.subarray(0, size);
    }
    const whole = this.#room(size);
    let at = 0;
    while (at < size) {
      const part = this.#parts[0];
      if (!part) throw new Error("fewer bytes than counted");
      const taken = part.copy(whole, at);
      at += taken;
      if (taken === part.length) this.#parts.shift();
      else this.#parts[0] = part.subarray(taken);
    }
    return whole;
  }

  #room(size: number): Buffer {
    const lent = this.#lent?.subarray(this.#used, this.#used + size);
    if (lent?.length !== size) return Buffer.allocUnsafe(size);
    this.#used += size;
    return lent;
  }
}

/** Resolves when the other side said OK, rejects with what it said else. */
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
      reject(signal?.aborted ? signal.reason : new GrpcError(status.UNAVAILABLE, "the client went away"));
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
