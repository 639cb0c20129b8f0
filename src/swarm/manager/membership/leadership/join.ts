/** The client side of joining the set of managers. */
import { type JoinResponse, Managers } from "#proto/skein/swarm/managers_pb.js";
import { type Clock, sleep } from "../../../../base/time/clock.ts";
import { SkeinError } from "../../../../base/errors.ts";
import { type Channel, grpcCodeOf, grpcMessageOf, status } from "../../../../base/grpc/grpc.ts";
import type { Logger } from "../../../../base/log.ts";
import { Backoff } from "../../../../base/time/backoff.ts";
import { pollUntil } from "../../../../base/time/repeat.ts";
import { fetchUnlockKey } from "../../../ca/unlock-key.ts";
import { SCHEMA_VERSION } from "../../../specs/schema-version.ts";

const CALL_MS = 10_000;
const joinBackoff = { firstMs: 200, maxMs: 2_000 };
const CHECK_MEMBER_MS = 3_000;

export interface JoinOptions {
  /** This manager's advertised address. */
  readonly addr: string;
  /** The other managers. */
  readonly remotes: () => readonly string[];
  readonly connect: (addr: string) => Channel;
  readonly clock: Clock;
  readonly log: Logger;
  readonly signal: AbortSignal;
  /** Called with the reason for each failed attempt. */
  readonly onRefusal?: ((reason: string) => void) | undefined;
}

/** With autolock, `unlockKey` is the key that the received data keys must be locked with. */
export type JoinResult = JoinResponse & { readonly unlockKey: Uint8Array | undefined };

/**
 * Tries the managers round-robin, with backoff, until this one is a member. Refusals are transient: only one manager
 * joins at a time, and the swarm may briefly have no leader.
 */
export async function requestJoin(options: JoinOptions): Promise<JoinResult> {
  const { addr, clock, connect, log, remotes, signal } = options;
  const backoff = new Backoff(clock, joinBackoff);
  for (let turn = 0; ; turn++) {
    const known = remotes().filter((remote) => remote !== addr);
    const remote = known[turn % known.length];
    if (remote === undefined)
      throw new SkeinError("unavailable", "failed to join the managers: no other manager is known");
    const channel = connect(remote);
    try {
      const response = await channel
        .client(Managers)
        .join({ addr, schemaVersion: SCHEMA_VERSION }, { timeoutMs: CALL_MS, signal });
      // Autolock may have changed since the certificate was issued.
      return { ...response, unlockKey: await fetchUnlockKey(channel, signal) };
    } catch (error) {
      signal.throwIfAborted();
      const code = grpcCodeOf(error);
      if (code === status.UNIMPLEMENTED) {
        throw new SkeinError(
          "notImplemented",
          "this swarm is managed by Docker, whose managers store their state differently: a Skein node can join it as a worker only",
        );
      }
      log.warn("failed to join the managers; retrying", {
        manager: remote,
        reason: grpcMessageOf(error),
      });
      options.onRefusal?.(`failed to join the managers: ${grpcMessageOf(error)}`);
    } finally {
      channel.close();
    }
    await backoff.wait(signal);
  }
}

/** Resolves when the leader reports that this manager's learner was removed. Rejects only when it is aborted. */
export async function untilDisplaced(options: Pick<JoinOptions, "remotes" | "connect" | "clock" | "signal">) {
  const { clock, connect, remotes, signal } = options;
  let turn = 0;
  const isMissing = async () => {
    const known = remotes();
    const remote = known[turn++ % known.length];
    if (remote === undefined) return false;
    const channel = connect(remote);
    try {
      return (await channel.client(Managers).checkMember({}, { timeoutMs: CALL_MS, signal })).isMissing;
    } catch {
      return false;
    } finally {
      channel.close();
    }
  };
  await sleep(clock, CHECK_MEMBER_MS, signal);
  await pollUntil(isMissing, { clock, delayMs: CHECK_MEMBER_MS, signal });
}
