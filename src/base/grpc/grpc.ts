/**
 * Typed gRPC clients over grpc-js with protobuf-es messages, and the parts shared with the server (`grpc-server.ts`).
 * Several clients can share a connection. Unary calls are promises, streams are async iterables, and cancellation is an
 * `AbortSignal`.
 */
import {
  create,
  type DescMessage,
  type DescMethod,
  type DescService,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import type { GenService } from "@bufbuild/protobuf/codegenv2";
import * as grpc from "@grpc/grpc-js";
import { expireResponsively, type WatchdogTimeouts, WatchedConnection } from "./grpc-connection.ts";
import { decodeLogBatch, encodeLogBatch } from "./log-batches.ts";

export { type ChannelCredentials, credentials, Metadata, status } from "@grpc/grpc-js";

/** An error with a gRPC status code, to be thrown by handlers; clients get grpc-js's ServiceError. */
export class GrpcError extends Error {
  readonly code: grpc.status;
  /** A serialized `google.rpc.Status`, for errors with details beyond code and message. */
  readonly status: Uint8Array | undefined;

  constructor(code: grpc.status, message: string, status?: Uint8Array) {
    super(message);
    this.name = "GrpcError";
    this.code = code;
    this.status = status;
  }
}

/** The gRPC status code of anything thrown by a client call, if it has one. */
export function grpcCodeOf(error: unknown): grpc.status | undefined {
  if (error instanceof Error && "code" in error && typeof error.code === "number") return error.code;
  return undefined;
}

/** The peer's status message, without grpc-js's prefix. */
export function grpcMessageOf(error: unknown): string {
  if (error instanceof Error && "details" in error && typeof error.details === "string" && error.details) {
    return error.details;
  }
  return error instanceof Error ? error.message : String(error);
}

/** The methods of a service description, by their local names. */
export type ServiceMethods<S> = S extends GenService<infer M> ? M : never;

/** `/package.Service/Method`. */
export const methodPath = (method: DescMethod) => `/${method.parent.typeName}/${method.name}`;

/** Serializes a message to the Buffer that grpc-js expects, without an extra copy. */
export function bytesOf<T extends DescMessage>(type: T, message: MessageShape<T>): Buffer {
  const { buffer, byteOffset, byteLength } = encodeLogBatch(type, message) ?? toBinary(type, message);
  return Buffer.from(buffer, byteOffset, byteLength);
}

export const decodeProtobuf = (type: DescMessage, bytes: Uint8Array): MessageShape<DescMessage> =>
  decodeLogBatch(type, bytes) ?? fromBinary(type, bytes);

/** The serializers and deserializers of a method. */
export function codec(method: DescMethod) {
  return {
    path: methodPath(method),
    requestSerialize: (message: MessageShape<DescMessage>) => bytesOf(method.input, message),
    requestDeserialize: (bytes: Buffer) => decodeProtobuf(method.input, bytes),
    responseSerialize: (message: MessageShape<DescMessage>) => bytesOf(method.output, message),
    responseDeserialize: (bytes: Buffer) => decodeProtobuf(method.output, bytes),
  };
}

/** The identity codec, for messages that stay serialized. */
export const same = (bytes: Buffer) => bytes;

const settling = ["drain", "close", "error", "status"] as const;
type Settling = (typeof settling)[number];

/** An outgoing message stream. A client stream emits "status" when the call finishes, and never drains after that. */
export interface Writable {
  write(message: unknown): boolean;
  on(event: Settling, fn: () => void): unknown;
  off(event: Settling, fn: () => void): unknown;
}

/** Writes with backpressure: resolves when the stream can accept the next message or has finished. */
export function writeTo(call: Writable, message: unknown): Promise<void> {
  if (call.write(message)) return Promise.resolve();
  return new Promise((resolve) => {
    // Streams live for weeks, so the first event must remove all of the listeners.
    const settle = () => {
      for (const event of settling) call.off(event, settle);
      resolve();
    };
    for (const event of settling) call.on(event, settle);
  });
}

export interface CallOptions {
  signal?: AbortSignal;
  metadata?: Record<string, string>;
  /** Milliseconds until DEADLINE_EXCEEDED. */
  timeoutMs?: number;
}

/** A client-streaming call: write the requests, call `end`, then await the response. */
export interface ClientStream<I extends DescMessage, O extends DescMessage> {
  /** Resolves when the stream can accept the next message or the call has finished; `response` has the outcome. */
  write(message: MessageInitShape<I>): Promise<void>;
  end(): void;
  readonly response: Promise<MessageShape<O>>;
}

/** A bidirectional stream of serialized messages. */
export interface BytesStream extends AsyncIterable<Uint8Array> {
  write(message: Uint8Array): Promise<void>;
  end(): void;
}

/** A bidirectional stream: write on one side, iterate the other. */
export interface BidiStream<I extends DescMessage, O extends DescMessage> extends AsyncIterable<MessageShape<O>> {
  write(message: MessageInitShape<I>): Promise<void>;
  end(): void;
}

type MethodClient<M> = M extends { methodKind: infer K; input: infer I; output: infer O }
  ? I extends DescMessage
    ? O extends DescMessage
      ? K extends "unary"
        ? (request: MessageInitShape<I>, options?: CallOptions) => Promise<MessageShape<O>>
        : K extends "server_streaming"
          ? (request: MessageInitShape<I>, options?: CallOptions) => AsyncIterable<MessageShape<O>>
          : K extends "client_streaming"
            ? (options?: CallOptions) => ClientStream<I, O>
            : (options?: CallOptions) => BidiStream<I, O>
      : never
    : never
  : never;

/** A typed client: one function per method of the service. */
export type GrpcClient<S> = { [K in keyof ServiceMethods<S>]: MethodClient<ServiceMethods<S>[K]> };

/** How a client method encodes requests and decodes responses. */
interface MethodCodec {
  readonly encode: (message: unknown) => Buffer;
  readonly decode: (bytes: Buffer) => unknown;
}

function callOptions(options: CallOptions | undefined): grpc.CallOptions {
  return options?.timeoutMs === undefined ? {} : { deadline: Date.now() + options.timeoutMs };
}

function toMetadata(options: CallOptions | undefined, waitForReady: boolean): grpc.Metadata {
  const metadata = new grpc.Metadata({ waitForReady });
  for (const [key, value] of Object.entries(options?.metadata ?? {})) metadata.set(key, value);
  return metadata;
}

/** Keeps the error of an abandoned stream from crashing the process. A reader still receives the error. */
function ignoreErrors(call: { on(event: "error", fn: () => void): unknown }): void {
  call.on("error", () => {});
}

function cancelOn(call: { cancel(): void; on(event: "status", fn: () => void): unknown }, signal?: AbortSignal): void {
  if (!signal) return;
  const onAbort = () => call.cancel();
  if (signal.aborted) onAbort();
  else {
    signal.addEventListener("abort", onAbort, { once: true });
    call.on("status", () => signal.removeEventListener("abort", onAbort));
  }
}

/** Returns a write function that drops messages once the call has finished. The call itself reports why it finished. */
function writerOf(call: Writable): (message: unknown) => Promise<void> {
  let over = false;
  call.on("status", () => {
    over = true;
  });
  return (message) => (over ? Promise.resolve() : writeTo(call, message));
}

const defaultWatchdog: WatchdogTimeouts = { quietMs: 10_000, probeMs: 20_000 };
/** The probe's timeout doubles, up to this factor, with each connection that never responded: a starved server needs longer. */
const MAX_PROBE_FACTOR = 4;
/**
 * The timeout of a unary call that has neither its own timeout nor a signal, in case a responsive server never
 * completes the call.
 */
const UNARY_TIMEOUT_MS = 3_600_000;

/** A connection to one address, which clients of several services can share. It is replaced when the server stops responding. */
export class Channel {
  readonly #connect: (probeFactor: number) => WatchedConnection;
  #connection: WatchedConnection;
  #closed = false;
  readonly #reconnectTimeoutMs: number;
  readonly #discountStalls: boolean;
  /** Whether calls should wait for a reconnection: the server has been connected, and no wait has timed out since. */
  #isExpected = false;
  /** The pending wait for a reconnection, which resolves to whether it succeeded. */
  #reconnection: Promise<boolean> | undefined;

  /** `reconnectTimeoutMs` is how long calls wait for a previously connected server, which may be restarting. */
  constructor(
    address: string,
    channelCredentials: grpc.ChannelCredentials,
    options: grpc.ClientOptions = {},
    reconnectTimeoutMs = 0,
    watchdog = defaultWatchdog,
  ) {
    this.#reconnectTimeoutMs = reconnectTimeoutMs;
    this.#discountStalls = watchdog.discountStalls ?? false;
    const all = {
      "grpc.max_receive_message_length": -1,
      "grpc.max_send_message_length": -1,
      "grpc.enable_channelz": 0,
      ...options,
    };
    this.#connect = (probeFactor) => {
      const timeouts = { ...watchdog, probeMs: watchdog.probeMs * probeFactor };
      return new WatchedConnection(address, channelCredentials, all, timeouts, (everResponded) => {
        this.#connection = this.#connect(everResponded ? 1 : Math.min(2 * probeFactor, MAX_PROBE_FACTOR));
      });
    };
    this.#connection = this.#connect(1);
  }

  /** The current grpc-js client. */
  get raw(): grpc.Client {
    return this.#connection.raw;
  }

  /** A typed client of `service` on this channel. */
  client<S extends DescService>(service: S): GrpcClient<S> {
    const client: Record<string, unknown> = {};
    for (const method of service.methods) {
      const init = (message: unknown) => create(method.input, message as MessageInitShape<DescMessage>);
      const { requestSerialize, responseDeserialize } = codec(method);
      client[method.localName] = this.#method(method, {
        encode: (message) => requestSerialize(init(message)),
        decode: responseDeserialize,
      });
    }
    return client as GrpcClient<S>;
  }

  /** Returns a client method that sends and receives serialized messages. */
  passthrough(method: DescMethod): (...given: unknown[]) => unknown {
    const form = { encode: same as (bytes: unknown) => Buffer, decode: same };
    return this.#method(method, form) as (...given: unknown[]) => unknown;
  }

  #method(method: DescMethod, { decode, encode }: MethodCodec): unknown {
    const path = methodPath(method);
    switch (method.methodKind) {
      case "unary":
        return (request: unknown, options?: CallOptions) =>
          new Promise((resolve, reject) => {
            const bounded = options?.signal
              ? options
              : { ...options, timeoutMs: options?.timeoutMs ?? UNARY_TIMEOUT_MS };
            this.#begin(bounded, (...how) =>
              this.raw.makeUnaryRequest(path, encode, decode, request, ...how, (error, response) =>
                error ? reject(error) : resolve(response),
              ),
            );
          });
      case "server_streaming":
        return (request: unknown, options?: CallOptions) => {
          const call = this.#begin(options, (...how) =>
            this.raw.makeServerStreamRequest(path, encode, decode, request, ...how),
          );
          ignoreErrors(call);
          return call;
        };
      case "client_streaming":
        return (options?: CallOptions) => {
          const result = Promise.withResolvers<unknown>();
          const call = this.#begin(options, (...how) =>
            this.raw.makeClientStreamRequest(path, encode, decode, ...how, (error, response) =>
              error ? result.reject(error) : result.resolve(response),
            ),
          );
          return {
            write: writerOf(call),
            end: () => call.end(),
            response: result.promise,
          };
        };
      case "bidi_streaming":
        return (options?: CallOptions) => {
          const call = this.#begin(options, (...how) => this.raw.makeBidiStreamRequest(path, encode, decode, ...how));
          ignoreErrors(call);
          return {
            write: writerOf(call),
            end: () => call.end(),
            [Symbol.asyncIterator]: () => call[Symbol.asyncIterator](),
          };
        };
    }
  }

  #begin<C extends grpc.Call>(
    options: CallOptions | undefined,
    make: (metadata: grpc.Metadata, options: grpc.CallOptions) => C,
  ): C {
    if (this.#closed) throw new Error("Channel has been shut down");
    const reconnection = this.#awaitReconnection();
    const call = make(
      toMetadata(options, reconnection !== undefined),
      this.#discountStalls ? {} : callOptions(options),
    );
    if (this.#discountStalls && options?.timeoutMs !== undefined) expireResponsively(call, options.timeoutMs);
    this.#connection.watch(call);
    cancelOn(call, options?.signal);
    // With waitForReady, gRPC would wait indefinitely.
    void reconnection?.then((reconnected) => {
      if (reconnected) return;
      const why = `${this.raw.getChannel().getTarget()} disconnected and did not reconnect in time`;
      call.call?.cancelWithStatus(grpc.status.UNAVAILABLE, why);
    });
    return call;
  }

  /**
   * Returns the reconnection that a call must wait for, or undefined if the call should be sent or fail immediately.
   */
  #awaitReconnection(): Promise<boolean> | undefined {
    if (this.#reconnectTimeoutMs === 0) return undefined;
    const isConnected = this.#connection.isReady;
    this.#isExpected ||= isConnected;
    if (isConnected || !this.#isExpected) return undefined;
    this.#reconnection ??= this.ready(this.#reconnectTimeoutMs).then((reconnected) => {
      this.#isExpected = reconnected;
      this.#reconnection = undefined;
      return reconnected;
    });
    return this.#reconnection;
  }

  /** Connects if necessary. Resolves to false if that takes longer than `timeoutMs`. */
  ready(timeoutMs: number): Promise<boolean> {
    if (this.#closed) return Promise.resolve(false);
    const connection = this.#connection;
    return new Promise((resolve) => {
      connection.raw.waitForReady(Date.now() + timeoutMs, (error) => {
        if (error) connection.probe();
        resolve(error === undefined);
      });
    });
  }

  close(): void {
    this.#closed = true;
    this.#connection.close();
  }
}
