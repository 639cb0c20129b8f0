/** Finds the error above a stack trace in a program's output. Pure. */
import { stripVTControlCharacters } from "node:util";

/** How many of the last lines are searched. */
export const TRACE_SEARCH_LINES = 200;

/** A frame of JavaScript, Java, .NET, Ruby, PHP, Go or Rust. */
const frame = /^(?:\s+(?:at |from |\d+: |\S+\.go:\d)|#\d+ )/;
/** What else lies between the error and its last frame, such as Node's "Require stack" and Go's function names. */
const filler = /^(?:\s|$|- |#\d+ |goroutine \d|created by |\[signal |\S+\(.*\)$|.{0,12}(?:stack|trace):$)/i;

/**
 * Returns the last `count` lines. If they have a stack trace whose error lies further up, that line and "…" come first.
 */
export function tailWithError(lines: readonly string[], count: number): { error: string[]; tail: string[] } {
  const tail = lines.slice(-count);
  const start = lines.length - tail.length;
  const plain = (line: string) => stripVTControlCharacters(line.slice(0, 500)).trimEnd();
  const lastFrame = lines.findLastIndex((line, at) => at >= start && frame.test(plain(line)));
  const at = lines.slice(0, Math.max(0, lastFrame)).findLastIndex((line) => !filler.test(plain(line)));
  const error = at >= 0 && at < start ? lines.slice(at, at + 1) : [];
  return { error: error.length > 0 && at < start - 1 ? [...error, "…"] : error, tail };
}
