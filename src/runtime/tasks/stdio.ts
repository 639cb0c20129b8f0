/**
 * Stdio of container processes through FIFOs. The shim keeps both ends of each FIFO open, so the process neither blocks
 * on a missing reader nor gets SIGPIPE while the daemon is down. A new daemon reopens them.
 *
 * The descriptors are non-blocking and polled by epoll (`net.Socket`). Reading a FIFO through `fs` would occupy a libuv
 * pool thread for as long as the process writes nothing.
 */
import { closeSync, constants, existsSync, mkdirSync, openSync, rmdirSync, unlinkSync } from "node:fs";
import { Socket, type SocketConstructorOpts } from "node:net";
import type { Writable } from "node:stream";
import { setTimeout as delay } from "node:timers/promises";
import { deferred, Emitter } from "../../base/async.ts";
import { errnoOf } from "../../base/errors.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { backoffDelay } from "../../base/time/backoff.ts";
import type { Containerd } from "../containerd/client.ts";
import { ignoreNotFound } from "../containerd/errors.ts";
import { mkfifo } from "../libc.ts";
import type { OutputChunk, ProcessIo } from "../types.ts";

/** Timeout for containerd and the shim to start a process. The deadline also unblocks a stuck shim. */
export const START_TIMEOUT_MS = 120_000;
/** How long an exited exec's output is read while its children hold the pipes open. Later output is dropped. */
export const DRAIN_MS = 2_000;
/** The interval of checking an exited process's pipes. */
const POLL_INTERVAL_MS = 100;
const CLOSE_TIMEOUT_MS = 10_000;
/** The maximum backoff when polling for the shim to open stdin. */
const MAX_READER_BACKOFF_MS = 250;

/** FIFO paths as passed to containerd; "" for an absent stream. */
export interface FifoPaths {
  readonly stdin: string;
  readonly stdout: string;
  readonly stderr: string;
}

/** Creates a process's FIFOs in their own directory. */
export function makeFifos(dir: string, options: { stdin: boolean; tty: boolean }): FifoPaths {
  removeTree(dir);
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  const make = (name: string): string => {
    mkfifo(`${dir}/${name}`);
    return `${dir}/${name}`;
  };
  return {
    stdin: options.stdin ? make("stdin") : "",
    stdout: make("stdout"),
    stderr: options.tty ? "" : make("stderr"),
  };
}

/** Undoes `makeFifos`, avoiding a directory walk in the common case. */
export function removeFifos(dir: string, { stdin, stdout, stderr }: FifoPaths): void {
  try {
    for (const path of [stdin, stdout, stderr]) if (path) unlinkSync(path);
    rmdirSync(dir);
  } catch {
    removeTree(dir);
  }
}

/** The output FIFOs that exist in a directory. */
export function outputsIn(dir: string): FifoPaths {
  const known = (name: string) => (existsSync(`${dir}/${name}`) ? `${dir}/${name}` : "");
  return { stdin: "", stdout: known("stdout"), stderr: known("stderr") };
}

/** Opens our FIFO ends for a container's init process or an exec. */
export function taskIo(containerd: Containerd, id: string, execId: string, fifos: FifoPaths): Stdio {
  return new Stdio(fifos, async () => {
    const request = { containerId: id, execId, stdin: true };
    await ignoreNotFound(containerd.tasks.closeIO(request, containerd.call({ timeoutMs: CLOSE_TIMEOUT_MS })));
  });
}

/** The shared read buffer. Data is copied out before the next read. */
const readBuffer = Buffer.allocUnsafeSlow(64 * 1024);

/**
 * Our ends of a process's FIFOs. No output is dropped: until the first listener is attached, and while reading is
 * paused, it stays in the pipe, and a full pipe blocks the process (backpressure).
 */
export class Stdio implements ProcessIo {
  #outputs = new Emitter<OutputChunk>();
  #readers: Socket[] = [];
  #stdin: Socket | undefined;
  readonly #stdinPath: string;
  #isOver = false;
  #closeIo: () => Promise<void>;
  #flowing = false;
  #paused = false;
  #bytes = 0;
  readonly drained: Promise<void>;

  /** `closeIo` tells the shim to close its own end of stdin. */
  constructor(paths: FifoPaths, closeIo: () => Promise<void>) {
    this.#closeIo = closeIo;
    this.#stdinPath = paths.stdin;
    const ends: Promise<void>[] = [];
    try {
      if (paths.stdout) ends.push(this.#read(paths.stdout, "stdout"));
      if (paths.stderr) ends.push(this.#read(paths.stderr, "stderr"));
      // O_RDWR, because a write-only open fails until the shim has opened its end. It is never read.
      if (paths.stdin) {
        const fd = openSync(paths.stdin, constants.O_RDWR | constants.O_NONBLOCK);
        this.#stdin = adoptFd(fd, { readable: false, writable: true });
        this.#stdin.on("error", () => {});
      }
    } catch (error) {
      this.destroy();
      throw error;
    }
    this.drained = Promise.all(ends).then(() => {});
  }

  get stdin(): Writable | undefined {
    return this.#stdin;
  }

  onOutput(listener: (chunk: OutputChunk) => void): () => void {
    const remove = this.#outputs.on(listener);
    this.#flow();
    return remove;
  }

  discard(): void {
    this.#flow();
  }

  #read(path: string, stream: OutputChunk["stream"]): Promise<void> {
    const fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
    const end = deferred<void>();
    const take = (bytes: number): boolean => {
      this.#bytes += bytes;
      this.#outputs.emit({ stream, data: Buffer.from(readBuffer.subarray(0, bytes)), at: Date.now() });
      return true;
    };
    // With `onread`, a paused socket stops reading. Otherwise Node would buffer output that a daemon crash would lose.
    const socket = adoptFd(fd, { readable: true, writable: false, onread: { buffer: readBuffer, callback: take } });
    socket.pause();
    socket.on("error", () => socket.destroy());
    socket.on("close", () => end.resolve());
    this.#readers.push(socket);
    return end.promise;
  }

  #flow(): void {
    if (this.#flowing) return;
    this.#flowing = true;
    if (!this.#paused) for (const reader of this.#readers) reader.resume();
  }

  pause(): void {
    this.#paused = true;
    for (const reader of this.#readers) reader.pause();
  }

  resume(): void {
    this.#paused = false;
    if (this.#flowing) for (const reader of this.#readers) reader.resume();
  }

  /**
   * Drains the pipes after the process has exited. If its children hold them open, draining stops at the first pause
   * after `ms`, and at the latest after twice that. Only time spent reading counts, so a late or slow listener, or a
   * stalled event loop, loses no output.
   */
  async finish(ms: number): Promise<void> {
    this.#isOver = true;
    this.#stdin?.destroy();
    const before = this.#bytes;
    let last = before;
    let spent = 0;
    const timer = setInterval(() => {
      if (!this.#flowing || this.#paused) return;
      const idle = this.#bytes === last;
      last = this.#bytes;
      spent += POLL_INTERVAL_MS;
      // Output that is still arriving comes through the shim, which may need this long to flush the rest.
      const timeout = last === before ? ms : Math.max(ms, DRAIN_MS);
      if (spent >= timeout && (idle || spent >= 2 * timeout)) this.destroy();
    }, POLL_INTERVAL_MS);
    await this.drained;
    clearInterval(timer);
  }

  async closeStdin(): Promise<void> {
    const stdin = this.#stdin;
    if (!stdin || stdin.destroyed) return;
    // The shim opens its read end asynchronously. Keep a descriptor open until then, or the kernel would discard the
    // pipe's contents and the shim would block waiting for a writer.
    const kept = openToWrite(this.#stdinPath);
    try {
      await new Promise<void>((resolve) => {
        stdin.once("close", () => resolve());
        stdin.end(() => stdin.destroy());
      });
      for (let attempt = 0; !this.#isOver && lacksReader(this.#stdinPath); attempt++) {
        await delay(backoffDelay({ firstMs: 1, maxMs: MAX_READER_BACKOFF_MS }, attempt));
      }
    } finally {
      // Close our end first, so that the shim reads EOF after the buffered data.
      if (kept !== undefined) closeSync(kept);
    }
    await this.#closeIo();
  }

  destroy(): void {
    this.#isOver = true;
    for (const reader of this.#readers) reader.destroy();
    this.#stdin?.destroy();
  }
}

const WRITING = constants.O_WRONLY | constants.O_NONBLOCK;

/** Returns undefined on error, because stdin must be closed regardless. */
function openToWrite(fifo: string): number | undefined {
  try {
    return openSync(fifo, WRITING);
  } catch {
    return undefined;
  }
}

function lacksReader(fifo: string): boolean {
  try {
    closeSync(openSync(fifo, WRITING));
    return false;
  } catch (error) {
    return errnoOf(error) === "ENXIO";
  }
}

function adoptFd(fd: number, options: SocketConstructorOpts): Socket {
  try {
    return new Socket({ fd, ...options });
  } catch (error) {
    closeSync(fd);
    throw error;
  }
}
