/** Finds the start offset for `--tail` and `--since` without reading the whole log file. */
import { readSync } from "node:fs";
import { createBulkYielder } from "../../base/bulk.ts";
import { parseRfc3339 } from "../time.ts";
import type { LogFile } from "./files.ts";
import { decodeEntry } from "./format.ts";

const BLOCK = 64 * 1024;
const NEWLINE = 0x0a;

/** Returns the offset of the last `count` lines, and how many more must come from older files. */
export async function startOfTail(file: LogFile, count: number): Promise<{ start: number; missing: number }> {
  const maybeYield = createBulkYielder();
  const block = Buffer.alloc(BLOCK);
  let missing = count;
  for (let at = file.size; at > 0;) {
    await maybeYield();
    const from = Math.max(0, at - BLOCK);
    const got = readSync(file.fd, block, 0, at - from, from);
    for (let i = got - 1; i >= 0; i--) {
      // The newline at the very end closes the last line; each one before it opens a counted line.
      if (block[i] !== NEWLINE || from + i === file.size - 1) continue;
      if (--missing === 0) return { start: from + i + 1, missing };
    }
    at = from;
  }
  return { start: 0, missing: file.size > 0 ? missing - 1 : missing };
}

/**
 * Binary search for a line start at most one block before the first line at or after `since`. If the clock was set
 * back, lines logged since then are never missed.
 */
export function startOfTime(file: LogFile, since: number): number {
  let start = 0;
  for (let end = file.size; end - start > BLOCK;) {
    const middle = start + Math.floor((end - start) / 2);
    const line = lineAfter(file, middle);
    if (line && line.time < since) start = line.start;
    else end = middle;
  }
  return start;
}

/** Whether the file's first line is older than `since`, in which case no older file is needed. */
export const beginsBefore = (file: LogFile, since: number): boolean =>
  (lineAfter(file, -1)?.time ?? Number.POSITIVE_INFINITY) < since;

/** The first complete line that begins after `offset`. */
function lineAfter(file: LogFile, offset: number): { start: number; time: number } | undefined {
  let text: Buffer = Buffer.alloc(0);
  const begin = Math.max(0, offset);
  for (let at = begin; at < file.size;) {
    const block = Buffer.alloc(Math.min(BLOCK, file.size - at));
    const got = readSync(file.fd, block, 0, block.length, at);
    if (got === 0) return undefined;
    at += got;
    text = Buffer.concat([text, block.subarray(0, got)]);
    const first = offset < 0 ? 0 : text.indexOf(NEWLINE) + 1;
    const end = first === 0 && offset >= 0 ? -1 : text.indexOf(NEWLINE, first);
    if (end < 0) continue;
    const time = parseRfc3339(decodeEntry(text.toString("utf8", first, end))?.time ?? "");
    return time === undefined ? undefined : { start: begin + first, time };
  }
  return undefined;
}
