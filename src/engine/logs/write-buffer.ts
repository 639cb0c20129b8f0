/**
 * Buffers process output for the log. Splitting and encoding a flood of short lines costs more than reading it, so the
 * work runs in time slices that yield to the event loop. Backpressure blocks the process when too much is queued.
 */
import type { OutputChunk } from "../../runtime/types.ts";
import { Backlog, type Backpressure } from "../containers/io/backpressure.ts";
import type { ContainerLog } from "./log.ts";

/** Milliseconds of work per event-loop iteration, and bytes written between two checks of the clock. */
const SLICE_MS = 4;
const PIECE = 16 * 1024;
/**
 * The high-water mark: one read. It is small because a daemon crash loses queued bytes, but not those still in the
 * pipe.
 */
const HIGH = 64 * 1024;

export class LogWriteBuffer {
  readonly #log: ContainerLog;
  readonly #flow: Backpressure;
  readonly #backlog: Backlog;
  readonly #queue: OutputChunk[] = [];
  #waiting = 0;
  #scheduled = false;

  constructor(log: ContainerLog, flow: Backpressure) {
    this.#log = log;
    this.#flow = flow;
    this.#backlog = new Backlog(() => flow, HIGH);
  }

  take(chunk: OutputChunk): void {
    if (!this.#log.isEnabled) return;
    const { buffer } = this.#log;
    if (buffer !== undefined && this.#waiting > 0 && this.#waiting + chunk.data.length > buffer) return;
    this.#waiting += chunk.data.length;
    for (let at = 0; at < chunk.data.length; at += PIECE) {
      this.#queue.push({ ...chunk, data: chunk.data.subarray(at, at + PIECE) });
    }
    if (buffer === undefined) this.#backlog.add(chunk.data.length);
    if (!this.#scheduled) this.#slice();
  }

  #slice(): void {
    this.#scheduled = false;
    const until = performance.now() + SLICE_MS;
    while (this.#queue.length > 0) {
      if (this.#log.full) {
        this.#waitForForwarder();
        return;
      }
      this.#writeNext();
      if (performance.now() >= until) break;
    }
    if (this.#queue.length > 0) {
      this.#scheduled = true;
      setImmediate(() => this.#slice());
    }
  }

  /** Pauses until the lagging forwarder makes progress. */
  #waitForForwarder(): void {
    this.#scheduled = true;
    const off = this.#log.forwarder?.changes.on(() => {
      off?.();
      setImmediate(() => this.#slice());
    });
  }

  #writeNext(): void {
    const piece = this.#queue.shift();
    if (!piece) return;
    this.#log.write(piece);
    this.#waiting -= piece.data.length;
    if (this.#log.buffer === undefined) this.#backlog.done(piece.data.length);
  }

  /** Writes everything that is queued, synchronously. */
  finish(): void {
    while (this.#queue.length > 0) this.#writeNext();
  }

  /**
   * For a daemon shutdown while the process keeps running: writes what was read and leaves the rest in the pipe for the
   * next daemon.
   */
  handOver(): void {
    this.#flow.hold(this);
    this.finish();
    this.#log.writeUnfinished();
  }
}
