/** A bounded buffer of log lines from several sources, sorted by timestamp. Pure. */
import type { LogRow } from "../src/diagnostics/inspect/types.ts";

export const MAX_LINES = 50_000;
const MAX_INDENT = 20;

/**
 * Inserts lines in order, and returns the number of old lines that it dropped. Lines from different hosts arrive almost
 * sorted, so the search starts at the end.
 */
export function add(lines: LogRow[], fresh: readonly LogRow[], max = MAX_LINES): number {
  for (const line of fresh) {
    let at = lines.length;
    // A task keeps the order of its own lines, even if its clock was set back.
    while (at > 0 && (lines[at - 1]?.time ?? 0) > line.time && lines[at - 1]?.task !== line.task) at--;
    if (at === lines.length) lines.push(line);
    else lines.splice(at, 0, line);
  }
  return lines.splice(0, Math.max(0, lines.length - max)).length;
}

/** A resumed stream starts this long before the newest line, because the nodes' clocks and delays differ. */
const OVERLAP_MS = 30_000;

/** Where an interrupted stream continues, as a Unix time, and a filter that drops the lines that it repeats. */
export function resumption(lines: readonly LogRow[]): { since: number | undefined; isNew: (row: LogRow) => boolean } {
  const newest = lines.at(-1);
  if (!newest) return { since: undefined, isNew: () => true };
  const since = Math.floor((newest.time - OVERLAP_MS) / 1000);
  const keyOf = ({ time, task, stream, line }: LogRow) => `${time} ${task} ${stream} ${line}`;
  const known = Map.groupBy(
    lines.filter(({ time }) => time >= since * 1000),
    keyOf,
  );
  return { since, isNew: (row) => known.get(keyOf(row))?.pop() === undefined };
}

/** Indents a line of JSON. Only white space changes, so that numbers, escapes and repeated keys stay as written. */
export function indented(line: string): string {
  try {
    JSON.parse(line);
  } catch {
    return line;
  }
  let depth = 0;
  const newLine = (change: number) => {
    depth += change;
    return `\n${"  ".repeat(Math.min(depth, MAX_INDENT))}`;
  };
  return line.replace(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") return token + newLine(1);
    if (token === "}" || token === "]") return newLine(-1) + token;
    return token === "," ? token + newLine(0) : token === ":" ? ": " : token.trim();
  });
}
