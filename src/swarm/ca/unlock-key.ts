/** Asks the managers for the unlock key, which a node must know before it stores a manager's keys. */
import { CA } from "#proto/docker/swarmkit/ca_pb.js";
import type { Channel } from "../../base/grpc/grpc.ts";

const CALL_MS = 5_000;

/** Undefined if autolock is off. The channel must have a manager's certificate. */
export async function fetchUnlockKey(channel: Channel, signal: AbortSignal): Promise<Uint8Array | undefined> {
  const { unlockKey } = await channel.client(CA).getUnlockKey({}, { timeoutMs: CALL_MS, signal });
  return unlockKey.length > 0 ? unlockKey : undefined;
}
