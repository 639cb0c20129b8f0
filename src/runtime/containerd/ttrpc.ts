/**
 * The calling side of ttrpc, which shims speak: gRPC's messages and codes without HTTP/2. A frame has ten bytes before its
 * message: the length, the call's number, which is odd and rises, whether it asks or answers, and flags that only streams use.
 */
import type { Duplex } from "node:stream";
import {
  create,
  type DescMessage,
  type DescMethodUnary,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from "@bufbuild/protobuf";
import { RequestSchema, ResponseSchema } from "#proto/containerd/ttrpc/call_pb.js";
import { type Deferred, deferred } from "../../base/async.ts";
import { type CallOptions, GrpcError, status } from "../../base/grpc/grpc.ts";

const HEAD = 10;
const ASKS = 1;
/** Bytes of a message, by the protocol. */
const MAX_MESSAGE = 4 * 1024 * 1024;

export class TtrpcClient {
  readonly #socket: Duplex;
  readonly #waiting = new Map<number, Deferred<Buffer>>();
  #unread: Buffer = Buffer.alloc(0);
  #next = 1;

  constructor(socket: Duplex) {
    this.#socket = socket;
    socket.on("data", (chunk: Buffer) => this.#read(chunk));
    socket.on("error", () => {});
    socket.on("close", () => {
      for (const answer of this.#waiting.values()) answer.reject(closed());
    });
  }

  /** @throws GrpcError: the other side's; UNAVAILABLE or DEADLINE_EXCEEDED where it said nothing. */
  async call<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    request: MessageInitShape<I>,
    { timeoutMs, metadata }: Required<Pick<CallOptions, "timeoutMs" | "metadata">>,
  ): Promise<MessageShape<O>> {
    const wrapped = create(RequestSchema, {
      service: method.parent.typeName,
      method: method.name,
      payload: toBinary(method.input, create(method.input, request)),
      timeoutNano: BigInt(timeoutMs) * 1_000_000n,
      metadata,
    });
    const answer = fromBinary(ResponseSchema, await this.#exchange(toBinary(RequestSchema, wrapped), timeoutMs));
    if (answer.status?.code) throw new GrpcError(answer.status.code, answer.status.message);
    return fromBinary(method.output, answer.payload);
  }

  async #exchange(message: Uint8Array, timeoutMs: number): Promise<Buffer> {
    if (this.#socket.destroyed) throw closed();
    if (message.length > MAX_MESSAGE) {
      throw new GrpcError(status.RESOURCE_EXHAUSTED, `a request of ${message.length} bytes: at most ${MAX_MESSAGE}`);
    }
    const number = this.#next;
    this.#next += 2;
    const head = Buffer.alloc(HEAD);
    head.writeUInt32BE(message.length, 0);
    head.writeUInt32BE(number, 4);
    head.writeUInt8(ASKS, 8);
    this.#socket.write(Buffer.concat([head, message]));
    const answer = deferred<Buffer>();
    const late = () =>
      answer.reject(new GrpcError(status.DEADLINE_EXCEEDED, `no answer of the shim in ${timeoutMs} ms`));
    const timer = setTimeout(late, timeoutMs);
    this.#waiting.set(number, answer);
    try {
      return await answer.promise;
    } finally {
      clearTimeout(timer);
      this.#waiting.delete(number);
    }
  }

  #read(chunk: Buffer): void {
    let rest = this.#unread.length === 0 ? chunk : Buffer.concat([this.#unread, chunk]);
    while (rest.length >= HEAD) {
      const end = HEAD + rest.readUInt32BE(0);
      if (end > HEAD + MAX_MESSAGE) this.close();
      if (rest.length < end) break;
      this.#waiting.get(rest.readUInt32BE(4))?.resolve(rest.subarray(HEAD, end));
      rest = rest.subarray(end);
    }
    this.#unread = rest;
  }

  close(): void {
    this.#socket.destroy();
  }
}

const closed = () => new GrpcError(status.UNAVAILABLE, "the connection to the shim is closed");
