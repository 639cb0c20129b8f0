/**
 * Compares the times at which image tags were set, although the hosts' clocks may differ by any amount. Nodes exchange
 * ages instead of timestamps. A stored time holds the reading of each manager's clock, so that any manager can later
 * convert it to its own clock. Pure.
 */

/** One moment as each manager's clock showed it, in milliseconds since the epoch, keyed by node ID. */
export type ManagerTimes = Record<string, bigint>;

/** How many milliseconds each responding manager's clock is ahead of the local clock. This manager comes first. */
export type ClockOffsets = ReadonlyMap<string, number>;

export const managerTimes = (localMs: number, offsets: ClockOffsets): ManagerTimes =>
  Object.fromEntries([...offsets].map(([nodeId, offset]) => [nodeId, BigInt(Math.round(localMs + offset))]));

/** Converts a stored time to the local clock. Returns undefined if no manager that recorded it has responded. */
export function localTime(times: ManagerTimes, offsets: ClockOffsets): number | undefined {
  for (const [nodeId, offset] of offsets) {
    const time = times[nodeId];
    if (time !== undefined) return Number(time) - offset;
  }
  return undefined;
}
