/** A connection within this process, for what speaks to connections only. */
import { Duplex, finished } from "node:stream";

class End extends Duplex {
  other: End | undefined;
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
    // Before the push: who reads may ask for more within it. Node's own `duplexPair` sets it afterwards, and then stands still.
    this.other.#taken = done;
    this.other.push(chunk);
  }

  override _final(done: () => void): void {
    if (!this.other) return;
    finished(this.other, { writable: false }, () => done());
    this.other.push(null);
  }

  /** Before all that it had to say was read, it breaks the other end off. Afterwards what that still says is dropped. */
  override _destroy(error: Error | null, done: (error: Error | null) => void): void {
    if (!this.other?.readableEnded) this.other?.destroy();
    this._read();
    done(error);
  }
}

/** The two ends of a connection within this process. Errors of one that is broken off are nobody's. */
export function connectionPair(): [Duplex, Duplex] {
  const [here, there] = [new End(), new End()];
  [here.other, there.other] = [there, here];
  for (const end of [here, there]) end.on("error", () => {});
  return [here, there];
}
