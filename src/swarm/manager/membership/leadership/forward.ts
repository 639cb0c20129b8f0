/**
 * Routes a gRPC service's calls to the leader from any manager. Messages are forwarded without decoding, because after
 * a leader change a thousand nodes receive all their tasks again.
 */
import { type DescMethod, type DescService, toBinary } from "@bufbuild/protobuf";
import {
  type BidiStream,
  type CallOptions,
  type Channel,
  type ClientStream,
  GrpcError,
  grpcCodeOf,
  status,
} from "../../../../base/grpc/grpc.ts";
import {
  type AnyHandler,
  addRawService,
  responseOf,
  type CallContext,
  type Failure,
  type Handlers,
  readRequest,
  type Server,
} from "../../../../base/grpc/grpc-server.ts";
import { createBulkYielder } from "../../../../base/bulk.ts";

/** A larger request yields to the event loop first, as bulk streams do, so that it does not delay heartbeats. */
const LARGE_REQUEST_BYTES = 16 << 10;

const notServed = (method: DescMethod) => new GrpcError(status.UNIMPLEMENTED, `no handler for ${method.name}`);

/** Where calls currently go: to local handlers, or over a connection to the leader. */
export type Destination<H> =
  | { readonly here: H; readonly context: CallContext }
  /** `signal` is aborted when that manager loses leadership. */
  | { readonly channel: Channel; readonly metadata: Record<string, string>; readonly signal: AbortSignal };

type AnyCall = (...given: unknown[]) => unknown;
type AnyStream = ClientStream<never, never> & BidiStream<never, never>;

/**
 * `destination` waits briefly for a leader and throws UNAVAILABLE if there is none. A call is aborted when its leader
 * changes.
 */
export function addRoutedService<S extends DescService>(
  server: Server,
  service: S,
  destination: (context: CallContext) => Promise<Destination<Handlers<S>>>,
  onFailure?: (failure: Failure) => void,
): void {
  const handlerOf = (method: DescMethod): AnyHandler => {
    const go = async (request: unknown, context: CallContext): Promise<(input: unknown) => unknown> => {
      if (request instanceof Uint8Array && request.length > LARGE_REQUEST_BYTES) await createBulkYielder()();
      const to = await destination(context);
      if ("here" in to) {
        const handler = (to.here as Record<string, AnyHandler>)[method.localName];
        if (!handler) throw notServed(method);
        return handleLocally(method, handler, to.context);
      }
      const signal = AbortSignal.any([context.signal, to.signal]);
      return forwardCall(method, to.channel.passthrough(method), { signal, metadata: to.metadata }, to.signal);
    };
    return streamsOut(method)
      ? async function* (input, context) {
          yield* (await go(input, context))(input) as AsyncIterable<unknown>;
        }
      : async (input, context) => (await go(input, context))(input);
  };
  addRawService(server, service, handlerOf, onFailure);
}

const streamsIn = ({ methodKind }: DescMethod) => methodKind === "client_streaming" || methodKind === "bidi_streaming";
const streamsOut = ({ methodKind }: DescMethod) => methodKind === "server_streaming" || methodKind === "bidi_streaming";

/** Handles a call locally, decoding and encoding its messages as for any other service. */
function handleLocally(method: DescMethod, handler: AnyHandler, context: CallContext): (input: unknown) => unknown {
  const read = (bytes: unknown) => readRequest(method, bytes as Uint8Array);
  const write = (message: unknown) => Buffer.from(toBinary(method.output, responseOf(method, message)));
  return (input) => {
    const output = handler(streamsIn(method) ? each(input, read) : read(input), context);
    return streamsOut(method) ? each(output, write) : Promise.resolve(output).then(write);
  };
}

async function* each<T>(items: unknown, change: (item: unknown) => T): AsyncIterable<T> {
  for await (const item of items as AsyncIterable<unknown>) yield change(item);
}

/** Forwards a call. `over` is aborted when the target loses leadership. */
function forwardCall(
  method: DescMethod,
  call: AnyCall,
  options: CallOptions,
  over: AbortSignal,
): (input: unknown) => unknown {
  switch (method.methodKind) {
    case "unary":
      return (input) => call(input, options);
    case "server_streaming":
      return (input) => relay(call(input, options), over);
    case "client_streaming":
    case "bidi_streaming":
      return (input) => {
        const stream = call(options) as AnyStream;
        const sent = (async () => {
          for await (const message of input as AsyncIterable<never>) await stream.write(message);
          stream.end();
        })();
        sent.catch(() => {});
        if (method.methodKind === "bidi_streaming") return relay(stream, over);
        // The leader may respond before the caller has finished sending.
        return Promise.race([stream.response, sent.then(() => stream.response)]);
      };
  }
}

/**
 * Relays the leader's stream. If the leader is lost, the caller gets ABORTED: its connection to this manager is fine
 * and will also reach the next leader.
 */
async function* relay(stream: unknown, over: AbortSignal): AsyncIterable<unknown> {
  try {
    yield* stream as AsyncIterable<unknown>;
  } catch (error) {
    const code = grpcCodeOf(error);
    if (!over.aborted && code !== status.UNAVAILABLE && code !== status.CANCELLED) throw error;
    throw new GrpcError(status.ABORTED, "another manager leads");
  }
}
