/** The errors that nodes and users get when there is no leader. (SwarmKit: manager/state/raft) */
import { unavailable } from "../../../../base/errors.ts";
import { GrpcError, grpcMessageOf, status } from "../../../../base/grpc/grpc.ts";
import { rpcText } from "../../../../base/grpc/rpc-error.ts";

const NO_LEADER =
  "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.";

/** The error for users, as Docker's CLI shows it, followed by any known causes. */
export const noLeader = (causes: readonly string[] = []) =>
  unavailable(rpcText("Unknown", causes.length > 0 ? `${NO_LEADER} Cause: ${causes.join("; ")}` : NO_LEADER));

/** The error for nodes, which then retry on this manager or another. */
export const noLeaderNow = () => new GrpcError(status.UNAVAILABLE, NO_LEADER);

/** Whether a call failed with `noLeaderNow`, which managers throw only before they handle the call. */
export const isNoLeader = (error: unknown): boolean => grpcMessageOf(error) === NO_LEADER;

/**
 * The error for a write that succeeded but whose result cannot be returned. It is worded like `OutcomeUnknown`, so that
 * callers do not mistake it for a refusal.
 */
export const resultUnavailable = (reason: string) =>
  unavailable(`the change was made, but ${reason}, so its outcome is unknown here: check before you retry`);
