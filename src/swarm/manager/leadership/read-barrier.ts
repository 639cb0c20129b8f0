/**
 * A manager's copy of the store may be behind: by a moment, or by all the time that it was cut off. Whoever changed something
 * through another manager would not find it here, and `docker node demote` would take a node for a worker that is none. So before
 * users are answered a quorum is asked for the last commit, and the copy has to reach it.
 */
import { orAbort } from "../../../base/async.ts";
import type { SkeinError } from "../../../base/errors.ts";
import type { EtcdBackend } from "../../store/etcd/backend.ts";
import type { ObjectStore } from "../../store/store.ts";
import type { LeaderPoll } from "./leader-poll.ts";

/** Of one question; between two it is looked whether there is still a leader. */
const ASK_MS = 2_000;

export interface ReadBarrierOptions {
  readonly backend: Pick<EtcdBackend, "lastCommit">;
  readonly store: Pick<ObjectStore, "reached">;
  readonly looks: LeaderPoll;
  /** Without other managers nobody else writes. */
  readonly alone: () => boolean;
  /** Why users are refused now. */
  readonly refusal: () => SkeinError | undefined;
}

/** Throws the refusal where the quorum is lost, and the signal's reason. */
export async function readBarrier(options: ReadBarrierOptions, signal: AbortSignal): Promise<void> {
  const { alone, backend, looks, refusal, store } = options;
  while (!alone()) {
    const revision = await backend.lastCommit(ASK_MS, signal).catch(() => undefined);
    signal.throwIfAborted();
    if (revision !== undefined) return await orAbort(store.reached(revision), signal);
    const refused = refusal();
    if (refused) throw refused;
    await looks.next();
  }
}
