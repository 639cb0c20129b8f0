/**
 * Linearizable reads. A manager's copy of the store may lag, briefly or for a whole network partition. A user would
 * then not see a change made through another manager, and `docker node demote` could mistake a manager for a worker. So
 * before serving a user, the manager reads the last commit's revision from a quorum and waits for its copy to reach it.
 */
import { orAbort } from "../../../../base/async.ts";
import { type SkeinError, unavailable } from "../../../../base/errors.ts";
import type { EtcdBackend } from "../../../store/etcd/backend.ts";
import type { ObjectStore } from "../../../store/store.ts";
import type { LeaderPoll } from "./leader-poll.ts";
import type { Leadership } from "./leadership.ts";

/** The timeout of one attempt. Between attempts the barrier checks whether there is still a leader. */
const ATTEMPT_TIMEOUT_MS = 2_000;

export interface ReadBarrierOptions {
  readonly backend: Pick<EtcdBackend, "lastCommit">;
  readonly store: Pick<ObjectStore, "reached">;
  readonly leadership: Pick<Leadership, "isStarting">;
  readonly leaderPoll: LeaderPoll;
  /** Whether this is the only manager, and therefore the only writer. */
  readonly alone: () => boolean;
  /** The error with which user requests are currently refused, if any. */
  readonly refusal: () => SkeinError | undefined;
}

/** Throws the refusal if the quorum is lost, or the signal's reason if it is aborted. */
export async function readBarrier(
  options: ReadBarrierOptions,
  signal: AbortSignal,
  client?: AbortSignal,
): Promise<void> {
  const { alone, backend, leadership, leaderPoll, refusal, store } = options;
  while (!alone()) {
    const revision = await backend.lastCommit(ATTEMPT_TIMEOUT_MS, signal).catch(() => undefined);
    signal.throwIfAborted();
    if (revision !== undefined) {
      await orAbort(store.reached(revision), signal);
      break;
    }
    const refused = refusal();
    if (refused) throw refused;
    await leaderPoll.next();
    if (client?.aborted) throw unavailable("the client disconnected before a quorum of managers responded");
  }
  while (leadership.isStarting) await orAbort(leaderPoll.next(), signal);
}
