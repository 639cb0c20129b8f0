/** Splits the log streams of the Engine API into lines, for its clients. Pure. */
import { invalid } from "./errors.ts";

const HEADER = 8;
const STDERR = 2;
/** Far more than a log entry, which has at most 16 KiB of output. */
const MAX_PIECE_BYTES = 1 << 20;

interface Piece {
  readonly stream: "stdout" | "stderr";
  readonly text: string;
}

/**
 * Incrementally splits a log stream into lines. The stream is multiplexed (frames with an 8-byte header), or plain text
 * if the container has a TTY. A line that is longer than a frame is returned in several pieces.
 */
export class OutputCutter {
  readonly #framed: boolean;
  readonly #keepsLineEnds: boolean;
  #pending = Buffer.alloc(0);

  constructor(framed: boolean, keepsLineEnds = false) {
    this.#keepsLineEnds = keepsLineEnds;
    this.#framed = framed;
  }

  add(data: Buffer): Piece[] {
    this.#pending = Buffer.concat([this.#pending, data]);
    const found: Piece[] = [];
    for (;;) {
      const end = this.#framed ? this.#frameEnd() : this.#lineEnd();
      if (end <= 0 || end > this.#pending.length) return found;
      const stream = this.#framed && this.#pending[0] === STDERR ? "stderr" : "stdout";
      const text = this.#pending.toString("utf8", this.#framed ? HEADER : 0, end);
      found.push({ stream, text: this.#keepsLineEnds ? text : text.replace(/\r?\n$/, "") });
      this.#pending = this.#pending.subarray(end);
    }
  }

  #frameEnd(): number {
    if (this.#pending.length < HEADER) return 0;
    const length = this.#pending.readUInt32BE(4);
    if (length > MAX_PIECE_BYTES) throw invalid("a frame of the log is too large");
    return HEADER + length;
  }

  #lineEnd(): number {
    const end = this.#pending.indexOf(10) + 1;
    if (end > 0 || this.#pending.length < MAX_PIECE_BYTES) return end;
    // Cut an overlong line where one of its log entries begins, so that the next piece starts with a timestamp too.
    const nextPart = this.#pending.toString("latin1", MAX_PIECE_BYTES / 2).search(/\d{4}-\d\d-\d\dT[\d:.]{18}Z /);
    return nextPart < 0 ? MAX_PIECE_BYTES : MAX_PIECE_BYTES / 2 + nextPart;
  }
}
