/**
 * Cleans up FIFOs, mounts and execs after a crash of the daemon or containerd.
 *
 * A shim that starts a process opens its FIFOs for writing, which blocks until there is a reader: forever, if the
 * daemon died at that moment. The shim holds the container's lock meanwhile, so it responds to no request about that
 * container. Therefore the next daemon opens all FIFOs before its first call, and FIFOs are never closed while their
 * process may still be starting.
 */
import { closeSync, constants, openSync, realpathSync, rmdirSync } from "node:fs";
import { Status } from "#proto/containerd/v1/types/task_pb.js";
import { type Clock, sleep, systemClock } from "../../base/time/clock.ts";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { removeTree } from "../../base/storage/remove-tree.ts";
import { unmountAll } from "../../kernel/mounts/mount.ts";
import type { Containerd } from "../containerd/client.ts";
import { ifFound, ignoreNotFound } from "../containerd/errors.ts";
import { type Exits, isoOf } from "./exits.ts";
import { DRAIN_MS, type Stdio } from "./stdio.ts";
import { namesIn } from "../../base/storage/file.ts";

/** Retry interval and number of attempts for querying an exec's state. */
const RETRY_INTERVAL_MS = 1_000;
const MAX_ATTEMPTS = 120;
const CALL_TIMEOUT_MS = 10_000;

/** Opens for reading every FIFO of `stdio.ts` below `dir`, and reads nothing. Disposing closes them. */
export function holdFifos(dir: string): Disposable {
  const fds: number[] = [];
  const processes = namesIn(dir).flatMap((name) =>
    name.endsWith("-exec") ? namesIn(`${dir}/${name}`).map((execId) => `${dir}/${name}/${execId}`) : [`${dir}/${name}`],
  );
  for (const path of processes.flatMap((process) => [`${process}/stdout`, `${process}/stderr`])) {
    try {
      fds.push(openSync(path, constants.O_RDONLY | constants.O_NONBLOCK));
    } catch {
      // A TTY has no stderr, and a directory that is being removed has neither FIFO.
    }
  }
  return {
    [Symbol.dispose]() {
      for (const fd of fds.splice(0)) closeSync(fd);
    },
  };
}

/**
 * Unmounts the root file systems that a killed daemon had mounted, as for `docker cp`. A container started on a layer
 * that is still mounted loses its writes. Returns the failures.
 */
export function unmountRootfs(dir: string): { path: string; reason: string }[] {
  return namesIn(dir).flatMap((name) => {
    const path = `${dir}/${name}`;
    try {
      unmountAll(`${realpathSync(dir)}/${name}`);
      rmdirSync(path);
      return [];
    } catch (error) {
      return [{ path, reason: messageOf(error) }];
    }
  });
}

export interface OrphanedExecsOptions {
  readonly containerd: Containerd;
  readonly exits: Exits;
  readonly log: Logger;
  readonly clock?: Clock;
  /** Opens our ends of the FIFOs in an exec's directory. */
  readonly open: (id: string, execId: string, dir: string) => Stdio;
}

/** Orphaned execs, which no client waits for. They run to completion, and their output is discarded. */
export class OrphanedExecs implements Disposable {
  readonly #options: OrphanedExecsOptions;
  readonly #clock: Clock;
  readonly #abort = new AbortController();

  constructor(options: OrphanedExecsOptions) {
    this.#options = options;
    this.#clock = options.clock ?? systemClock;
  }

  /** Follows every exec of a container that has a directory in `dir`. */
  adopt(id: string, dir: string): void {
    for (const execId of namesIn(dir)) void this.follow(id, execId, `${dir}/${execId}`);
  }

  /** Waits for an exec to exit and cleans up. `io` holds our FIFO ends if they are already open. Never rejects. */
  async follow(id: string, execId: string, dir: string, io?: Stdio): Promise<void> {
    const { containerd, exits, log } = this.#options;
    const call = containerd.call({ timeoutMs: CALL_TIMEOUT_MS });
    const exit = exits.expect(id, execId);
    try {
      io ??= this.#options.open(id, execId, dir);
      io.onOutput(() => {});
      if (await this.#wasStarted(id, execId)) {
        await exit;
        await ignoreNotFound(containerd.tasks.deleteProcess({ containerId: id, execId }, call));
      }
    } catch (error) {
      if (this.#abort.signal.aborted) return io?.destroy();
      log.info("failed to follow an exec of an earlier daemon; abandoning it", {
        container: id,
        error: messageOf(error),
      });
    }
    exits.forget(id, execId);
    await io?.finish(DRAIN_MS);
    removeTree(dir);
  }

  /** Returns whether the exec was started, and settles its exit if it has already exited. */
  async #wasStarted(id: string, execId: string): Promise<boolean> {
    const { containerd, exits } = this.#options;
    const call = containerd.call({ timeoutMs: CALL_TIMEOUT_MS });
    const request = { containerId: id, execId };
    for (let times = 0; times < MAX_ATTEMPTS; times++) {
      if (times > 0) await sleep(this.#clock, RETRY_INTERVAL_MS, this.#abort.signal);
      try {
        const process = (await ifFound(containerd.tasks.get(request, call)))?.process;
        if (!process) return false;
        if (process.status === Status.STOPPED) {
          exits.settle(id, execId, { exitCode: process.exitStatus, exitedAt: isoOf(process.exitedAt) });
          return true;
        }
        if (process.status === Status.RUNNING || process.status === Status.PAUSED) {
          exits.started(id, execId, process.pid);
          // The client that wrote to stdin is gone.
          await containerd.tasks.closeIO({ ...request, stdin: true }, call).catch(() => {});
          return true;
        }
        // The exec was never started. If it is starting right now, the delete fails and the loop retries.
        if (process.status === Status.CREATED && times > 0) {
          await ignoreNotFound(containerd.tasks.deleteProcess(request, call));
          return false;
        }
      } catch (error) {
        if (times === MAX_ATTEMPTS - 1) throw error;
      }
    }
    return false;
  }

  [Symbol.dispose](): void {
    this.#abort.abort();
  }
}
