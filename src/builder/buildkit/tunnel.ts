/** Tunnels a session connection through a gRPC call. buildx does this for sessions that several builds share. */
import { addAbortSignal, Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import type { CallContext } from "../../base/grpc/grpc-server.ts";
import { connectionPair } from "../../base/net/connection-pair.ts";
import { type Sessions, sessionOptionsOf } from "./sessions.ts";

interface Bytes {
  readonly data: Uint8Array;
}

export async function* tunnelSession(
  sessions: Sessions,
  received: AsyncIterable<Bytes>,
  { metadata, signal }: Pick<CallContext, "metadata" | "signal">,
): AsyncGenerator<Bytes> {
  const options = sessionOptionsOf((name) => metadata.get(name).join());
  sessions.check(options.id);
  const [inside, outside] = connectionPair();
  addAbortSignal(signal, outside);
  const close = () => {
    inside.destroy();
    outside.destroy();
  };
  sessions.serve(inside, options).then(close, close);
  pipeline(Readable.from(dataOf(received)), outside).catch(close);
  try {
    for await (const data of outside) yield { data };
  } finally {
    close();
  }
}

async function* dataOf(messages: AsyncIterable<Bytes>): AsyncGenerator<Uint8Array> {
  for await (const { data } of messages) if (data.length > 0) yield data;
}
