/**
 * Typed gRPC handlers from a service descriptor. Requests are decoded here instead of in grpc-js, so that a malformed
 * one fails like a handler error: with a status and an entry in the server's log.
 */
import type { Readable } from "node:stream";
import {
  create,
  type DescMessage,
  type DescMethod,
  type DescService,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import * as grpc from "@grpc/grpc-js";
import { messageOf, SkeinError } from "../errors.ts";
import {
  codec,
  decodeProtobuf,
  GrpcError,
  grpcCodeOf,
  grpcMessageOf,
  methodPath,
  type ServiceMethods,
  same,
  type Writable,
  writeTo,
} from "./grpc.ts";

export { Server, ServerCredentials } from "@grpc/grpc-js";

/** The caller's identity and the call's cancellation signal. */
export interface CallContext {
  readonly metadata: grpc.Metadata;
  /** Aborted when the caller cancels or the connection closes. */
  readonly signal: AbortSignal;
  /** The caller's address, `ip:port`. */
  readonly peer: string;
  /** The underlying call, for what this adapter does not cover (peer certificate). */
  readonly call: { getAuthContext(): unknown };
}

type MethodHandler<M> = M extends { methodKind: infer K; input: infer I; output: infer O }
  ? I extends DescMessage
    ? O extends DescMessage
      ? K extends "unary"
        ? (request: MessageShape<I>, context: CallContext) => Promise<MessageInitShape<O>> | MessageInitShape<O>
        : K extends "server_streaming"
          ? (request: MessageShape<I>, context: CallContext) => AsyncIterable<MessageInitShape<O>>
          : K extends "client_streaming"
            ? (requests: AsyncIterable<MessageShape<I>>, context: CallContext) => Promise<MessageInitShape<O>>
            : (requests: AsyncIterable<MessageShape<I>>, context: CallContext) => AsyncIterable<MessageInitShape<O>>
      : never
    : never
  : never;

/** The implementation of a service: one function per method. */
export type Handlers<S> = { [K in keyof ServiceMethods<S>]: MethodHandler<ServiceMethods<S>[K]> };

interface RawCall {
  metadata: grpc.Metadata;
  getPeer(): string;
  getAuthContext(): unknown;
  on(event: "cancelled", fn: () => void): unknown;
}

/**
 * Shared by all calls: grpc-js emits "cancelled" after every call, and creating an Error would be 5 % of a heartbeat's
 * cost.
 */
const cancelledByCaller = new GrpcError(grpc.status.CANCELLED, "the caller disconnected");

function contextOf(call: RawCall): CallContext {
  const abort = new AbortController();
  call.on("cancelled", () => abort.abort(cancelledByCaller));
  return { metadata: call.metadata, signal: abort.signal, peer: call.getPeer(), call };
}

/** Status messages are truncated to this length, because they may quote the request. */
const MAX_STATUS_LENGTH = 1024;

/** A call that failed because its handler threw or its request was malformed. */
export interface Failure {
  /** `/package.Service/Method`. */
  readonly path: string;
  readonly context: CallContext;
  readonly code: grpc.status;
  /** The status message sent to the caller. */
  readonly message: string;
  /** The thrown value. */
  readonly error: unknown;
}

/**
 * Converts an error to a status. gRPC errors and `SkeinError`s keep their message; any other message is hidden from the
 * caller.
 */
function statusOf(error: unknown): Pick<Failure, "code" | "message" | "error"> {
  const code = grpcCodeOf(error);
  const isPublic = code !== undefined || error instanceof SkeinError;
  const message = isPublic ? grpcMessageOf(error) : "internal error";
  return { code: code ?? grpc.status.UNKNOWN, message: message.slice(0, MAX_STATUS_LENGTH), error };
}

function serverError({ code, message, error }: Pick<Failure, "code" | "message" | "error">): grpc.ServerErrorResponse {
  const metadata = new grpc.Metadata();
  if (error instanceof GrpcError && error.status) {
    metadata.set("grpc-status-details-bin", Buffer.from(error.status));
  }
  return Object.assign(new Error(message), { code, details: message, metadata });
}

/** A handler of any method kind. Its input and output are each a message or an iterable of messages. */
export type AnyHandler = (request: unknown, context: CallContext) => unknown;

/** A method as the server runs it, with its own decoding and error handling. */
interface Served {
  readonly kind: DescMethod["methodKind"];
  readonly handler: AnyHandler;
  readonly decode: (bytes: Buffer) => unknown;
  readonly reply: (message: unknown) => unknown;
  readonly fail: (error: unknown, context: CallContext) => grpc.ServerErrorResponse;
}

/** Decodes a request. A malformed one throws INTERNAL, as in Go's server. */
export function readRequest(method: DescMethod, bytes: Uint8Array): MessageShape<DescMessage> {
  try {
    return decodeProtobuf(method.input, bytes);
  } catch (error) {
    throw new GrpcError(grpc.status.INTERNAL, `grpc: error unmarshalling request: ${messageOf(error)}`);
  }
}

/** Builds the response message from a handler's result. */
export function responseOf(method: DescMethod, message: unknown): MessageShape<DescMessage> {
  return create(method.output, message as MessageInitShape<DescMessage>);
}

type OnFailure = (failure: Failure) => void;

/**
 * Serves `service` on a grpc-js server. A handler that throws a `GrpcError` fails the call with that status.
 * `onFailure` is called for every failure of a call that has not been cancelled.
 */
export function addService<S extends DescService>(
  server: grpc.Server,
  service: S,
  handlers: Handlers<S>,
  onFailure: OnFailure = () => {},
): void {
  add(server, service, onFailure, (method) => {
    const handler = (handlers as Record<string, AnyHandler>)[method.localName];
    if (!handler) throw new Error(`no handler for ${service.typeName}/${method.name}`);
    return {
      handler,
      decode: (bytes) => readRequest(method, bytes),
      reply: (message) => responseOf(method, message),
      serialize: codec(method).responseSerialize as (message: unknown) => Buffer,
    };
  });
}

/** Like `addService`, for handlers that receive and return serialized messages. */
export function addRawService(
  server: grpc.Server,
  service: DescService,
  handlerOf: (method: DescMethod) => AnyHandler,
  onFailure: OnFailure = () => {},
): void {
  add(server, service, onFailure, (method) => {
    return {
      handler: handlerOf(method),
      decode: (bytes) => bytes,
      reply: (bytes) => bytes,
      serialize: (bytes) => bytes as Buffer,
    };
  });
}

function add(
  server: grpc.Server,
  service: DescService,
  onFailure: OnFailure,
  servedAs: (
    method: DescMethod,
  ) => Pick<Served, "handler" | "decode" | "reply"> & { serialize: (message: unknown) => Buffer },
): void {
  const definition: Record<string, grpc.MethodDefinition<never, never>> = {};
  const implementation: grpc.UntypedServiceImplementation = {};
  for (const method of service.methods) {
    const { serialize, ...served } = servedAs(method);
    const kind = method.methodKind;
    definition[method.name] = {
      ...codec(method),
      requestDeserialize: same,
      responseSerialize: serialize,
      requestStream: kind === "client_streaming" || kind === "bidi_streaming",
      responseStream: kind === "server_streaming" || kind === "bidi_streaming",
    } as unknown as grpc.MethodDefinition<never, never>;
    implementation[method.name] = serve({
      kind,
      ...served,
      fail: (error, context) => {
        const what = statusOf(error);
        if (!context.signal.aborted) onFailure({ ...what, path: methodPath(method), context });
        return serverError(what);
      },
    });
  }
  server.addService(definition as unknown as grpc.ServiceDefinition, implementation);
}

async function* decoded(call: Readable, decode: Served["decode"]): AsyncIterable<unknown> {
  // By default the last request would destroy the call, which still carries the responses.
  for await (const bytes of call.iterator({ destroyOnReturn: false })) yield decode(bytes);
}

function serve({ decode, fail, handler, kind, reply }: Served): grpc.UntypedHandleCall {
  const input = (call: unknown) =>
    kind === "unary" || kind === "server_streaming"
      ? decode((call as { request: Buffer }).request)
      : decoded(call as Readable, decode);
  if (kind === "unary" || kind === "client_streaming") {
    return ((call: RawCall, callback: (error: unknown, value?: unknown) => void) => {
      const context = contextOf(call);
      Promise.resolve()
        .then(() => handler(input(call), context))
        .then(
          (message) => callback(null, reply(message)),
          (error) => callback(fail(error, context)),
        );
    }) as grpc.UntypedHandleCall;
  }
  return (async (call: RawCall & Writable & { end(): void; emit(event: "error", error: unknown): void }) => {
    const context = contextOf(call);
    try {
      for await (const message of handler(input(call), context) as AsyncIterable<unknown>) {
        if (context.signal.aborted) return;
        await writeTo(call, reply(message));
      }
      call.end();
    } catch (error) {
      if (!context.signal.aborted) call.emit("error", fail(error, context));
    }
  }) as unknown as grpc.UntypedHandleCall;
}
