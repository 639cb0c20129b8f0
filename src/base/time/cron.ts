/** Cron expressions with five fields, in UTC unless they begin with `CRON_TZ=ZONE`. Pure. */
import { Cron } from "croner";

export interface CronSchedule {
  readonly text: string;
  /** The first tick after a time, both in milliseconds since the epoch. */
  readonly next: (after: number) => number | undefined;
}

/** Undefined if the expression is invalid or never matches. */
export function parseCron(text: string): CronSchedule | undefined {
  // The library takes a pattern with a colon for a single date.
  const [, timezone, pattern] = /^(?:(?:CRON_)?TZ=(\S+)\s)?([^:]+)$/.exec(text.trim()) ?? [];
  if (pattern === undefined) return undefined;
  try {
    const zone = timezone ? { timezone } : { utcOffset: 0 };
    const cron = new Cron(pattern.trim(), { ...zone, mode: "5-part", fixedTimeRule: "no-wildcard" });
    const next = (after: number) => cron.nextRun(new Date(after))?.getTime();
    return next(0) === undefined ? undefined : { text, next };
  } catch {
    return undefined;
  }
}
