/** This host answers what managers ask of it: each connection is opened from here, as everything between nodes and managers. */
import type { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { connectionPair } from "../../base/net/connection-pair.ts";
import { type GrpcClient, GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { joinCall } from "../grpc-tunnel.ts";
import type { Executor } from "../types.ts";

export interface ReverseTunnelOptions {
  readonly hosts: GrpcClient<typeof Hosts>;
  readonly answer: Executor["answer"];
  readonly log: Logger;
  readonly signal: AbortSignal;
}

/** Rejects when the stream of rings breaks. Managers that know no such thing never ring. */
export async function serveReverseTunnels({ hosts, answer, log, signal }: ReverseTunnelOptions): Promise<never> {
  try {
    if (answer) {
      for await (const { id } of hosts.listen({}, { signal })) {
        void connect(hosts, id, answer, signal).catch((error) => log.debug("a manager's question ended", { error }));
      }
      throw new GrpcError(status.ABORTED, "the managers ended the stream of their questions");
    }
  } catch (error) {
    if (grpcCodeOf(error) !== status.UNIMPLEMENTED) throw error;
  }
  return await new Promise<never>((_, reject) => {
    if (signal.aborted) reject(signal.reason);
    signal.addEventListener("abort", () => reject(signal.reason), { once: true });
  });
}

async function connect(
  hosts: GrpcClient<typeof Hosts>,
  id: string,
  answer: NonNullable<Executor["answer"]>,
  signal: AbortSignal,
): Promise<void> {
  const [mine, theirs] = connectionPair();
  const over = new AbortController();
  const stream = hosts.answer({ signal: AbortSignal.any([signal, over.signal]) });
  answer(theirs);
  try {
    await stream.write({ id });
    await joinCall(stream, mine);
  } finally {
    over.abort();
    theirs.destroy();
    mine.destroy();
  }
}
