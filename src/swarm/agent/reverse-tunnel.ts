/**
 * The node's side of the reverse tunnels to its Engine API. Like all connections between nodes and managers, the node
 * opens them.
 */
import type { Hosts } from "#proto/skein/swarm/hosts_pb.js";
import { connectionPair } from "../../base/net/connection-pair.ts";
import { type GrpcClient, GrpcError, grpcCodeOf, status } from "../../base/grpc/grpc.ts";
import type { Logger } from "../../base/log.ts";
import { joinCall } from "../streams/grpc-tunnel.ts";
import type { Executor } from "../types.ts";

export interface ReverseTunnelOptions {
  readonly hosts: Pick<GrpcClient<typeof Hosts>, "listen" | "answer">;
  readonly answer: Executor["answer"];
  readonly log: Logger;
  readonly signal: AbortSignal;
}

/**
 * Opens a tunnel for each request from the manager, and rejects if the stream of requests fails. If the manager does
 * not implement tunnels, it waits until the session ends.
 */
export async function serveReverseTunnels({ hosts, answer, log, signal }: ReverseTunnelOptions): Promise<never> {
  try {
    if (answer) {
      for await (const { id } of hosts.listen({}, { signal })) {
        void connect(hosts, id, answer, signal).catch((error) => log.debug("reverse tunnel closed", { error }));
      }
      throw new GrpcError(status.ABORTED, "the manager closed the tunnel request stream");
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
  hosts: ReverseTunnelOptions["hosts"],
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
