/**
 * Ends what remains of a container that containerd has lost, or whose runtime is gone. Its processes are found by their cgroup, which
 * needs neither program.
 */
import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { promisify } from "node:util";
import { errnoOf, messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { processRef, terminate } from "../../base/process/process.ts";
import { sleep, systemClock } from "../../base/time/clock.ts";
import { cgroupProcesses, thawCgroup } from "../../kernel/process/cgroup.ts";
import type { OciRuntime } from "../oci.ts";
import type { RuntimeWrapper } from "../oci-wrapper.ts";
import { shims } from "./shims.ts";

/** Docker's default stop timeout. */
const GRACE_MS = 10_000;
const POLL_MS = 100;
const run = promisify(execFile);

export interface OrphanOptions {
  readonly run: string;
  /** The path of containerd's socket. */
  readonly socket: string;
  readonly namespace: string;
  readonly ociRuntimes: () => readonly OciRuntime[];
  readonly wrap: RuntimeWrapper;
}

/**
 * Whether a shim failed because the runtime that it was started with no longer exists. These are the words of Go's
 * os/exec, for the program itself and for a wrapper script.
 */
export const isRuntimeMissing = (error: unknown): boolean =>
  /fork\/exec [^:]+: no such file or directory|exit status 127\b/.test(messageOf(error));

/** Whether a call failed because the shim has died, while containerd still lists its task. */
export const isShimClosed = (error: unknown): boolean => messageOf(error).includes("ttrpc: closed");

export function signalAll(pids: readonly number[], signal: NodeJS.Signals | number): void {
  for (const pid of pids) {
    try {
      process.kill(pid, signal);
    } catch (error) {
      if (errnoOf(error) !== "ESRCH") throw error;
    }
  }
}

export class Orphans {
  readonly #options: OrphanOptions;
  readonly #log: Logger;

  constructor(options: OrphanOptions, log: Logger) {
    this.#options = options;
    this.#log = log;
  }

  /**
   * Sends SIGTERM to a cgroup's processes, and SIGKILL after the grace period. Resolves when the cgroup is empty,
   * however long that takes, because until then the processes may write to their volumes.
   */
  async endProcesses(id: string, cgroup: string): Promise<void> {
    const deadline = systemClock.steady() + GRACE_MS;
    let hasFailed = false;
    for (let isFirst = true; ; isFirst = false) {
      try {
        const pids = cgroupProcesses(cgroup);
        if (pids.length === 0) return;
        if (isFirst) this.#log.info("stopping the processes that outlived a container's task", { container: id });
        if (isFirst || systemClock.steady() > deadline) {
          signalAll(pids, isFirst ? "SIGTERM" : "SIGKILL");
          thawCgroup(cgroup);
        }
      } catch (error) {
        if (!hasFailed)
          this.#log.warn("failed to stop a container's processes; retrying", {
            container: id,
            error: messageOf(error),
          });
        hasFailed = true;
      }
      await sleep(systemClock, POLL_MS);
    }
  }

  /**
   * Kills the container's shim and deletes the OCI runtime's state. Either leftover would fail the container's next
   * start.
   */
  async removeShim(id: string): Promise<void> {
    const { socket, namespace, ociRuntimes, wrap } = this.#options;
    for (const { pid } of shims(socket, namespace).filter((shim) => shim.id === id)) {
      this.#log.warn("killing an orphaned shim", { container: id, pid });
      const shim = processRef(pid);
      if (shim) await terminate(shim, "SIGKILL", GRACE_MS);
    }
    for (const runtime of ociRuntimes()) {
      const root = `${this.#options.run}/${runtime.name}/${namespace}`;
      if (existsSync(`${root}/${id}`)) await run(wrap(runtime).path, ["--root", root, "delete", "--force", id]);
    }
  }
}
