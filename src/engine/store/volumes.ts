/** Stores volumes: metadata in `<dir>/<name>/volume.json` and, unless a plugin has them, files in `_data`. */
import { chmodSync, existsSync, mkdirSync, readdirSync, realpathSync, renameSync } from "node:fs";
import { dirname, join } from "node:path";
import { KeyedMutex } from "../../base/async.ts";
import { conflict, errnoOf, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import type { Logger } from "../../base/log.ts";
import { DurableFiles, flushDirectory } from "../../base/storage/durable-files.ts";
import { isEmptyDirectory, TIME_MARGIN_MS } from "../../base/storage/file.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { type Clock, systemClock } from "../../base/time/clock.ts";
import { mountPointsIn } from "../../kernel/mounts/mount.ts";
import { unmountInSubprocess } from "../../kernel/mounts/mount-process.ts";
import type { MountWatch } from "../../kernel/mounts/mount-watch.ts";
import { populateVolume } from "../files/file-copy-process.ts";
import { fileSystemOf } from "../files/file-system.ts";
import { finishPopulate, isPopulateInterrupted } from "../files/populate.ts";
import { rfc3339Nano } from "../time.ts";
import { verifyName, verifyOptions } from "./volume-options.ts";
import {
  directoryNameOf,
  encodeVolume,
  readVolume,
  refuseSealed,
  refuseUnreadable,
  type Volume,
  type VolumeRecord,
} from "./volume-record.ts";
import { hasNetworkFsIn } from "../../kernel/mounts/network-fs.ts";

export type { Volume } from "./volume-record.ts";

/** The prefix of a directory that is being deleted. It is not a valid volume name. */
export const REMOVED_PREFIX = ".removed-";

export interface VolumeRequest {
  /** "" creates an anonymous volume. */
  name: string;
  driver?: string;
  labels?: Record<string, string>;
  options?: Record<string, string>;
}

export class VolumeStore {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #usersOf: (name: string) => readonly string[];
  readonly #volumes = new Map<string, Volume>();
  readonly #files = new DurableFiles();
  /** Record writes that are pending or have failed, by volume name. */
  readonly #pendingWrites = new Map<string, Promise<void>>();
  readonly #filling = new KeyedMutex();
  /** Locks a volume by name while it is being mounted or unmounted. */
  readonly mounts = new KeyedMutex();

  /** `usersOf` returns the ids of the containers that mount a volume. Every removal checks it. */
  constructor(dir: string, clock: Clock, log: Logger, usersOf: (name: string) => readonly string[]) {
    mkdirSync(dir, { recursive: true, mode: 0o701 });
    // Resolve symlinks once, because the kernel's mount table has only real paths.
    this.#dir = realpathSync(dir);
    this.#clock = clock;
    this.#log = log;
    this.#usersOf = usersOf;
    for (const name of readdirSync(this.#dir)) {
      const at = join(this.#dir, name);
      if (name.startsWith(REMOVED_PREFIX)) {
        void this.#sweep(at);
        continue;
      }
      const volume = readVolume(at, name);
      if (!volume) continue;
      this.#volumes.set(volume.name, volume);
      if (volume.unread)
        log.error("failed to read a volume's metadata; leaving the volume untouched", {
          volume: name,
          error: volume.unread,
        });
      else if (isPopulateInterrupted(volume.path)) {
        this.#filling
          .run(name, () => finishPopulate(volume.path))
          .catch((error) =>
            log.error("failed to finish populating a volume; it lacks files from its image", {
              volume: name,
              error: messageOf(error),
            }),
          );
      }
    }
  }

  all(): Volume[] {
    return [...this.#volumes.keys()].flatMap((name) => this.find(name) ?? []);
  }

  find(name: string): Volume | undefined {
    const known = this.#volumes.get(name);
    if (!known?.unread) return known;
    // The file may have been repaired since it was last read.
    const again = readVolume(join(this.#dir, name), name) ?? known;
    this.#volumes.set(name, again);
    return again;
  }

  /** Like `find`, but also finds a volume whose disk was mounted after the daemon had started. */
  findOnDisk(name: string): Volume | undefined {
    const dir = join(this.#dir, directoryNameOf(name));
    if (!this.#volumes.has(name) && !this.#pendingWrites.has(name) && existsSync(join(dir, "volume.json"))) {
      const volume = readVolume(dir, directoryNameOf(name));
      if (volume) this.#volumes.set(volume.name, volume);
    }
    return this.find(name);
  }

  get(name: string): Volume {
    const volume = this.find(name);
    if (!volume) throw notFound(`get ${name}: no such volume`);
    return volume;
  }

  /**
   * Finds or creates the named volume; `made` is true if it was created. Await `durable` before writing to it.
   * `inPlugin` records a volume that a plugin has already created.
   */
  create(request: VolumeRequest, inPlugin?: { name: string; driver: string }): { volume: Volume; made: boolean } {
    const driver = request.driver || "local";
    if (driver !== "local" && !inPlugin) {
      throw notFound(`create ${request.name}: error looking up volume plugin ${driver}: plugin "${driver}" not found`);
    }
    const anonymous = request.name === "";
    const name = inPlugin?.name ?? (request.name || hexId());
    if (!inPlugin) verifyName(name);
    const known = this.find(name);
    if (known) return { volume: refuseSealed(refuseUnreadable(known, "create"), "create"), made: false };
    const options = request.options ?? {};
    const path = join(this.#dir, directoryNameOf(name), "_data");
    const plugin = inPlugin && { driver: inPlugin.driver, mountId: undefined, mountPath: undefined };
    if (!plugin) {
      verifyOptions(name, options);
      mkdirSync(path, { recursive: true, mode: 0o755 });
      chmodSync(path, 0o755);
    }
    const labels = { ...request.labels, ...(anonymous && { "com.docker.volume.anonymous": "" }) };
    const record = { name, created: rfc3339Nano(this.#clock.now()), labels, options, anonymous, held: undefined };
    const unset = { sealed: undefined, identity: undefined, imageCopy: undefined, unread: undefined };
    const volume: Volume = { ...record, ...unset, plugin, path };
    void this.#write(volume, undefined);
    return { volume, made: true };
  }

  /**
   * Resolves when the volume's record is durable. Throws if the write failed, in which case the volume does not exist.
   */
  async durable(name: string): Promise<void> {
    await this.#pendingWrites.get(name);
  }

  /**
   * Rewrites a volume's record and resolves when it is durable. `find` returns the new record from the start of the
   * write, and the old one again if the write fails.
   */
  async update(name: string, change: Partial<Omit<VolumeRecord, "name">>): Promise<Volume> {
    while (this.#pendingWrites.has(name) && this.#volumes.has(name)) await this.durable(name).catch(() => {});
    const before = refuseUnreadable(this.get(name), "update");
    const volume = { ...before, ...change };
    await this.#write(volume, before);
    return volume;
  }

  /** Reserves an unused name for an incoming transfer, by writing a sealed record without files. */
  reserve(name: string, transfer: string): Promise<void> {
    const record = { name, created: rfc3339Nano(this.#clock.now()), labels: {}, options: {}, anonymous: false };
    const unset = { held: undefined, plugin: undefined, identity: undefined, imageCopy: undefined, unread: undefined };
    const sealed = { transfer, movedTo: undefined };
    return this.#write({ ...record, ...unset, sealed, path: join(this.#dir, name, "_data") }, undefined);
  }

  /** Durably releases a name that `reserve` has reserved. */
  async unreserve(name: string): Promise<void> {
    const gone = join(this.#dir, `${REMOVED_PREFIX}${hexId()}`);
    if (existsSync(this.get(name).path)) throw conflict(`remove ${name}: the volume has files`);
    renameSync(join(this.#dir, name), gone);
    this.#volumes.delete(name);
    await flushDirectory(this.#dir);
    await this.#sweep(gone);
  }

  #write(volume: Volume, before: Volume | undefined): Promise<void> {
    const { name } = volume;
    this.#volumes.set(name, volume);
    const write = this.#files.write(join(dirname(volume.path), "volume.json"), encodeVolume(volume));
    this.#pendingWrites.set(name, write);
    write.then(
      () => this.#pendingWrites.get(name) === write && this.#pendingWrites.delete(name),
      () => {
        if (this.#pendingWrites.get(name) !== write) return;
        // The failed write of a new volume stays, so that `durable` reports it.
        if (!before) return void this.#volumes.delete(name);
        this.#volumes.set(name, before);
        this.#pendingWrites.delete(name);
      },
    );
    return write;
  }

  /** Clears the `held` flag of a takeover. Call it once a task's container protects the volume from pruning. */
  async release(name: string): Promise<void> {
    if (this.find(name)?.held) await this.update(name, { held: undefined });
  }

  /**
   * Removes an unused volume and its files. Fails if something else is mounted inside it. If some files cannot be
   * deleted, the volume stays with those files. With `force`, returns false instead of throwing for a missing volume.
   * `mounts` caches the mount table across many removals.
   */
  async remove(name: string, force: boolean, mounts?: MountWatch): Promise<boolean> {
    const found = this.find(name);
    if (found?.options.type && !found.plugin) await this.mounts.run(name, () => this.#unmountUnused(name));
    while (this.#pendingWrites.has(name) && this.#volumes.has(name)) await this.durable(name).catch(() => {});
    const volume = this.find(name);
    if (!volume) {
      if (force) return false;
      throw notFound(`get ${name}: no such volume`);
    }
    const users = this.#usersOf(name);
    // The record of a moved volume can be removed despite its users. It has no files, and the exited tasks that refer
    // to it may stay in the task history indefinitely.
    const isTombstone = volume.sealed?.movedTo !== undefined;
    if (users.length > 0 && !isTombstone) throw conflict(`remove ${name}: volume is in use - [${users.join(", ")}]`);
    refuseUnreadable(volume, "remove");
    if (!isTombstone) refuseSealed(volume, "remove");
    const dir = dirname(volume.path);
    const [mounted] = mountPointsIn(dir, mounts?.table());
    if (mounted !== undefined) throw conflict(`remove ${name}: something is mounted at ${mounted}, unmount it first`);
    // Rename atomically first, so that files from an interrupted removal cannot reappear in a new volume of the same
    // name.
    const gone = join(this.#dir, `${REMOVED_PREFIX}${hexId()}`);
    try {
      renameSync(dir, gone);
    } catch (error) {
      if (errnoOf(error) !== "ENOENT") throw error;
    }
    this.#volumes.delete(name);
    try {
      await removeTreeLater(join(gone, "_data"));
    } catch (error) {
      const back = !this.#volumes.has(name) && !existsSync(dir);
      if (back) {
        renameSync(gone, dir);
        this.#volumes.set(name, volume);
      }
      const message = messageOf(error);
      throw new SkeinError("internal", `remove ${name}: ${back ? message.replaceAll(gone, dir) : message}`);
    }
    await this.#sweep(gone);
    return true;
  }

  /** Unmounts a volume that a crashed daemon left mounted. */
  async #unmountUnused(name: string): Promise<void> {
    const volume = this.find(name);
    if (!volume?.options.type || this.#usersOf(name).length > 0) return;
    await unmountInSubprocess(fileSystemOf(volume.options), volume.path);
  }

  /**
   * Populates an empty volume or subpath from a directory. Calls are serialized, so only one of many identical
   * containers copies.
   */
  fill(name: string, from: string, subpath = ""): Promise<void> {
    return this.#filling.run(name, async () => {
      const { path, plugin, anonymous, options } = this.get(name);
      const isRecorded = !plugin && !anonymous && !(options.type && hasNetworkFsIn(path)) && isEmptyDirectory(path);
      // Use the system clock instead of the injected one, because these times are compared with file timestamps.
      const fromMs = systemClock.now() - TIME_MARGIN_MS;
      await populateVolume(plugin?.mountPath ?? path, from, subpath, plugin !== undefined);
      if (isRecorded && !isEmptyDirectory(path)) {
        await this.update(name, { imageCopy: { fromMs, untilMs: systemClock.now() + 1 } });
      }
    });
  }

  /** Resolves when no population is in progress. Until then, a non-empty volume may be incomplete. */
  filled(name: string): Promise<void> {
    return this.#filling.run(name, async () => {});
  }

  /** Deletes the directory of a removed volume. A failure is retried at the next daemon start. */
  async #sweep(path: string): Promise<void> {
    await removeTreeLater(path).catch((error) =>
      this.#log.warn("failed to delete a removed volume's files; will retry at the next daemon start", {
        error: messageOf(error),
      }),
    );
  }

  isEmpty(volume: Volume): boolean {
    return !existsSync(volume.path) || isEmptyDirectory(volume.path);
  }
}
