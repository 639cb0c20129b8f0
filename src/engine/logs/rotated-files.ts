/**
 * Manages the rotated files of a log. The newest is `<path>.1`, or `<path>.1.gz` once compressed. Files are compressed
 * in the background, one at a time, and may be rotated again meanwhile. The result replaces the original in one
 * synchronous step, so a reader always finds exactly one of the two.
 */
import { createWriteStream, openSync, renameSync, rmSync } from "node:fs";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { createGzip } from "node:zlib";
import { errnoOf } from "../../base/errors.ts";
import { blocksOf, closeLast } from "../../base/storage/file.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import type { FollowNotifier } from "./follow-notifier.ts";

export interface RotatedFilesOptions {
  /** The maximum number of files, including the current one. */
  readonly maxFiles: number;
  readonly compress: boolean;
}

/** A file to compress, identified by its current rotation number. */
interface Job {
  age: number;
}

export class RotatedFiles {
  readonly #path: string;
  readonly #options: RotatedFilesOptions;
  readonly #notifier: FollowNotifier;
  readonly #jobs: Job[] = [];
  #working: Promise<void> | undefined;

  constructor(path: string, options: RotatedFilesOptions, notifier: FollowNotifier) {
    this.#path = path;
    this.#notifier = notifier;
    this.#options = options;
    // Remove the output of a compression that a crash interrupted.
    if (options.compress) rmSync(`${path}.gz.tmp`, { force: true });
  }

  /** Rotates the current file and deletes the oldest. Readers that have it open can still finish. */
  take(): void {
    const { maxFiles, compress } = this.#options;
    this.#notifier.rotations++;
    if (maxFiles <= 1) {
      removeTree(this.#path);
      return;
    }
    removeTree(`${this.#path}.${maxFiles - 1}`);
    removeTree(`${this.#path}.${maxFiles - 1}.gz`);
    for (let n = maxFiles - 2; n >= 1; n--) {
      for (const end of ["", ".gz"]) moveIfThere(`${this.#path}.${n}${end}`, `${this.#path}.${n + 1}${end}`);
    }
    moveIfThere(this.#path, `${this.#path}.1`);
    if (!compress) return;
    for (const job of this.#jobs) job.age++;
    this.#jobs.push({ age: 1 });
    this.#working ??= this.#work();
  }

  /** Resolves when all rotated files are compressed. */
  async settled(): Promise<void> {
    await this.#working;
  }

  async #work(): Promise<void> {
    for (let job = this.#jobs[0]; job !== undefined; job = this.#jobs[0]) {
      // If compression fails, the file stays uncompressed and readable.
      if (job.age < this.#options.maxFiles) await this.#compress(job).catch(() => {});
      this.#jobs.shift();
    }
    this.#working = undefined;
  }

  async #compress(job: Job): Promise<void> {
    const fresh = `${this.#path}.gz.tmp`;
    const fd = openSync(`${this.#path}.${job.age}`, "r");
    try {
      await pipeline(Readable.from(blocksOf(fd)), createGzip(), createWriteStream(fresh, { mode: 0o640 }));
      if (job.age >= this.#options.maxFiles) return;
      const place = `${this.#path}.${job.age}`;
      renameSync(fresh, `${place}.gz`);
      removeTree(place);
    } finally {
      closeLast(fd);
      rmSync(fresh, { force: true });
    }
  }
}

function moveIfThere(from: string, to: string): void {
  try {
    renameSync(from, to);
  } catch (error) {
    if (errnoOf(error) !== "ENOENT") throw error;
  }
}
