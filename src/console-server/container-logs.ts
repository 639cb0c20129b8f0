/** Reads one container's log from the Engine API, and converts it to the line records that the console's page shows. */
import { type EngineAddress, sendRequest } from "../base/engine-client.ts";
import { invalid } from "../base/errors.ts";
import { lineSearch } from "../base/log-text.ts";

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

interface LogRequest {
  readonly container: string;
  /** The display name. */
  readonly name: string;
  readonly node: string;
  readonly search: string;
  readonly tail: string;
  /** A Unix time, or "". */
  readonly since: string;
  readonly follow: boolean;
}

export async function* containerLines(target: EngineAddress, request: LogRequest, signal: AbortSignal) {
  const { container, follow, name, node, search, tail } = request;
  const query = new URLSearchParams({ stdout: "1", stderr: "1", timestamps: "1", follow: follow ? "1" : "0", tail });
  if (request.since) query.set("since", request.since);
  const path = `/containers/${encodeURIComponent(container)}/logs?${query}`;
  const response = await sendRequest(target, { path, signal });
  const cutter = new OutputCutter(String(response.headers["content-type"]).includes("multiplexed"));
  const isMatch = lineSearch(search);
  try {
    for await (const part of response) {
      for (const { stream, text } of cutter.add(part)) {
        const space = text.indexOf(" ");
        const line = text.slice(space + 1);
        if (!isMatch(line)) continue;
        yield { time: Date.parse(text.slice(0, space)), stream, service: name, slot: 0, task: "", node, line };
      }
    }
  } catch (error) {
    if (!signal.aborted) throw error;
  }
}
