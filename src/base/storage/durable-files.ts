/**
 * Files that must outlive a power cut, written while others go on. A disk that somebody keeps busy takes a second to flush, and the
 * daemon's thread also answers names and sends heartbeats.
 */
import { closeSync, fsync, mkdirSync, openSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { Semaphore } from "../async.ts";
import { PendingFile } from "./file.ts";

/** Node has four threads for all that waits: lookups of names, packing and large files keep two. */
const flushes = new Semaphore(() => 2);

const flush = (fd: number): Promise<void> =>
  new Promise((resolve, reject) => fsync(fd, (error) => (error ? reject(error) : resolve())));

/** When it resolves, names that came into the directory or went are so after power loss, too. */
export function flushDirectory(dir: string): Promise<void> {
  return flushes.run(() => flushNames(dir));
}

async function flushNames(dir: string): Promise<void> {
  const fd = openSync(dir, "r");
  try {
    await flush(fd);
  } finally {
    closeSync(fd);
  }
}

interface Write {
  text: string;
  /** What it writes is fixed: later texts come after it. */
  hasBegun: boolean;
  readonly done: Promise<void>;
  /** Shared by the writes of one path that follow each other. */
  readonly file: { isWanted: boolean };
}

export class DurableFiles {
  /** The last write of each path, until it is over. */
  readonly #last = new Map<string, Write>();

  /**
   * Resolves when this text, or a later one, is on the disk. Whenever the power goes, the file is whole, old or new. Of texts that
   * wait for their turn only the last is written.
   */
  write(path: string, text: string): Promise<void> {
    const before = this.#last.get(path);
    if (before && !before.hasBegun) {
      before.text = text;
      return before.done;
    }
    const done = this.written(path)
      .then(() => flushes.run(() => replace(path, write)))
      .finally(() => {
        if (this.#last.get(path) === write) this.#last.delete(path);
      });
    const write: Write = { text, hasBegun: false, done, file: before?.file ?? { isWanted: true } };
    this.#last.set(path, write);
    return done;
  }

  /** Resolves when the writes of that path that are under way have ended, well or not. */
  async written(path: string): Promise<void> {
    await this.#last.get(path)?.done.catch(() => {});
  }

  async allWritten(): Promise<void> {
    await Promise.all([...this.#last.keys()].map((path) => this.written(path)));
  }

  /** For who removes the file: no write that is under way brings it back. */
  giveUp(path: string): void {
    const write = this.#last.get(path);
    if (write) write.file.isWanted = false;
    this.#last.delete(path);
  }
}

async function replace(path: string, write: Write): Promise<void> {
  const { file } = write;
  write.hasBegun = true;
  if (!file.isWanted) return;
  mkdirSync(dirname(path), { recursive: true });
  using pending = new PendingFile(path);
  writeFileSync(pending.fd, write.text);
  await flush(pending.fd);
  if (!file.isWanted) return;
  pending.commit();
  await flushNames(dirname(path));
}
