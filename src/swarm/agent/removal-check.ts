/**
 * Decides whether a node without a session was removed. One manager's word is not enough, because it may lead the other
 * side of a split: any known manager that still accepts the node overrules it.
 */
import { Dispatcher } from "#proto/docker/swarmkit/dispatcher_pb.js";
import { grpcCodeOf } from "../../base/grpc/grpc.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { isRemovalRefusal } from "../status/removal.ts";
import type { Remotes } from "./remotes.ts";
import { type Connection, isUnknownSession, NO_SESSION } from "./session.ts";

const CALL_MS = 6_000;
const ROUND_PAUSE_MS = 3_000;
/** How long the managers that are down or have no leader get to overrule the others. It covers a restart and an election. */
const OBJECTION_MS = 20_000;

export interface RemovalCheckOptions {
  readonly nodeId: string;
  readonly remotes: Pick<Remotes, "peers">;
  readonly clock: Clock;
  connect(addr: string): Connection;
  /** Whether that manager proves this node's removal without certificates. Never rejects. */
  provesRemoval?(addr: string, signal: AbortSignal): Promise<boolean>;
}

/** Rejects only when it is aborted. */
export async function confirmRemoval(options: RemovalCheckOptions, signal: AbortSignal): Promise<boolean> {
  const { clock, remotes } = options;
  const deadline = clock.steady() + OBJECTION_MS;
  for (;;) {
    // Judged before the round, so that a stall of this process cannot use up the time.
    const isLast = clock.steady() >= deadline;
    const verdicts = await Promise.all(remotes.peers().map(({ addr }) => verdictOf(addr, options, signal)));
    signal.throwIfAborted();
    if (verdicts.includes("member") || !verdicts.includes("removed")) return false;
    if (isLast || !verdicts.includes("unknown")) return true;
    await sleep(clock, ROUND_PAUSE_MS, signal);
  }
}

/** Only a leader's dispatcher responds to a heartbeat, so each verdict is that of a quorum. */
async function verdictOf(addr: string, options: RemovalCheckOptions, signal: AbortSignal) {
  const connection = options.connect(addr);
  try {
    await connection.client(Dispatcher).heartbeat({ sessionId: NO_SESSION }, { timeoutMs: CALL_MS, signal });
    return "member";
  } catch (error) {
    if (isUnknownSession(grpcCodeOf(error))) return "member";
    const isRemoved = isRemovalRefusal(error, options.nodeId) || (await options.provesRemoval?.(addr, signal));
    return isRemoved ? "removed" : "unknown";
  } finally {
    connection.close();
  }
}
