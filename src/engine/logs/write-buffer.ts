/**
 * Passes a process's output to its log, normally without buffering. Output is queued in two cases:
 * - The log is waiting for its forwarder. Backpressure then blocks the process once the queue is full.
 * - The log has `mode=non-blocking`. The process is never blocked, and output beyond the buffer's size is dropped.
 */
import { createBulkYielder } from "../../base/bulk.ts";
import type { OutputChunk } from "../../runtime/types.ts";
import { Backlog, type Backpressure } from "./backpressure.ts";
import type { ContainerLog } from "./log.ts";

/** The number of bytes that are written between two chances to yield to the event loop. */
const PIECE = 4 * 1024;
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
  readonly #maybeYield = createBulkYielder();
  #isScheduled = false;
  /** Resolves when the queue is empty, or when writing has paused to wait for the forwarder. */
  written: Promise<void> = Promise.resolve();

  constructor(log: ContainerLog, flow: Backpressure) {
    this.#log = log;
    this.#flow = flow;
    this.#backlog = new Backlog(() => flow, HIGH);
  }

  take(chunk: OutputChunk): void {
    if (!this.#log.isEnabled) return;
    const { buffer } = this.#log;
    if (this.#waiting === 0 && !this.#log.full && (buffer === undefined || chunk.data.length < PIECE)) {
      this.#log.write(chunk);
      return;
    }
    if (buffer !== undefined && this.#waiting > 0 && this.#waiting + chunk.data.length > buffer) return;
    this.#waiting += chunk.data.length;
    for (let at = 0; at < chunk.data.length; at += PIECE) {
      this.#queue.push({ ...chunk, data: chunk.data.subarray(at, at + PIECE) });
    }
    if (buffer === undefined) this.#backlog.add(chunk.data.length);
    if (!this.#isScheduled) this.written = this.#writeQueue();
  }

  async #writeQueue(): Promise<void> {
    this.#isScheduled = true;
    while (this.#queue.length > 0) {
      await this.#maybeYield();
      if (this.#log.full) return this.#waitForForwarder();
      this.#writeNext();
    }
    this.#isScheduled = false;
  }

  /** Pauses until the lagging forwarder makes progress. */
  #waitForForwarder(): void {
    const off = this.#log.forwarder?.changes.on(() => {
      off?.();
      this.written = this.#writeQueue();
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
