/** A leaving manager has the leader remove its etcd member, so that it no longer counts towards the quorum. */
import type { Clock } from "../../../../base/time/clock.ts";
import { noLeader } from "./errors.ts";

export interface LeaveOptions {
  readonly clock: Clock;
  /** Transfers leadership if this manager has it. */
  readonly handOver: () => Promise<void>;
  /** Requests the removal and resolves when it is done. Returns undefined while no other manager is the leader. */
  readonly requestRemoval: (timeoutMs: number) => Promise<unknown> | undefined;
  readonly isRemoved: () => boolean;
  /** Rejects when the manager stops. */
  readonly pause: () => Promise<void>;
}

/** Retries until the timeout, because the leadership transfer itself can make the request fail. */
export async function leaveManagers(
  { clock, handOver, requestRemoval, isRemoved, pause }: LeaveOptions,
  timeoutMs: number,
): Promise<void> {
  const deadline = clock.steady() + timeoutMs;
  let failure: unknown = noLeader();
  while (!isRemoved()) {
    if (clock.steady() > deadline) throw failure;
    try {
      await handOver();
      if (await requestRemoval(Math.max(1, deadline - clock.steady()))) return;
    } catch (error) {
      failure = error;
    }
    await pause();
  }
}
