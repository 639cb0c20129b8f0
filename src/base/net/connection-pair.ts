/** An in-process equivalent of socketpair(2), for code that accepts only connections. */
import { Duplex, finished } from "node:stream";

class End extends Duplex {
  other: End | undefined;
  /** Completes the other end's pending write. It is called when this end's reader asks for more data. */
  #taken: (() => void) | undefined;

  override _read(): void {
    const taken = this.#taken;
    this.#taken = undefined;
    taken?.();
  }

  override _write(chunk: Buffer, _encoding: BufferEncoding, done: () => void): void {
    if (!this.other || this.other.destroyed || chunk.length === 0) {
      done();
      return;
    }
    // The callback must be set before the push, during which the reader may request more. Node's `duplexPair` sets it
    // afterwards and then stalls.
    this.other.#taken = done;
    this.other.push(chunk);
  }

  override _final(done: () => void): void {
    if (!this.other) return;
    finished(this.other, { writable: false }, () => done());
    this.other.push(null);
  }

  /**
   * Destroys the other end too, unless that end has read everything up to EOF. In that case its further writes are
   * discarded.
   */
  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!this.other?.readableEnded) this.other?.destroy();
    this._read();
    done(error);
  }
}

/** Returns the two ends of an in-process connection. An error on either end does not crash the process. */
export function connectionPair(): [Duplex, Duplex] {
  const here = new End();
  const there = new End();
  [here.other, there.other] = [there, here];
  for (const end of [here, there]) end.on("error", () => {});
  return [here, there];
}
