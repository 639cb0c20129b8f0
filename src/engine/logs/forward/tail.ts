/**
 * Reads a log for who sends it on: what is new, as soon as it is there, from a place that outlives the daemon. A file is
 * known by the time of its first line, which stays when it is rotated and compressed.
 */
import { closeSync, fstatSync, readSync } from "node:fs";
import type { LogEntry } from "../../types.ts";
import { openLogFile } from "../files.ts";
import { decodeEntry } from "../format.ts";
import type { FollowNotifier, LogLocation } from "../follow-notifier.ts";
import { openPlain } from "../read.ts";

const BLOCK = 128 * 1024;
const NEWLINE = 0x0a;

/** As it is written beside the log. */
export interface LogPosition {
  /** Time of the file's first line; "" where it has none yet. */
  readonly file: string;
  /** Bytes into it. */
  readonly at: number;
}

export interface Spot extends LogPosition, LogLocation {}

export class Tail {
  /** The log's files; they may be moved. */
  path: string;
  /** Files that were gone before they were come to. */
  missed = 0;
  readonly #growth: FollowNotifier;
  #fd: number | undefined;
  #spot: Spot;

  constructor(path: string, growth: FollowNotifier) {
    this.path = path;
    this.#growth = growth;
    this.#spot = { turn: growth.turns, at: 0, file: "" };
  }

  get spot(): Spot {
    return this.#spot;
  }

  /** Goes on behind a mark; without one, or where its file is gone, at the oldest line there is. */
  async find(mark: LogPosition | undefined): Promise<void> {
    let oldest = this.#growth.turns;
    for (let turn = this.#growth.turns; ; turn--) {
      const fd = await this.#open(turn);
      if (fd === undefined) {
        if (turn < this.#growth.turns) break;
        continue;
      }
      oldest = turn;
      const [first] = linesOf(fd, 0, fstatSync(fd).size).entries;
      closeSync(fd);
      if (mark && first && first.time === mark.file) return this.seek({ ...mark, turn });
    }
    this.seek({ turn: oldest, at: 0, file: "" });
  }

  seek(spot: Spot): void {
    this.close();
    this.#spot = spot;
  }

  /** Passes over all there is. */
  skip(): void {
    this.seek({ turn: this.#growth.turns, at: 0, file: "" });
    const file = openLogFile(this.path, 0);
    if (!file) return;
    const [first] = linesOf(file.fd, 0, file.size).entries;
    closeSync(file.fd);
    this.#spot = { ...this.#spot, at: file.size, file: first?.time ?? "" };
  }

  /** The next entries, `most` of them or fewer; none when all are read. */
  async take(most: number): Promise<LogEntry[]> {
    for (;;) {
      const { turn } = this.#spot;
      this.#fd ??= await this.#open(turn);
      if (this.#fd !== undefined) {
        const { size } = fstatSync(this.#fd);
        // Somebody else has emptied it.
        if (size < this.#spot.at) this.#spot = { turn, at: 0, file: "" };
        const { at, file } = this.#spot;
        const { entries, end } = linesOf(this.#fd, at, size, most);
        this.#spot = { turn, at: end, file: file || (entries[0]?.time ?? "") };
        if (entries.length > 0) return entries;
        if (end > at) continue;
      } else if (turn < this.#growth.turns) this.missed++;
      if (turn >= this.#growth.turns) return [];
      this.seek({ turn: turn + 1, at: 0, file: "" });
    }
  }

  close(): void {
    if (this.#fd !== undefined) closeSync(this.#fd);
    this.#fd = undefined;
  }

  #open(turn: number): Promise<number | undefined> {
    return openPlain(this.path, this.#growth.turns - turn);
  }
}

/** Whole lines from a place on, about a block of them, and where they end. */
function linesOf(fd: number, start: number, size: number, most = Number.POSITIVE_INFINITY) {
  const entries: LogEntry[] = [];
  for (let length = BLOCK; ; length *= 2) {
    const block = Buffer.alloc(Math.min(length, size - start));
    const got = readSync(fd, block, 0, block.length, start);
    let line = 0;
    for (let newline = block.indexOf(NEWLINE); newline >= 0 && newline < got; newline = block.indexOf(NEWLINE, line)) {
      const entry = decodeEntry(block.toString("utf8", line, newline));
      line = newline + 1;
      if (entry && entries.push(entry) >= most) break;
    }
    // A line may be longer than a block.
    if (line > 0 || start + length >= size) return { entries, end: start + line };
  }
}
