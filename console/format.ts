/**
 * Formats numbers and times for display. Pure. It avoids `Intl`, whose locale data takes longer to load than the first
 * render.
 */
import { inLargestUnit } from "../src/base/size.ts";
import { ago as age } from "../src/base/time/duration.ts";

/** Adds thousands separators: "30,000". */
export const number = (n: number): string => String(n).replace(/\B(?=(?:\d{3})+$)/g, ",");

export const count = (n: number, one: string, many = `${one}s`): string => `${number(n)} ${n === 1 ? one : many}`;

export const ago = (ms: number): string => (ms < 4_500 ? "now" : age(ms));

/** Formats the local time as "14:05:09". */
export const clock = (time: number): string => new Date(time).toTimeString().slice(0, 8);

/** Formats the local time as "Jan 09 14:05:09". */
export const dateAndClock = (time: number): string => `${new Date(time).toDateString().slice(4, 10)} ${clock(time)}`;

export function bytes(n: number): string {
  const { value, unit } = inLargestUnit(n);
  return `${value >= 10 || unit === "B" ? Math.round(value) : value.toFixed(1)} ${unit}`;
}

/** Formats a size without rounding, so that different sizes never look alike. */
export function exactBytes(n: number): string {
  const { value, unit } = inLargestUnit(n, true);
  return `${number(value)} ${unit}`;
}

/** Formats a duration without rounding: "500 ms", "90 s", "2 min". */
export function duration(ms: number): string {
  if (ms > 0 && ms % 3_600_000 === 0) return `${ms / 3_600_000} h`;
  if (ms > 0 && ms % 60_000 === 0) return `${ms / 60_000} min`;
  return ms > 0 && ms < 1_000 ? `${ms} ms` : `${ms / 1_000} s`;
}

/** Formats a rate: "0.4/s", "120/s", "3.1k/s". */
export function rate(n: number): string {
  if (n >= 1_000) return `${n >= 10_000 ? Math.round(n / 1_000) : (n / 1_000).toFixed(1)}k/s`;
  return `${n > 0 && n < 10 ? Number(n.toFixed(1)) : Math.round(n)}/s`;
}

/** Joins items as "a, b and c". */
export function list(items: readonly string[]): string {
  return items.length < 2 ? items.join("") : `${items.slice(0, -1).join(", ")} and ${items.at(-1)}`;
}

/** A cache of sort keys, since sorting a thousand names takes ten thousand comparisons. */
const keys = new Map<string, string>();
const MAX_KEYS = 20_000;

function keyOf(name: string): string {
  const known = keys.get(name);
  if (known !== undefined) return known;
  if (keys.size >= MAX_KEYS) keys.clear();
  const key = name.replace(/\d+/g, (digits) => digits.padStart(9, "0"));
  keys.set(name, key);
  return key;
}

/** Compares names in natural order: "node-2" comes before "node-10". */
export function byName(a: { readonly name: string }, b: { readonly name: string }): number {
  const [one, other] = [keyOf(a.name), keyOf(b.name)];
  return one === other ? 0 : one < other ? -1 : 1;
}

/** Returns the message of a thrown value. */
export const reasonIn = (error: unknown): string => (error instanceof Error ? error.message : String(error));

/** Separates a task's error from the log lines that the engine appends as JSON strings. */
export function splitReason(text: string): { readonly message: string; readonly lines: readonly string[] } {
  const [, message, quoted = ""] = /^(.*?)[\s;,.]*last log lines: ((?:"(?:[^"\\]|\\.)*"[\s,]*)+)$/s.exec(text) ?? [];
  try {
    const lines = (quoted.match(/"(?:[^"\\]|\\.)*"/g) ?? []).map((line) => String(JSON.parse(line)));
    return { message: message ?? text, lines };
  } catch {
    return { message: text, lines: [] };
  }
}
