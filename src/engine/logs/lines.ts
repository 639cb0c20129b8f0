/**
 * Splits a process's output into log lines of at most 16 KiB, as Docker's copier does. Longer lines become several
 * parts.
 */
import type { OutputChunk } from "../../runtime/types.ts";

export const MAX_LINE = 16 * 1024;
const NEWLINE = 0x0a;

export interface CutLine {
  readonly stream: OutputChunk["stream"];
  /** Without newline. */
  readonly data: Buffer;
  /** The line continues in the next part. */
  readonly partial: boolean;
  readonly at: number;
}

export class LineCutter {
  #rest: Record<OutputChunk["stream"], Buffer[]> = { stdout: [], stderr: [] };
  #size: Record<OutputChunk["stream"], number> = { stdout: 0, stderr: 0 };
  #at: Record<OutputChunk["stream"], number> = { stdout: 0, stderr: 0 };

  push(chunk: OutputChunk): CutLine[] {
    const { stream, at } = chunk;
    const out: CutLine[] = [];
    let start = 0;
    while (start < chunk.data.length) {
      if (this.#size[stream] === 0) this.#at[stream] = at;
      const remaining = MAX_LINE - this.#size[stream];
      const newline = chunk.data.indexOf(NEWLINE, start);
      if (newline >= 0 && newline - start <= remaining) {
        out.push(this.#take(stream, chunk.data.subarray(start, newline), false));
        start = newline + 1;
      } else if (chunk.data.length - start >= remaining) {
        const line = this.#take(stream, chunk.data.subarray(start, start + remaining), true);
        const whole = wholeCharacters(line.data);
        out.push({ ...line, data: line.data.subarray(0, whole) });
        this.#rest[stream] = [line.data.subarray(whole)];
        this.#size[stream] = MAX_LINE - whole;
        this.#at[stream] = at;
        start += remaining;
      } else {
        this.#rest[stream].push(chunk.data.subarray(start));
        this.#size[stream] += chunk.data.length - start;
        start = chunk.data.length;
      }
    }
    return out;
  }

  /** Returns the unterminated remainders when the process has exited. */
  end(): CutLine[] {
    return (["stdout", "stderr"] as const)
      .filter((stream) => this.#size[stream] > 0)
      .map((stream) => this.#take(stream, Buffer.alloc(0), false));
  }

  #take(stream: OutputChunk["stream"], last: Buffer, partial: boolean): CutLine {
    const data = this.#size[stream] === 0 ? last : Buffer.concat([...this.#rest[stream], last]);
    this.#rest[stream] = [];
    this.#size[stream] = 0;
    return { stream, data, partial, at: this.#at[stream] };
  }
}

/** The length without a trailing incomplete UTF-8 character. Entries are text, so a split character would be lost. */
function wholeCharacters(data: Buffer): number {
  for (let back = 1; back <= 3; back++) {
    const byte = data[data.length - back] ?? 0;
    if ((byte & 0xc0) === 0x80) continue;
    const length = byte >= 0xf0 ? 4 : byte >= 0xe0 ? 3 : byte >= 0xc0 ? 2 : 1;
    return length > back ? data.length - back : data.length;
  }
  return data.length;
}
