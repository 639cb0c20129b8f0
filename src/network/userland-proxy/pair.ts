/**
 * Copies data between two stream sockets in both directions, with backpressure. A half-close is forwarded and leaves
 * the other direction open. A reset is forwarded as a reset, not as a regular close.
 *
 * The sockets are polled edge-triggered, so each is read until it is empty and written until it is full; `readable` and
 * `writable` track that state. Data is written as soon as it is read. Only the part that does not fit is buffered, and
 * reading pauses until it is sent. An idle connection thus has no buffer, and a client that does not read costs its
 * socket buffers plus one chunk.
 */
import * as epoll from "../../kernel/sockets/epoll.ts";

const MIN_READ_BYTES = 16 << 10;
const MAX_READ_BYTES = 128 << 10;
/** The bytes that one direction may copy before others are served. */
const QUOTA_BYTES = 512 << 10;

/** A shared buffer: the thread copies one chunk at a time. */
const chunk = Buffer.allocUnsafeSlow(MAX_READ_BYTES);

export interface Side {
  readonly fd: number;
  readonly pair: ProxiedConnection;
  other: Side;
  readable: boolean;
  writable: boolean;
  /** The kernel reported a hang-up, so read until EOF. */
  closing: boolean;
  /** EOF was read. */
  ended: boolean;
  /** EOF was forwarded to the other side. */
  eofForwarded: boolean;
  /** Data that was read from this side and not yet written to the other. */
  rest: Buffer | undefined;
  /** The read size, which grows with throughput. */
  size: number;
}

export type PairState = "waiting" | "more" | "over" | "broken";

export class ProxiedConnection {
  readonly listener: number;
  readonly client: Side;
  readonly upstream: Side;

  /** `preface` is sent to `upstream` before the client's data. */
  constructor(listener: number, client: number, upstream: number, preface: Uint8Array | undefined) {
    this.listener = listener;
    this.client = sideOf(client, this);
    this.upstream = sideOf(upstream, this);
    this.client.other = this.upstream;
    this.upstream.other = this.client;
    if (preface) this.client.rest = Buffer.from(preface);
  }
}

function sideOf(fd: number, pair: ProxiedConnection): Side {
  const side = {
    fd,
    pair,
    readable: false,
    writable: false,
    closing: false,
    ended: false,
    eofForwarded: false,
    rest: undefined,
    size: MIN_READ_BYTES,
  };
  return Object.assign(side, { other: side as unknown as Side });
}

/** Copies the available data from one side to the other. */
export function pump(from: Side): PairState {
  const to = from.other;
  for (let carried = 0; ;) {
    if (from.rest) {
      if (!to.writable) return "waiting";
      const sent = epoll.transmit(to.fd, from.rest, from.rest.length);
      if (sent === epoll.BROKEN) return "broken";
      if (sent !== from.rest.length) {
        if (sent > 0) from.rest = from.rest.subarray(sent);
        to.writable = false;
        return "waiting";
      }
      from.rest = undefined;
    }
    if (from.ended) {
      if (!from.eofForwarded) {
        if (!to.writable) return "waiting";
        epoll.endSending(to.fd);
        from.eofForwarded = true;
      }
      return to.eofForwarded ? "over" : "waiting";
    }
    if (!from.readable || !to.writable) return "waiting";
    if (carried >= QUOTA_BYTES) return "more";
    const got = epoll.receive(from.fd, chunk, from.size);
    if (got === epoll.BROKEN) return "broken";
    if (got === epoll.AGAIN) {
      from.readable = false;
      continue;
    }
    if (got === 0) {
      from.ended = true;
      continue;
    }
    carried += got;
    // A short read drained the socket. New data raises a new event.
    if (got < from.size && !from.closing) from.readable = false;
    if (got === from.size && from.size < MAX_READ_BYTES) from.size *= 2;
    const sent = epoll.transmit(to.fd, chunk, got);
    if (sent === epoll.BROKEN) return "broken";
    if (sent === got) continue;
    from.rest = Buffer.from(chunk.subarray(sent > 0 ? sent : 0, got));
    from.size = MIN_READ_BYTES;
    to.writable = false;
    return "waiting";
  }
}
