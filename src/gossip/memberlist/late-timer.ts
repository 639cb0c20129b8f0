import type { Clock } from "../../base/time/clock.ts";

/** A timer that fires this late indicates a stalled event loop. */
const STALL_MS = 100;

/**
 * Like `clock.after`, for failure detection timeouts. After an event loop stall, timers fire before the packets that
 * arrived in the meantime are read. In that case this waits another `graceMs`, so that no peer is suspected because of
 * a local delay.
 */
export function afterPendingInput(clock: Clock, ms: number, graceMs: number, fn: () => void): () => void {
  const due = clock.now() + ms;
  let cancel = clock.after(ms, () => {
    if (clock.now() - due <= STALL_MS) fn();
    else cancel = clock.after(graceMs, fn);
  });
  return () => cancel();
}
