/**
 * Stdio of a process through FIFOs. The shim keeps both ends of each open, so the process neither blocks on a
 * missing reader nor dies of SIGPIPE while the daemon is away; a new daemon opens them again and goes on.
 *
 * Descriptors are non-blocking and polled by epoll (`net.Socket`): reading a FIFO through `fs` would occupy a
 * thread of libuv's pool for as long as the process is silent.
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

/** How long containerd and the shim may take to begin a process, ms. A shim that is stuck lets go by the same deadline. */
export const BEGIN_MS = 120_000;
/** So long an ended command's output is read that children of it still hold open, ms; what they say then is cut off. */
export const DRAIN_MS = 2_000;
/** How often an ended process's pipes are looked at, ms. */
const LOOK_MS = 100;
const CLOSE_MS = 10_000;
/** At least so often it is asked whether the shim reads a process's input, ms. */
const READER_MS = 250;

/** Paths of the FIFOs as containerd gets them; empty where there is none. */
export interface FifoPaths {
  readonly stdin: string;
  readonly stdout: string;
  readonly stderr: string;
}

/** Makes the FIFOs of one process in its own directory. */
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

/** Undoes `makeFifos`, without a walk where all is as it was made. */
export function removeFifos(dir: string, { stdin, stdout, stderr }: FifoPaths): void {
  try {
    for (const path of [stdin, stdout, stderr]) if (path) unlinkSync(path);
    rmdirSync(dir);
  } catch {
    removeTree(dir);
  }
}

/** The outputs that `makeFifos` made in a directory. */
export function outputsIn(dir: string): FifoPaths {
  const known = (name: string) => (existsSync(`${dir}/${name}`) ? `${dir}/${name}` : "");
  return { stdin: "", stdout: known("stdout"), stderr: known("stderr") };
}

/** Our ends of a container's first process, or of a command in it. */
export function taskIo(containerd: Containerd, id: string, execId: string, fifos: FifoPaths): Stdio {
  return new Stdio(fifos, async () => {
    const request = { containerId: id, execId, stdin: true };
    await ignoreNotFound(containerd.tasks.closeIO(request, containerd.call({ timeoutMs: CLOSE_MS })));
  });
}

/** Where every read of an output goes first: it is copied out before the next one begins. */
const landing = Buffer.allocUnsafeSlow(64 * 1024);

/**
 * Our ends of a process's FIFOs. Nothing that it says is dropped while somebody may still listen: until the first listener
 * is there, or while reading is paused, output stays in the pipe, and a process that fills it waits.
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
      // For reading too, else opening fails while the shim's end is not there yet; never read from.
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
      this.#outputs.emit({ stream, data: Buffer.from(landing.subarray(0, bytes)), at: Date.now() });
      return true;
    };
    // With a buffer of its own a socket that is paused reads no further; else it would take from the pipe what dies with us.
    const socket = adoptFd(fd, { readable: true, writable: false, onread: { buffer: landing, callback: take } });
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
   * The process ended: reads what it left to the end of its pipes. Where children of it hold them open, that ends when
   * nothing more comes after `ms`, or after twice as long. Only time in which there was reading counts: a listener that is late
   * or slow, or a machine so busy that this process did not run, costs no output.
   */
  async finish(ms: number): Promise<void> {
    this.#isOver = true;
    this.#stdin?.destroy();
    const before = this.#bytes;
    let last = before;
    let spent = 0;
    const timer = setInterval(() => {
      if (!this.#flowing || this.#paused) return;
      const silent = this.#bytes === last;
      last = this.#bytes;
      spent += LOOK_MS;
      // Who still speaks has a shim behind it, which may need as long for the rest.
      const patience = last === before ? ms : Math.max(ms, DRAIN_MS);
      if (spent >= patience && (silent || spent >= 2 * patience)) this.destroy();
    }, LOOK_MS);
    await this.drained;
    clearInterval(timer);
  }

  async closeStdin(): Promise<void> {
    const stdin = this.#stdin;
    if (!stdin || stdin.destroyed) return;
    // The shim opens its reading end in its own time. A pipe that nobody has open is emptied, and the shim would wait for a writer.
    const kept = openToWrite(this.#stdinPath);
    try {
      await new Promise<void>((resolve) => {
        stdin.once("close", () => resolve());
        stdin.end(() => stdin.destroy());
      });
      for (let attempt = 0; !this.#isOver && lacksReader(this.#stdinPath); attempt++) {
        await delay(backoffDelay({ firstMs: 1, maxMs: READER_MS }, attempt));
      }
    } finally {
      // Our end goes first, with all that was written in the pipe: the shim then sees end of file behind it.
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

/** Undefined where it cannot be had: the input must end all the same. */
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
