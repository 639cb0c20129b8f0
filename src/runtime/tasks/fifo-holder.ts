/**
 * Preserves the output of containers that exit while the daemon is down. The kernel discards a pipe's contents with its
 * last descriptor, and the shim closes its own when the container exits. So one idle process holds a descriptor of
 * every container's output FIFOs. It never reads them.
 *
 * This holder is a `tail` that follows an empty marker file. The marker's path in its command line lets a later daemon
 * find it. When there are new FIFOs, a new holder starts and the others are killed, including those of an earlier
 * daemon.
 */
import { spawn } from "node:child_process";
import { closeSync, constants, fstatSync, mkdirSync, openSync, rmSync, writeFileSync } from "node:fs";
import { errnoOf, messageOf } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import type { Logger } from "../../base/log.ts";
import { type ProcessRef, processesWhere, processRef, signal } from "../../base/process/process.ts";
import type { Clock } from "../../base/time/clock.ts";
import { namesIn, readText } from "../../base/storage/file.ts";

/** The delay that batches changes. It grows by a millisecond for each FIFO, because an update opens them all. */
const DELAY_MS = 100;
const FOLLOW = "--follow=name";

export interface FifoHolderOptions {
  /** The directory that has a subdirectory of FIFOs for each container. */
  readonly fifos: string;
  /** The directory of the marker files. */
  readonly markers: string;
  readonly clock: Clock;
  readonly log: Logger;
}

export class FifoHolder implements Disposable {
  readonly #options: FifoHolderOptions;
  /** The inodes that the current holder has open. */
  #held = new Set<number>();
  /** The running holder processes. Undefined until /proc has been searched for the holders of earlier daemons. */
  #holders: ProcessRef[] | undefined;
  #cancel: (() => void) | undefined;
  #isDisposed = false;

  constructor(options: FifoHolderOptions) {
    this.#options = options;
  }

  /** Call it after FIFOs were created, adopted or removed. */
  changed(): void {
    if (this.#isDisposed) return;
    this.#cancel ??= this.#options.clock.after(DELAY_MS + this.#held.size, () => this.#update());
  }

  /** Applies pending changes. The holder keeps running if there are FIFOs. */
  [Symbol.dispose](): void {
    this.#isDisposed = true;
    if (this.#cancel) this.#update();
  }

  #update(): void {
    this.#cancel?.();
    this.#cancel = undefined;
    const { fifos, markers } = this.#options;
    const fds: number[] = [];
    try {
      for (const id of namesIn(fifos))
        for (const name of ["stdout", "stderr"]) fds.push(...open(`${fifos}/${id}/${name}`));
      const inodes = new Set(fds.map((fd) => fstatSync(fd).ino));
      if (inodes.size > 0 && [...inodes].every((inode) => this.#held.has(inode))) return;
      const earlier = namesIn(markers);
      this.#holders ??= processesWhere((dir) => readText(`${dir}/cmdline`).includes(`\0${FOLLOW}\0${markers}/`));
      const started = inodes.size > 0 ? this.#start(fds, inodes) : undefined;
      if (inodes.size > 0 && !started) return;
      for (const holder of this.#holders) signal(holder, "SIGKILL");
      this.#holders = started ? [started] : [];
      this.#held = inodes;
      for (const name of earlier) rmSync(`${markers}/${name}`, { force: true });
    } catch (error) {
      this.#warn(error);
    } finally {
      for (const fd of fds) closeSync(fd);
    }
  }

  /** Starts a holder that inherits `fds`. Returns undefined if it could not be started. */
  #start(fds: readonly number[], inodes: Set<number>): ProcessRef | undefined {
    const { markers } = this.#options;
    const marker = `${markers}/${hexId()}`;
    mkdirSync(markers, { recursive: true, mode: 0o700 });
    writeFileSync(marker, "");
    const child = spawn("tail", [FOLLOW, marker], {
      cwd: "/",
      detached: true,
      stdio: ["ignore", "ignore", "ignore", ...fds],
    });
    child.unref();
    child.on("error", (error) => {
      rmSync(marker, { force: true });
      this.#warn(error);
    });
    child.on("exit", (code, killedBy) => {
      if (this.#held !== inodes) return;
      this.#held = new Set();
      if (killedBy) this.changed();
      else if (!this.#isDisposed) this.#warn(new Error(`tail exited with code ${code}`));
    });
    return child.pid === undefined ? undefined : processRef(child.pid);
  }

  #warn(error: unknown): void {
    this.#options.log.warn(
      "failed to hold the containers' output pipes open; a container that exits while the daemon is down loses its unread output",
      { error: messageOf(error) },
    );
  }
}

/** Returns no descriptor if the FIFO does not exist. */
function open(fifo: string): number[] {
  try {
    return [openSync(fifo, constants.O_RDONLY | constants.O_NONBLOCK)];
  } catch (error) {
    if (errnoOf(error) === "ENOENT") return [];
    throw error;
  }
}
