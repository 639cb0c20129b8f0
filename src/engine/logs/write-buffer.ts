/**
 * Output on its way to the log. Cutting and encoding a flood of short lines costs more than reading it: the work is done
 * in slices between which the event loop turns, and the process is held up when too much waits.
 */
import type { OutputChunk } from "../../runtime/types.ts";
import { Backlog, type Backpressure } from "../containers/io/backpressure.ts";
import type { ContainerLog } from "./log.ts";

/** Milliseconds of work per turn, and bytes per piece: the clock is looked at after each. */
const SLICE_MS = 4;
const PIECE = 16 * 1024;
/** Bytes that may wait before the process is held up: one read. They die with a daemon that is killed; those in the pipe do not. */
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
    if (!this.#log.kept) return;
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
        this.#waitForRoom();
        return;
      }
      this.#one();
      if (performance.now() >= until) break;
    }
    if (this.#queue.length > 0) {
      this.#scheduled = true;
      setImmediate(() => this.#slice());
    }
  }

  /** A receiver is behind: it goes on when that has changed. */
  #waitForRoom(): void {
    this.#scheduled = true;
    const off = this.#log.forwarder?.changes.on(() => {
      off?.();
      setImmediate(() => this.#slice());
    });
  }

  #one(): void {
    const piece = this.#queue.shift();
    if (!piece) return;
    this.#log.write(piece);
    this.#waiting -= piece.data.length;
    if (this.#log.buffer === undefined) this.#backlog.done(piece.data.length);
  }

  /** The process is done: all that waits is written now. */
  finish(): void {
    while (this.#queue.length > 0) this.#one();
  }

  /** The daemon ends and the process goes on: what was read is written, the rest stays in the pipe for the next daemon. */
  handOver(): void {
    this.#flow.hold(this);
    this.finish();
    this.#log.writeUnfinished();
  }
}
