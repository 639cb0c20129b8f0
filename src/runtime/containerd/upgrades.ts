/**
 * Restarts containerd when its binary is replaced, as by a package upgrade. The old containerd would start the new
 * shim, whose protocol it may not know, and would miss security fixes. Containers keep running under their shims.
 */
import { execFile } from "node:child_process";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { messageOf, unavailable } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { fileIdentity, programVersion } from "../../base/process/programs.ts";
import { SHIM_PROGRAM, type Shim } from "../tasks/shims.ts";

const POLL_MS = 2_000;
/**
 * The binary must be unchanged for this long before a restart, because the package manager may still be writing it or
 * its shim.
 */
const SETTLE_MS = 1_000;
const VERSION_TIMEOUT_MS = 30_000;
/** A binary that does not run is retried at this interval: a library that it needs may be installed later. */
const RETRY_MS = 30_000;

/** What `containerd --version` prints. */
export const installedVersion = async (binary: string): Promise<string> =>
  (await promisify(execFile)(binary, ["--version"], { timeout: VERSION_TIMEOUT_MS })).stdout.trim();

const majorOf = (version: string): number => Number(/(?:^|\s)v?(\d+)\.\d/.exec(version)?.[1]);

/** Throws if a running shim has a newer major version than this containerd, which would kill the shim's container. */
export function checkShims(binary: string, running: readonly Shim[]): void {
  const programs = new Map(running.map(({ pid }) => [fileIdentity(`/proc/${pid}/exe`), `/proc/${pid}/exe`]));
  programs.delete(fileIdentity(join(dirname(binary), SHIM_PROGRAM)));
  for (const program of programs.values()) {
    const own = programVersion(binary);
    const theirs = programVersion(program, "-v");
    if (majorOf(own) < majorOf(theirs)) {
      throw unavailable(
        `containerd ${own} would kill the containers that containerd ${theirs} started: install that version again, or reboot`,
      );
    }
  }
}

export interface UpgradeOptions {
  /** The running containerd, by the identity of its binary; undefined while there is none. */
  readonly running: () => { readonly binary: string | undefined; readonly version: string } | undefined;
  /** The identity of the binary that would be started. */
  readonly installed: () => string | undefined;
  readonly installedVersion: () => Promise<string>;
  readonly restart: () => Promise<void>;
  readonly clock: Clock;
  readonly log: Logger;
}

export class Upgrades implements Disposable {
  readonly #options: UpgradeOptions;
  readonly #cancelPoll: () => void;
  readonly #disposed = new AbortController();
  #pending: Promise<void> | undefined;
  #refused: { readonly binary: string; readonly until: number } | undefined;

  constructor(options: UpgradeOptions) {
    this.#options = options;
    this.#cancelPoll = options.clock.every(POLL_MS, () => void this.check());
  }

  /**
   * Returns undefined if the binary is unchanged. Otherwise returns a promise that resolves once containerd has been
   * restarted or the new binary refused. It never rejects.
   */
  check(): Promise<void> | undefined {
    if (this.#pending || this.#candidate() === undefined) return this.#pending;
    this.#pending = this.#upgrade()
      .catch((error) => {
        if (!this.#disposed.signal.aborted)
          this.#options.log.error("failed to restart containerd", { error: messageOf(error) });
      })
      .finally(() => {
        this.#pending = undefined;
      });
    return this.#pending;
  }

  /** Returns the identity of the installed binary if it differs from the running one and is not currently refused. */
  #candidate(): string | undefined {
    const { running, installed, clock } = this.#options;
    const current = running();
    const binary = installed();
    const isRefused =
      this.#refused !== undefined && this.#refused.binary === binary && clock.steady() < this.#refused.until;
    return !current || binary === current.binary || isRefused ? undefined : binary;
  }

  async #upgrade(): Promise<void> {
    const { clock, log, restart, running } = this.#options;
    for (let binary = this.#candidate(); binary !== undefined; binary = this.#candidate()) {
      await sleep(clock, SETTLE_MS, this.#disposed.signal);
      if (this.#candidate() !== binary) continue;
      const from = running()?.version ?? "";
      const to = await this.#options.installedVersion().catch((error) => new Error(messageOf(error)));
      this.#disposed.signal.throwIfAborted();
      if (this.#candidate() !== binary) continue;
      if (to instanceof Error) this.#refuse(binary, `it does not run: ${to.message}`, RETRY_MS);
      // An older containerd could not talk to the running containers' shims, and would kill them.
      else if (majorOf(to) < majorOf(from))
        this.#refuse(binary, `${to} is an older major version than ${from}`, Infinity);
      else {
        log.info("containerd's binary has changed; restarting containerd", { from, to });
        await restart();
        return;
      }
    }
  }

  #refuse(binary: string, reason: string, forMs: number): void {
    const { clock, log } = this.#options;
    if (this.#refused?.binary !== binary)
      log.warn("containerd's binary has changed; keeping the running containerd", { reason });
    this.#refused = { binary, until: clock.steady() + forMs };
  }

  [Symbol.dispose](): void {
    this.#cancelPoll();
    this.#disposed.abort();
  }
}
