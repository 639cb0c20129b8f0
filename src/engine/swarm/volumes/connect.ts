/** Opens a node's connections for a volume transfer. They go to a manager, which relays them (see `relay.ts`). */
import type { Socket } from "node:net";
import { messageOf, SkeinError, unavailable } from "../../../base/errors.ts";
import { keepAlive } from "../../../base/net/keep-alive.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import type { TransferStepRequest } from "../../../swarm/volumes/transfers.ts";
import { type Asker, hasCode, managersInOrder } from "../images/managers.ts";
import { HANDSHAKE_TIMEOUT_MS, open, type VolumeOpening } from "./handshake.ts";

export async function connectThroughManager(
  { node, clock }: Pick<Asker, "node" | "clock">,
  managerId: string,
  opening: VolumeOpening,
  signal?: AbortSignal,
): Promise<Socket> {
  const swarm = node();
  if (!swarm) throw unavailable("this node is not in a swarm");
  const socket = await swarm.dialVolumes(managerId).catch((error) => {
    throw error instanceof SkeinError ? error : unavailable(messageOf(error));
  });
  using limit = timeLimit(clock, HANDSHAKE_TIMEOUT_MS, signal);
  // There is no idle timeout, because rsync is silent while it computes the checksum of a large file.
  return await open(keepAlive(socket).setNoDelay(true), opening, limit.signal);
}

/**
 * Connects the source to the target, trying one manager after another. The target and the source are tried first if
 * they are managers, because the data then crosses the network only once.
 */
export async function connectToTarget(
  host: Asker,
  request: TransferStepRequest,
  targetNodeId: string,
  signal: AbortSignal,
): Promise<Socket> {
  let failure: unknown = unavailable("no manager is known");
  for (const managerId of managersInOrder(host, targetNodeId)) {
    signal.throwIfAborted();
    try {
      return await connectThroughManager(host, managerId, { ...request, op: "send" }, signal);
    } catch (error) {
      if (!hasCode(error, "unavailable", "notImplemented")) throw error;
      failure = error;
    }
  }
  throw failure;
}
