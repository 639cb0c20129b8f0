/**
 * A file of any type that is held by a descriptor, so that a container cannot replace it between a check and its use.
 * The descriptor has O_PATH: opening a FIFO does not block, and opening a device does not reach its driver.
 */
import { closeSync, constants, fstatSync, open, openSync, readSync, type Stats } from "node:fs";
import { promisify } from "node:util";
import { errnoOf, invalid } from "../../base/errors.ts";
import { displayPath, type Raw, rawOfBytes } from "./byte-paths.ts";
import { type DescriptorPath, type EntryPath, readRawLink, type SettledPath } from "./calls.ts";
import { systemClock } from "../../base/time/clock.ts";
import { retryOnError } from "../../base/time/repeat.ts";

const { O_DIRECTORY, O_NOFOLLOW, O_NONBLOCK, O_RDONLY } = constants;
/** Node has no constant for O_PATH. */
const O_PATH = 0o10000000;
/** A walk holds one descriptor for each level. No path that the kernel accepts is deeper. */
const MAX_DEPTH = 2048;
/**
 * How long to retry opening a file on which another process holds a lease. By default, the kernel breaks a lease after
 * 45 s.
 */
const leaseWait = { attempts: 600, intervalMs: 100 };
const openLater = promisify(open);

export class HeldFile implements Disposable {
  readonly fd: number;
  readonly #depth: number;
  /** The entry through which the file was opened. It is valid only while the parent directory is open. */
  readonly #origin: EntryPath | undefined;
  #stat: Stats | undefined;

  private constructor(fd: number, depth = 0, origin?: EntryPath) {
    this.fd = fd;
    this.#depth = depth;
    this.#origin = origin;
  }

  /** Opens the root of a tree, or another path that no container controls. The kernel follows its symlinks. */
  static trusted(path: string | SettledPath): HeldFile {
    return new HeldFile(openSync(path, O_PATH));
  }

  /** Like `trusted`, for a path that may be on an unresponsive network file system. */
  static async trustedLater(path: string): Promise<HeldFile> {
    return new HeldFile(await openLater(path, O_PATH));
  }

  /** The file's metadata when it was first asked for. */
  get stat(): Stats {
    this.#stat ??= fstatSync(this.fd);
    return this.#stat;
  }

  get self(): DescriptorPath {
    return `/proc/self/fd/${this.fd}` as DescriptorPath;
  }

  /** A path to this directory that is also valid in subprocesses. */
  get shared(): DescriptorPath {
    return `/proc/${process.pid}/fd/${this.fd}/.` as DescriptorPath;
  }

  entry(name: Raw): EntryPath {
    if (name === ".." || name.includes("/")) throw invalid(`invalid file name ${JSON.stringify(displayPath(name))}`);
    return Buffer.from(`${this.self}/${name}`, "latin1") as EntryPath;
  }

  /** Opens an entry without following it. Returns undefined if it is missing, or if this file is no directory. */
  child(name: Raw): HeldFile | undefined {
    const entry = this.entry(name);
    // Only with O_DIRECTORY does the kernel enter an automount, such as a nested NFS export.
    for (const type of [O_DIRECTORY, 0]) {
      try {
        return new HeldFile(openSync(entry, O_PATH | O_NOFOLLOW | type), this.#depth + 1, entry);
      } catch (error) {
        if (errnoOf(error) !== "ENOTDIR") return ignoreAbsence(error);
      }
    }
    return undefined;
  }

  /** Opens a subdirectory during a walk. Returns undefined if the entry is no longer a directory. */
  async subdirectory(name: Raw): Promise<HeldFile | undefined> {
    if (this.#depth >= MAX_DEPTH) throw invalid(`directories are nested more than ${MAX_DEPTH} levels deep`);
    const fd = await openLater(this.entry(name), O_PATH | O_NOFOLLOW | O_DIRECTORY).catch(ignoreAbsence);
    return fd === undefined ? undefined : new HeldFile(fd, this.#depth + 1);
  }

  /** Returns the target of this symlink, or undefined for other files. The parent directory must still be open. */
  linkTarget(): Raw | undefined {
    if (!this.#origin || !this.stat.isSymbolicLink()) return undefined;
    try {
      return readRawLink(this.#origin);
    } catch (error) {
      if (errnoOf(error) !== "EINVAL") ignoreAbsence(error);
      // The link was just replaced. Returning its own name as the target makes the resolver look the name up again.
      return rawOfBytes(this.#origin.subarray(this.#origin.lastIndexOf("/") + 1));
    }
  }

  /** Returns undefined unless this is a regular file of at most `limit` bytes. */
  read(limit: number): Buffer | undefined {
    if (!this.stat.isFile() || this.stat.size > limit) return undefined;
    // Without O_NONBLOCK, a container that holds a lease on the file would block this call.
    const fd = openSync(this.self, O_RDONLY | O_NONBLOCK);
    try {
      const content = Buffer.alloc(this.stat.size);
      return content.subarray(0, readSync(fd, content));
    } finally {
      closeSync(fd);
    }
  }

  /** Opens a regular file for reading. It waits for a lease, such as a Samba server's, without blocking a thread. */
  async openContent(): Promise<number> {
    return retryOnError(() => openSync(this.self, O_RDONLY | O_NONBLOCK), {
      clock: systemClock,
      delayMs: leaseWait.intervalMs,
      shouldRetry: (error, attempt) => errnoOf(error) === "EAGAIN" && attempt < leaseWait.attempts,
    });
  }

  [Symbol.dispose](): void {
    closeSync(this.fd);
  }
}

function ignoreAbsence(error: unknown): undefined {
  if (errnoOf(error) !== "ENOENT" && errnoOf(error) !== "ENOTDIR") throw error;
}
