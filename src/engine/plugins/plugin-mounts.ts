/**
 * Mounts and unmounts plugins' volumes. A plugin gets one `Mount` for each volume on this node, however many containers
 * use it: some refuse a second one, and others detach the disk at the first `Unmount`.
 *
 * | The record has | A receipt exists | State |
 * |---|---|---|
 * | no mount ID | | not mounted |
 * | a mount ID | yes | mounted |
 * | a mount ID | no | unknown, after a crash, a reboot or a timeout: the ID is unmounted before the volume is used |
 *
 * Receipts are in the run directory, which a reboot clears. Call every method under the volume's lock.
 */
import { execFile } from "node:child_process";
import { mkdirSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { Emitter } from "../../base/async.ts";
import { messageOf, SkeinError } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import type { Logger } from "../../base/log.ts";
import { readFileIfAny, writeFileAtomicNoSync } from "../../base/storage/file.ts";
import { type Clock, sleep } from "../../base/time/clock.ts";
import { mountHolding } from "../../kernel/mounts/mount-table.ts";
import type { VolumeStore } from "../store/volumes.ts";
import { PluginRefusal, PluginUnreachable } from "./client.ts";
import type { VolumeDrivers } from "./drivers.ts";

const RETRY_MS = 2_000;

/**
 * Whether a path is missing, or on a FUSE mount whose server has exited. The check may block, so a subprocess runs it.
 */
export const isDeadPath = (path: string): Promise<boolean> =>
  new Promise((resolve) =>
    execFile("stat", ["--file-system", "--", path], { env: { ...process.env, LC_ALL: "C" } }, (_error, _out, stderr) =>
      resolve(/not connected|connection abort|No such file/.test(stderr)),
    ),
  );

/** The mount point that contains `path`. It changes if the plugin unmounts the volume and leaves an empty directory. */
const mountPointOf = (path: string): string =>
  mountHolding(path, readFileSync("/proc/self/mountinfo", "utf8"))?.at ?? "/";

export interface PluginMountHost {
  readonly store: VolumeStore;
  readonly drivers: VolumeDrivers;
  /** The directory of the receipts. A receipt is a file that is named after a mount ID and holds the mount point. */
  readonly dir: string;
  readonly clock: Clock;
  readonly log: Logger;
  readonly signal: AbortSignal;
  /** Whether a container runs, starts or copies files with the volume. */
  isInUse(name: string): boolean;
}

export class PluginMounts {
  /** Emits the name of a volume whose mount has died under its containers. */
  readonly lost = new Emitter<string>();
  readonly #host: PluginMountHost;
  /** The volumes that are being unmounted in the background. */
  readonly #deferred = new Set<string>();
  /** The mount IDs whose `Unmount` has been sent without an answer. */
  readonly #unanswered = new Set<string>();

  constructor(host: PluginMountHost) {
    this.#host = host;
  }

  #receipt(id: string): string {
    return join(this.#host.dir, id);
  }

  #record(name: string, driver: string, mountId?: string, mountPath?: string): Promise<unknown> {
    this.#host.signal.throwIfAborted();
    return this.#host.store.update(name, { plugin: { driver, mountId, mountPath } });
  }

  /** Returns the volume's path if it is mounted and working. Emits `lost` if its mount has died. */
  async check(name: string): Promise<string | undefined> {
    const { mountId, mountPath } = this.#host.store.find(name)?.plugin ?? {};
    const at = mountId && readFileIfAny(this.#receipt(mountId));
    if (!mountId || !mountPath || !at) return undefined;
    if (at === mountPointOf(mountPath) && !(await isDeadPath(mountPath))) return mountPath;
    rmSync(this.#receipt(mountId), { force: true });
    this.lost.emit(name);
    return undefined;
  }

  /** Mounts the volume unless it is already mounted, and returns its path on this host. */
  async mount(name: string, driverName: string): Promise<string> {
    try {
      const mounted = await this.check(name);
      if (mounted !== undefined) return mounted;
      await this.unmount(name);
      const driver = await this.#host.drivers.get(driverName, true);
      const id = hexId();
      await this.#record(name, driverName, id);
      const path = await driver.mount(name, id).catch(async (error) => {
        if (error instanceof PluginRefusal || error instanceof PluginUnreachable) await this.#record(name, driverName);
        throw error;
      });
      // Fail here, because the OCI runtime would create an empty directory at a missing path.
      if (await isDeadPath(path)) throw new Error(`plugin ${driverName} returned ${path}, which is not accessible`);
      await this.#record(name, driverName, id, path);
      mkdirSync(this.#host.dir, { recursive: true, mode: 0o700 });
      writeFileAtomicNoSync(this.#receipt(id), mountPointOf(path));
      return path;
    } catch (error) {
      // Clean up in the background, so that the caller need not wait for the failing plugin a second time.
      void this.#releaseLater(name, 0);
      throw new SkeinError("internal", `error while mounting volume '${name}': ${messageOf(error)}`);
    }
  }

  /** Throws if the plugin has not answered. The record then keeps the mount ID. */
  async unmount(name: string): Promise<void> {
    const { store, drivers, log } = this.#host;
    const { driver = "", mountId } = store.find(name)?.plugin ?? {};
    if (mountId === undefined) return;
    rmSync(this.#receipt(mountId), { force: true });
    try {
      await (await drivers.get(driver, true)).unmount(name, mountId);
    } catch (error) {
      if (!(error instanceof PluginRefusal)) {
        if (!(error instanceof PluginUnreachable)) this.#unanswered.add(mountId);
        throw error;
      }
      log.warn("a plugin refused to unmount a volume", { volume: name, plugin: driver, error: error.message });
    }
    this.#unanswered.delete(mountId);
    await this.#record(name, driver);
  }

  /** Unmounts a volume that no container uses. Never rejects. */
  async release(name: string): Promise<void> {
    const id = this.#host.store.find(name)?.plugin?.mountId;
    const isFailedMount = id !== undefined && this.#deferred.has(name) && !readFileIfAny(this.#receipt(id));
    if (!isFailedMount && !(await this.#tryRelease(name))) void this.#releaseLater(name, RETRY_MS);
  }

  /** Returns false if the plugin could not be reached. An `Unmount` that it may have received is not repeated. */
  async #tryRelease(name: string): Promise<boolean> {
    const { store, log } = this.#host;
    const id = store.find(name)?.plugin?.mountId;
    if (id === undefined || this.#unanswered.has(id) || this.#host.isInUse(name)) return true;
    try {
      await this.unmount(name);
      return true;
    } catch (error) {
      const isRetried = error instanceof PluginUnreachable;
      const when = isRetried ? "once the plugin is back" : "at its next use or the next daemon start";
      if (!isRetried || !this.#deferred.has(name))
        log.warn(`failed to unmount a plugin's volume; will retry ${when}`, { volume: name, error: messageOf(error) });
      return !isRetried;
    }
  }

  async #releaseLater(name: string, firstMs: number): Promise<void> {
    const { store, clock, signal } = this.#host;
    if (this.#deferred.has(name)) return;
    this.#deferred.add(name);
    const attempt = async () => {
      const id = store.find(name)?.plugin?.mountId;
      // Stop retrying if the volume was unmounted, or was mounted again and will be released by its last user.
      const isSettled = id === undefined || readFileIfAny(this.#receipt(id)) !== undefined;
      const isDone = isSettled || (!this.#host.isInUse(name) && (await this.#tryRelease(name)));
      if (isDone) this.#deferred.delete(name);
      return isDone;
    };
    for (let ms = firstMs; ; ms = RETRY_MS) {
      await sleep(clock, ms, signal).catch(() => {});
      if (signal.aborted || (await store.mounts.run(name, attempt).catch(() => false))) return;
    }
  }
}
