/**
 * Reads one output FIFO. Nothing is buffered here: output that cannot be handled yet stays in the pipe, where it survives
 * a crash of the daemon, and a full pipe blocks the process.
 *
 * epoll (`net.Socket`) watches the pipe while reads empty it. Once a read is full, the rest is read as a bulk stream
 * (`base/bulk.ts`). Reading through the asynchronous `fs` would occupy a libuv pool thread while the process is silent.
 */
import { closeSync, constants, openSync, readSync } from "node:fs";
import { Socket, type SocketConstructorOpts } from "node:net";
import { createBulkYielder } from "../../base/bulk.ts";
import { errnoOf } from "../../base/errors.ts";

const MIN_READ = 4 * 1024;
const MAX_READ = 64 * 1024;
/** Reads are sized to take about this long. A byte of short log lines costs a hundred times as much as one of an archive. */
const READ_MS = 0.5;

/** Shared by all readers. Data is copied out before the next read. */
const buffer = Buffer.allocUnsafeSlow(MAX_READ);

export class FifoReader {
  /** Resolves at the end of the output, or after `destroy`. */
  readonly closed: Promise<void>;
  readonly #fd: number;
  readonly #socket: Socket;
  readonly #onData: (data: Buffer) => void;
  readonly #maybeYield = createBulkYielder();
  #isPaused = true;
  #isBehind = false;
  #size = MIN_READ;

  /** Opens the FIFO, paused. */
  constructor(path: string, onData: (data: Buffer) => void) {
    this.#onData = onData;
    this.#fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
    const callback = (bytes: number): boolean => {
      if (bytes === MIN_READ) void this.#catchUp();
      onData(Buffer.from(buffer.subarray(0, bytes)));
      return true;
    };
    // With `onread`, a paused socket stops reading instead of filling a buffer of its own.
    const onread = { buffer: buffer.subarray(0, MIN_READ), callback };
    const socket = adoptFd(this.#fd, { readable: true, writable: false, onread });
    socket.pause();
    socket.on("error", () => socket.destroy());
    this.closed = new Promise((resolve) => socket.on("close", () => resolve()));
    this.#socket = socket;
  }

  /** Whether output may be waiting in the pipe for its turn. */
  get isBehind(): boolean {
    return this.#isBehind;
  }

  pause(): void {
    this.#isPaused = true;
    this.#socket.pause();
  }

  resume(): void {
    this.#isPaused = false;
    if (!this.#isBehind) this.#socket.resume();
  }

  destroy(): void {
    this.#socket.destroy();
  }

  /** Reads a backlog in the turns of a bulk stream, until the pipe is empty or the reader is paused. */
  async #catchUp(): Promise<void> {
    this.#isBehind = true;
    this.#socket.pause();
    try {
      do await this.#maybeYield();
      while (!this.#isPaused && !this.#socket.destroyed && this.#read());
    } finally {
      this.#isBehind = false;
      if (!this.#isPaused) this.#socket.resume();
    }
  }

  /** Reads once from the pipe, and adapts the size of the next read. Returns whether there may be more data. */
  #read(): boolean {
    const began = performance.now();
    let bytes = 0;
    try {
      bytes = readSync(this.#fd, buffer, 0, this.#size, null);
    } catch (error) {
      if (errnoOf(error) === "EAGAIN") return false;
    }
    if (bytes === 0) {
      this.destroy();
      return false;
    }
    this.#onData(Buffer.from(buffer.subarray(0, bytes)));
    const fitting = (bytes * READ_MS) / (performance.now() - began);
    this.#size = Math.max(MIN_READ, Math.min(MAX_READ, 2 * this.#size, Math.floor(fitting)));
    return true;
  }
}

/** Wraps a non-blocking descriptor, which is closed if that fails. */
export function adoptFd(fd: number, options: SocketConstructorOpts): Socket {
  try {
    return new Socket({ fd, ...options });
  } catch (error) {
    closeSync(fd);
    throw error;
  }
}
