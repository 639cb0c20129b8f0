/** Reads a byte stream in pieces of a requested length. */
import { invalid } from "../../base/errors.ts";

export class Bytes {
  readonly #source: AsyncIterator<Uint8Array>;
  #held: Buffer = Buffer.alloc(0);

  constructor(source: AsyncIterable<Uint8Array>) {
    this.#source = source[Symbol.asyncIterator]();
  }

  /** Returns up to `most` bytes; undefined at the end of the stream. */
  async some(most: number): Promise<Buffer | undefined> {
    while (this.#held.length === 0) {
      const next = await this.#source.next();
      if (next.done) return undefined;
      this.#held = Buffer.from(next.value.buffer, next.value.byteOffset, next.value.byteLength);
    }
    return this.#take(most);
  }

  #take(most: number): Buffer {
    const taken = this.#held.subarray(0, most);
    this.#held = this.#held.subarray(taken.length);
    return taken;
  }

  /** Returns exactly `length` bytes; undefined at the end of the stream. Throws if the stream is truncated. */
  async exactly(length: number): Promise<Buffer | undefined> {
    if (length <= this.#held.length) return this.#take(length);
    const parts: Buffer[] = [];
    for (let left = length; left > 0;) {
      const part = await this.some(left);
      if (!part && parts.length === 0) return undefined;
      if (!part) throw invalid("invalid archive: unexpected end of data");
      parts.push(part);
      left -= part.length;
    }
    return parts.length === 1 ? parts[0] : Buffer.concat(parts);
  }

  /** Closes the source. */
  async close(): Promise<void> {
    await this.#source.return?.();
  }
}
