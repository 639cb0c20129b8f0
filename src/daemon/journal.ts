/** Log output to stderr. If stderr is the systemd journal, each line gets a priority prefix (sd-daemon(3)). */
import { fstatSync } from "node:fs";
import type { Writable } from "node:stream";
import type { Level } from "../base/log.ts";

const priorities: Readonly<Record<Level, number>> = { error: 3, warn: 4, info: 6, debug: 7 };

/**
 * JOURNAL_STREAM holds the device and inode of the journal's stream. They differ if stderr has been redirected since.
 */
export function isJournal(stream: string | undefined, { dev, ino }: { dev: number; ino: number }): boolean {
  return stream === `${dev}:${ino}`;
}

/** Maximum number of bytes buffered for a stalled reader. */
const MAX_UNREAD = 4 * 1024 * 1024;

/**
 * Returns a writer that drops what the stream does not accept. Logging a failed write (full disk, closed pipe) would
 * fail in turn and loop forever.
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
