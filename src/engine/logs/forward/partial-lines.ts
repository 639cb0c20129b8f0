/** Entries of a log as receivers are to have them: lines without newline, and which of them are pieces of one. */
import { createHash } from "node:crypto";
import type { LogEntry } from "../../types.ts";
import type { LogLine, MessagePart } from "./types.ts";

type Stream = LogEntry["stream"];

export class PartialLines {
  /** The line that goes on, of each stream. */
  readonly #open = new Map<Stream, MessagePart>();

  line({ stream, line, time }: LogEntry): LogLine {
    const text = line.toString("utf8");
    const last = text.endsWith("\n");
    const before = this.#open.get(stream);
    let piece: MessagePart | undefined;
    if (before) piece = { id: before.id, ordinal: before.ordinal + 1, last };
    // The same when it is sent again.
    else if (!last) piece = { id: createHash("sha256").update(`${stream} ${time}`).digest("hex"), ordinal: 1, last };
    if (piece && !last) this.#open.set(stream, piece);
    else this.#open.delete(stream);
    return { stream, text: last ? text.slice(0, -1) : text, time, piece };
  }
}
