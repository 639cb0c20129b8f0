/** A manager that leaves has the others take it out of their number, so that they do not count on it for a quorum. */
import type { Clock } from "../../../base/time/clock.ts";
import { noLeader } from "./errors.ts";

export interface LeaveOptions {
  readonly clock: Clock;
  /** Gives the lead away where this manager has it. */
  readonly handOver: () => Promise<void>;
  /** Resolves when it is taken out; undefined while no other manager leads. */
  readonly ask: (timeoutMs: number) => Promise<unknown> | undefined;
  readonly isRemoved: () => boolean;
  /** Rejects when the manager stops. */
  readonly pause: () => Promise<void>;
}

/** It has just changed the leader itself, so a step that fails is taken again as long as there is time. */
export async function leaveManagers(
  { clock, handOver, ask, isRemoved, pause }: LeaveOptions,
  timeoutMs: number,
): Promise<void> {
  const deadline = clock.steady() + timeoutMs;
  let failure: unknown = noLeader();
  while (!isRemoved()) {
    if (clock.steady() > deadline) throw failure;
    try {
      await handOver();
      if (await ask(Math.max(1, deadline - clock.steady()))) return;
    } catch (error) {
      failure = error;
    }
    await pause();
  }
}
