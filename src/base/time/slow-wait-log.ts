/** Logs what a slow operation is waiting for. */
import { type Clock, systemClock } from "./clock.ts";
import type { Logger } from "../log.ts";

/** A warning is logged each time this interval passes. */
const WARN_INTERVAL_MS = 4_000;

/** Awaits `work`, and periodically logs that `what` is still pending. */
export async function waitFor<T>(what: string, work: Promise<T>, log: Logger, clock: Clock = systemClock): Promise<T> {
  const began = clock.now();
  const cancel = clock.every(WARN_INTERVAL_MS, () =>
    log.warn("still waiting", { for: what, seconds: Math.round((clock.now() - began) / 1_000) }),
  );
  try {
    return await work;
  } finally {
    cancel();
  }
}
