import { type Clock, systemClock } from "../base/time/clock.ts";

/** System timers with a monotonic clock. The gossip module only uses time differences. */
export const monotonicClock: Clock = { ...systemClock, now: () => performance.now() };
