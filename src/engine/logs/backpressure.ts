/**
 * Applies backpressure to a process whose output is produced faster than the log or an attached client consumes it.
 * Reading pauses while there is at least one holder.
 */
import type { ProcessIo } from "../../runtime/types.ts";

export class Backpressure {
  readonly #io: ProcessIo;
  readonly #holders = new Set<object>();
  #open = false;

  constructor(io: ProcessIo) {
    this.#io = io;
  }

  hold(holder: object): void {
    if (this.#open || this.#holders.has(holder)) return;
    this.#holders.add(holder);
    if (this.#holders.size === 1) this.#io.pause?.();
  }

  release(holder: object): void {
    if (this.#holders.delete(holder) && this.#holders.size === 0) this.#io.resume?.();
  }

  /** Disables backpressure after the process has exited. What is left in the pipes is read regardless. */
  open(): void {
    this.#open = true;
    if (this.#holders.size === 0) return;
    this.#holders.clear();
    this.#io.resume?.();
  }
}

/** High-water mark in bytes for a client of `attach` or `exec`. */
export const CLIENT_HIGH_WATER_MARK = 1024 * 1024;

/**
 * One reader's backlog in bytes. Applies backpressure above the high-water mark and releases it at a quarter of that.
 */
export class Backlog {
  readonly #flow: () => Backpressure | undefined;
  readonly #high: number;
  #bytes = 0;

  constructor(flow: () => Backpressure | undefined, high: number) {
    this.#flow = flow;
    this.#high = high;
  }

  add(bytes: number): void {
    this.#bytes += bytes;
    if (this.#bytes > this.#high) this.#flow()?.hold(this);
  }

  done(bytes: number): void {
    this.#bytes -= bytes;
    if (this.#bytes <= this.#high / 4) this.#flow()?.release(this);
  }

  close(): void {
    this.#flow()?.release(this);
  }
}
