/**
 * The log files of one container: `<path>`, older ones `<path>.1`, `<path>.2`…, or `<path>.1.gz` (`rotated-files.ts`).
 */
import { closeSync, fstatSync, ftruncateSync, mkdirSync, openSync, readSync, writeSync } from "node:fs";
import { dirname } from "node:path";
import { errnoOf } from "../../base/errors.ts";
import type { Rotation } from "./rotation.ts";
import type { RotatedFiles } from "./rotated-files.ts";

/** Appends whole lines; rotates before a write when the current file is full. */
export class RotatingFile {
  readonly #path: string;
  readonly #rotation: Rotation;
  readonly #rotated: RotatedFiles;
  /** Undefined after a rotation, until the next file has been created. */
  #fd: number | undefined;
  #size: number;

  constructor(path: string, rotation: Rotation, rotated: RotatedFiles) {
    this.#path = path;
    this.#rotation = rotation;
    this.#rotated = rotated;
    mkdirSync(dirname(path), { recursive: true });
    this.#fd = openSync(path, "a", 0o640);
    this.#size = fstatSync(this.#fd).size;
    this.#repairTail(this.#fd);
  }

  /** Terminates a line that a crash truncated, so that the next line stays intact. */
  #repairTail(out: number): void {
    if (this.#size === 0) return;
    const fd = openSync(this.#path, "r");
    try {
      const last = Buffer.alloc(1);
      readSync(fd, last, 0, 1, this.#size - 1);
      if (last[0] !== 0x0a) this.#size += writeSync(out, "\n");
    } finally {
      closeSync(fd);
    }
  }

  get size(): number {
    return this.#size;
  }

  /** Without `mayRotate`, the file grows beyond its size limit. */
  append(bytes: Buffer, mayRotate = true): void {
    const { maxSize } = this.#rotation;
    if (maxSize !== undefined && this.#size >= maxSize && mayRotate) this.#rotate();
    this.#fd ??= openSync(this.#path, "a", 0o640);
    let done = 0;
    try {
      while (done < bytes.length) done += writeSync(this.#fd, bytes, done);
    } catch (error) {
      // The disk is full: remove the partial line, which would corrupt the next one. Another process may have truncated
      // the file.
      this.#size = Math.max(0, fstatSync(this.#fd).size - done);
      ftruncateSync(this.#fd, this.#size);
      throw error;
    }
    this.#size += bytes.length;
  }

  #rotate(): void {
    this.close();
    this.#rotated.take();
    this.#size = 0;
  }

  close(): void {
    if (this.#fd !== undefined) closeSync(this.#fd);
    this.#fd = undefined;
  }
}

/** A log file and its size when it was opened. */
export interface LogFile {
  readonly fd: number;
  readonly size: number;
  readonly compressed: boolean;
}

/** Opens all files of a log, oldest first, with their current sizes. The caller must close them. */
export function openSnapshot(path: string): LogFile[] {
  const out: LogFile[] = [];
  for (let age = 0; ; age++) {
    const file = openLogFile(path, age);
    if (file) out.unshift(file);
    else if (age > 0) return out;
  }
}

/** Opens the file from `age` rotations ago. Returns undefined if it does not exist. */
export const openLogFile = (path: string, age: number): LogFile | undefined =>
  age === 0 ? openFile(path, false) : (openFile(`${path}.${age}`, false) ?? openFile(`${path}.${age}.gz`, true));

function openFile(path: string, compressed: boolean): LogFile | undefined {
  try {
    const fd = openSync(path, "r");
    return { fd, size: fstatSync(fd).size, compressed };
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return undefined;
    throw error;
  }
}
