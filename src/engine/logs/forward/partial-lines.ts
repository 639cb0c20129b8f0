/** Converts log entries for receivers: strips the newline and numbers the parts of a long line. */
import { createHash } from "node:crypto";
import type { LogEntry } from "../../types.ts";
import type { LogLine, MessagePart } from "./types.ts";

type Stream = LogEntry["stream"];

export class PartialLines {
  /** The unfinished line of each stream. */
  readonly #open = new Map<Stream, MessagePart>();

  line({ stream, line, time }: LogEntry): LogLine {
    const text = line.toString("utf8");
    const last = text.endsWith("\n");
    const before = this.#open.get(stream);
    let piece: MessagePart | undefined;
    if (before) piece = { id: before.id, ordinal: before.ordinal + 1, last };
    // The id is deterministic, so that a resent part has the same one.
    else if (!last) piece = { id: createHash("sha256").update(`${stream} ${time}`).digest("hex"), ordinal: 1, last };
    if (piece && !last) this.#open.set(stream, piece);
    else this.#open.delete(stream);
    return { stream, text: last ? text.slice(0, -1) : text, time, piece };
  }
}
