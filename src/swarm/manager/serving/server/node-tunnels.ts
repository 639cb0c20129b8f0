/**
 * Reverse tunnels from managers to a node's Engine API. The leader sends the node a request, and the node opens the
 * connection.
 */
import type { Duplex } from "node:stream";
import type { Chunk, Hosts, Ring } from "#proto/skein/swarm/hosts_pb.js";
import { AsyncQueue } from "../../../../base/async.ts";
import type { Clock } from "../../../../base/time/clock.ts";
import { connectionPair } from "../../../../base/net/connection-pair.ts";
import { unavailable } from "../../../../base/errors.ts";
import { GrpcError, status } from "../../../../base/grpc/grpc.ts";
import type { CallContext, Handlers } from "../../../../base/grpc/grpc-server.ts";
import { swarmId } from "../../../../base/id.ts";
import { intoConnection, outOfConnection, type TunnelChunk } from "../../../streams/grpc-tunnel.ts";
import { type Authorizer, anyNode } from "../../common/auth.ts";

/** A live node responds to a tunnel request immediately. */
const CONNECT_TIMEOUT_MS = 5_000;
/** The limit of concurrent tunnels to one node, sized for a few interactive users. */
const MAX_PER_HOST = 64;

interface Waiting {
  readonly nodeId: string;
  /** The node's end of the connection. */
  readonly connection: Duplex;
  readonly answered: () => void;
}

export class NodeTunnelBroker {
  readonly #authorizer: Authorizer;
  readonly #clock: Clock;
  readonly #nameOf: (nodeId: string) => string;
  readonly #listeners = new Map<string, AsyncQueue<Ring>>();
  readonly #waiting = new Map<string, Waiting>();
  readonly #open = new Map<string, Set<Duplex>>();

  constructor(authority: Authorizer, clock: Clock, nameOf = (nodeId: string) => nodeId) {
    this.#nameOf = nameOf;
    this.#authorizer = authority;
    this.#clock = clock;
  }

  close(): void {
    for (const queue of this.#listeners.values()) queue.end();
    for (const { connection } of this.#waiting.values()) connection.destroy();
  }

  /** A connection to the host's Engine API. */
  call(nodeId: string): Promise<Duplex> {
    const listener = this.#listeners.get(nodeId);
    if (!listener)
      return Promise.reject(
        unavailable(`node ${this.#nameOf(nodeId)} is unreachable: it is down or runs another engine`),
      );
    const open = this.#open.get(nodeId) ?? new Set();
    if (open.size >= MAX_PER_HOST)
      return Promise.reject(unavailable(`node ${this.#nameOf(nodeId)} already has ${open.size} open requests`));
    const [mine, theirs] = connectionPair();
    this.#open.set(nodeId, open.add(mine));
    mine.once("close", () => {
      theirs.destroy();
      open.delete(mine);
      if (open.size === 0) this.#open.delete(nodeId);
    });
    const id = swarmId();
    return new Promise((resolve, reject) => {
      const cancel = this.#clock.after(CONNECT_TIMEOUT_MS, () => {
        this.#waiting.delete(id);
        mine.destroy();
        reject(unavailable(`node ${this.#nameOf(nodeId)} did not respond`));
      });
      const answered = () => {
        cancel();
        this.#waiting.delete(id);
        resolve(mine);
      };
      this.#waiting.set(id, { nodeId, connection: theirs, answered });
      listener.push({ $typeName: "skein.swarm.v1.Ring", id });
    });
  }

  /** Closes the tunnels to a lost node, which cannot close them itself. */
  disconnect(nodeId: string): void {
    for (const connection of this.#open.get(nodeId) ?? []) connection.destroy();
  }

  handlers(): Handlers<typeof Hosts> {
    return {
      listen: (_request, context) => this.#listen(context),
      answer: (chunks, context) => this.#accept(chunks, context),
      call: (chunks, context) => this.#call(chunks, context),
    };
  }

  async *#listen(context: CallContext): AsyncIterable<Ring> {
    const nodeId = this.#authorizer.require(context, anyNode).cn;
    const queue = new AsyncQueue<Ring>();
    // The node may reconnect before its previous connection is known to be dead.
    this.#listeners.get(nodeId)?.end();
    this.disconnect(nodeId);
    this.#listeners.set(nodeId, queue);
    context.signal.addEventListener("abort", () => queue.end(), { once: true });
    try {
      yield* queue;
    } finally {
      if (this.#listeners.get(nodeId) === queue) this.#listeners.delete(nodeId);
    }
  }

  async *#accept(chunks: AsyncIterable<Chunk>, context: CallContext): AsyncIterable<TunnelChunk> {
    const nodeId = this.#authorizer.require(context, anyNode).cn;
    const { first, rest } = await headOf(chunks);
    const waiting = this.#waiting.get(first?.id ?? "");
    if (!waiting || waiting.nodeId !== nodeId || waiting.connection.destroyed)
      throw new GrpcError(status.NOT_FOUND, "unknown or expired tunnel request");
    waiting.answered();
    yield* join(waiting.connection, rest, context);
  }

  async *#call(chunks: AsyncIterable<Chunk>, context: CallContext): AsyncIterable<TunnelChunk> {
    const { first, rest } = await headOf(chunks);
    const connection = await this.call(first?.id ?? "");
    // An empty chunk signals to the caller that the node has connected.
    yield { data: new Uint8Array() };
    yield* join(connection, rest, context);
  }
}

async function headOf(chunks: AsyncIterable<Chunk>): Promise<{ first: Chunk | undefined; rest: AsyncIterable<Chunk> }> {
  const iterator = chunks[Symbol.asyncIterator]();
  const { value } = await iterator.next();
  return { first: value, rest: { [Symbol.asyncIterator]: () => iterator } };
}

async function* join(
  connection: Duplex,
  chunks: AsyncIterable<TunnelChunk>,
  { signal }: CallContext,
): AsyncIterable<TunnelChunk> {
  const leave = () => connection.destroy();
  signal.addEventListener("abort", leave, { once: true });
  try {
    const received = intoConnection(chunks, connection);
    let isWhole = false;
    for await (const piece of outOfConnection(connection)) {
      yield piece;
      isWhole = piece.end === true;
    }
    if (isWhole) await received.said;
  } finally {
    signal.removeEventListener("abort", leave);
    connection.destroy();
  }
}
