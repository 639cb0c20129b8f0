/** Lines for the error output. Where that is the journal they begin with their priority, as it reads them (sd-daemon(3)). */
import { fstatSync } from "node:fs";
import type { Writable } from "node:stream";
import type { Level } from "../base/log.ts";

const priorities: Readonly<Record<Level, number>> = { error: 3, warn: 4, info: 6, debug: 7 };

/** JOURNAL_STREAM names the device and inode of the stream; one that was replaced since is no journal. */
export function isJournal(stream: string | undefined, { dev, ino }: { dev: number; ino: number }): boolean {
  return stream === `${dev}:${ino}`;
}

/** Bytes that may wait for a reader that stands still. */
const MAX_UNREAD = 4 * 1024 * 1024;

/**
 * Writes what the stream takes, and drops the rest: to tell that a full disk or a closed pipe took no line would be another such
 * line, for ever.
 */
export function lossy(stream: Writable): (text: string) => void {
  let lost = 0;
  stream.on("error", () => {});
  return (text) => {
    if (stream.writableLength > MAX_UNREAD) {
      lost++;
      return;
    }
    const before = lost;
    lost = 0;
    stream.write(before > 0 ? `\n${before} messages could not be written\n${text}` : text, (error) => {
      if (error) lost += before + 1;
    });
  };
}

export function errorOutput(
  write: (text: string) => void = lossy(process.stderr),
  journal: boolean = isJournal(process.env.JOURNAL_STREAM, fstatSync(2)),
): (line: string, level: Level) => void {
  if (!journal) return (line) => write(`${line}\n`);
  return (line, level) => write(line.replace(/^/gm, `<${priorities[level]}>`).concat("\n"));
}
