/**
 * Atomic, durable file writes that do not block the event loop. An fsync can take a second on a busy disk, and the
 * event loop also serves DNS and sends heartbeats.
 */
import { closeSync, fsync, mkdirSync, openSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { Semaphore } from "../async.ts";
import { PendingFile } from "./file.ts";

/** Uses two of libuv's four pool threads, which leaves two for DNS lookups, compression and large files. */
const flushes = new Semaphore(() => 2);

const flush = (fd: number): Promise<void> =>
  new Promise((resolve, reject) => fsync(fd, (error) => (error ? reject(error) : resolve())));

/** Syncs a directory, so that created and removed entries survive a power loss. */
export function flushDirectory(dir: string): Promise<void> {
  return flushes.run(() => syncEntries(dir));
}

async function syncEntries(dir: string): Promise<void> {
  const fd = openSync(dir, "r");
  try {
    await flush(fd);
  } finally {
    closeSync(fd);
  }
}

interface Write {
  text: string;
  /** Once the write has begun, its text is fixed and a later text needs a new write. */
  hasBegun: boolean;
  readonly done: Promise<void>;
  /** Shared by consecutive writes to one path. */
  readonly file: { isWanted: boolean };
}

export class DurableFiles {
  /** The latest pending write for each path. */
  readonly #last = new Map<string, Write>();

  /**
   * Resolves when this text, or a later one, is on disk. After a power loss the file has either the old or the new
   * content. Queued writes to one path are coalesced, so only the last is written.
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

  /** Resolves when the pending writes to this path have succeeded or failed. */
  async written(path: string): Promise<void> {
    await this.#last.get(path)?.done.catch(() => {});
  }

  async allWritten(): Promise<void> {
    await Promise.all([...this.#last.keys()].map((path) => this.written(path)));
  }

  /** Cancels the pending writes to a path, so that they do not recreate a file that the caller is removing. */
  cancel(path: string): void {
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
  await syncEntries(dirname(path));
}
