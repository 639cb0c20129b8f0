/**
 * Cron expressions with five fields, in UTC unless they begin with `CRON_TZ=ZONE`. Pure.
 *
 * When daylight saving time begins or ends, a fixed time such as `30 2` is one tick: after the gap, or at its first
 * occurrence. With `*` or a step in the minute or hour, every matching time that occurs is a tick.
 */
import { Cron } from "croner";

export interface CronSchedule {
  readonly text: string;
  /** The first tick after a time, both in milliseconds since the epoch. */
  readonly next: (after: number) => number | undefined;
  /** Why the author may have meant other times, and how to write either meaning. */
  readonly ambiguity: string | undefined;
}

/** The last value of each field. As in Kubernetes, the week ends on Saturday, so `1/2` does not include Sunday. */
const lastValues = [59, 23, 31, 12, 6];

/** The IANA time zones with three letters. ICU accepts further abbreviations, and picks one of their meanings. */
const shortIanaZones = /^(?:UTC|UCT|GMT|CET|EET|MET|WET|EST|MST|HST|PRC|ROC|ROK)$/i;

function zoneAmbiguity(timeZone: string | undefined): string | undefined {
  if (!timeZone || !/^[a-z]{3}$/i.test(timeZone) || shortIanaZones.test(timeZone)) return undefined;
  const resolved = new Intl.DateTimeFormat("en", { timeZone }).resolvedOptions().timeZone;
  return `the time zone ${timeZone} is ambiguous, and Skein reads it as ${resolved}; write that name, or another such as Europe/London`;
}

/** Lists enough matching days to cover every day of a month. */
const matchingDays = (dayOfMonth: string, dayOfWeek: string): string =>
  new Cron(`0 0 ${dayOfMonth} * ${dayOfWeek}`, { utcOffset: 0 }).nextRuns(32, new Date(0)).join();

/**
 * If both day fields are restricted, a day needs to match only one. The library counts a wildcard with a step of 1 as a
 * restriction, which then matches every day. Vixie cron and Kubernetes count it as a wildcard.
 */
function dayAmbiguity(prefix: string, fields: readonly string[]): string | undefined {
  const [minute, hour, dayOfMonth = "", month, dayOfWeek = ""] = fields;
  const plain = (field: string) => (/^[*?]\/0*1(?:,|$)/.test(field) ? "*" : field);
  if (plain(dayOfMonth) === dayOfMonth && plain(dayOfWeek) === dayOfWeek) return undefined;
  if (matchingDays(dayOfMonth, dayOfWeek) === matchingDays(plain(dayOfMonth), plain(dayOfWeek))) return undefined;
  const restricted = `${prefix}${minute} ${hour} ${plain(dayOfMonth)} ${month} ${plain(dayOfWeek)}`;
  const daily = `${prefix}${minute} ${hour} * ${month} *`;
  return `*/1 in a day field is ambiguous: write '${restricted}' for the days that cron and Kubernetes choose, or '${daily}' for every day, as Skein reads it`;
}

/** Parses an expression. Unlike `parseCron`, it accepts an ambiguous one, so that a stored schedule keeps its times. */
export function parseStoredCron(text: string): CronSchedule | undefined {
  // Colons are rejected, because the library would read such a pattern as a single date.
  const [, prefix = "", timezone, pattern] = /^((?:CRON_)?TZ=(\S+)\s)?([^:]+)$/.exec(text.trim()) ?? [];
  if (pattern === undefined) return undefined;
  const written = pattern.trim().split(/\s+/);
  const fields = written.map((field, index) => field.replace(/(?<=^|,)(\w+)\//g, `$1-${lastValues[index]}/`));
  try {
    const zone = timezone ? { timezone } : { utcOffset: 0 };
    const cron = new Cron(fields.join(" "), { ...zone, mode: "5-part", fixedTimeRule: "no-wildcard" });
    const next = (after: number) => cron.nextRun(new Date(after))?.getTime();
    if (next(0) === undefined) return undefined;
    return { text, next, ambiguity: zoneAmbiguity(timezone) ?? dayAmbiguity(prefix, fields) };
  } catch {
    return undefined;
  }
}

/** Parses a new expression. Returns undefined if it is invalid or ambiguous, or never matches. */
export function parseCron(text: string): CronSchedule | undefined {
  const schedule = parseStoredCron(text);
  return schedule?.ambiguity ? undefined : schedule;
}
