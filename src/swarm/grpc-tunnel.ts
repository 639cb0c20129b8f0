/**
 * A connection whose bytes travel in messages of a gRPC stream. Each side says when it has said all, as TCP does: a call that
 * ends in one direction ends in both. One that ends without that was broken off.
 */
import type { Duplex } from "node:stream";
import { finished } from "node:stream/promises";
import type { BidiStream } from "../base/grpc/grpc.ts";
import { writeTo } from "../base/grpc/grpc.ts";

export interface SnapshotPiece {
  readonly data: Uint8Array;
  readonly end?: boolean;
}

/** Far below what a manager takes as one message of a worker. */
const PIECE = 64 << 10;

/** Writes what comes to the connection, as fast as it takes it. `said`: it has taken all, or is broken off; `over`: the call is. */
export function intoConnection(
  from: AsyncIterable<SnapshotPiece>,
  to: Duplex,
): { said: Promise<void>; over: Promise<void> } {
  const said = finished(to, { readable: false }).catch(() => {});
  const read = async () => {
    for await (const { data, end } of from) {
      if (to.destroyed) return;
      if (data.length > 0) await writeTo(to, data);
      // What may still come is the end of the call.
      if (end) to.end();
    }
    if (!to.writableEnded) to.destroy();
  };
  return { said, over: read().catch(() => void to.destroy()) };
}

/** What the other end of the connection writes, in pieces. */
export async function* outOfConnection(from: Duplex): AsyncIterable<SnapshotPiece> {
  try {
    for await (const part of from.iterator({ destroyOnReturn: false }) as AsyncIterable<Buffer>) {
      for (let at = 0; at < part.length; at += PIECE) yield { data: part.subarray(at, at + PIECE) };
    }
  } catch {
    return;
  }
  yield { data: new Uint8Array(), end: true };
}

/** Joins a connection to a call that this side has made, until both are done or one is broken off. */
export async function joinCall(
  stream: Pick<BidiStream<never, never>, "end"> & {
    write(piece: SnapshotPiece): Promise<void>;
  } & AsyncIterable<SnapshotPiece>,
  connection: Duplex,
): Promise<void> {
  const received = intoConnection(stream, connection);
  let isWhole = false;
  for await (const piece of outOfConnection(connection)) {
    await stream.write(piece);
    isWhole = piece.end === true;
  }
  if (!isWhole) return;
  await received.said;
  stream.end();
  // Ended sooner, what was written last would not arrive.
  await received.over;
}
