/** A bounded buffer of log lines from several sources, sorted by timestamp. Pure. */
import type { LogRow } from "../src/diagnostics/inspect/types.ts";

export const MAX_LINES = 50_000;

/** Inserts lines in order. Lines from different hosts arrive almost sorted, so the search starts at the end. */
export function add(lines: LogRow[], fresh: readonly LogRow[], max = MAX_LINES): void {
  for (const line of fresh) {
    let at = lines.length;
    while (at > 0 && (lines[at - 1]?.time ?? 0) > line.time) at--;
    if (at === lines.length) lines.push(line);
    else lines.splice(at, 0, line);
  }
  if (lines.length > max) lines.splice(0, lines.length - max);
}
