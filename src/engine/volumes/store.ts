/** Volumes of the `local` driver: `<dir>/<name>/_data` and what is known of it in `volume.json`. */
import { chmodSync, existsSync, mkdirSync, readdirSync, realpathSync, renameSync } from "node:fs";
import { join } from "node:path";
import { KeyedMutex } from "../../base/async.ts";
import type { Clock } from "../../base/time/clock.ts";
import { DurableFiles } from "../../base/storage/durable-files.ts";
import { conflict, errnoOf, invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { isEmptyDirectory } from "../../base/storage/file.ts";
import { hexId } from "../../base/id.ts";
import type { Logger } from "../../base/log.ts";
import { removeTreeLater } from "../../base/storage/remove-tree.ts";
import { mountPointsIn } from "../../kernel/mounts/mount.ts";
import type { MountWatch } from "../../kernel/mounts/mount-watch.ts";
import { unmountInSubprocess } from "../../kernel/mounts/mount-process.ts";
import { populateVolume } from "../file-copy-process.ts";
import { rfc3339Nano } from "../time.ts";
import { fileSystemOf } from "./file-system.ts";
import { finishPopulate, isCutOff } from "./populate.ts";
import { verifyOptions } from "./options.ts";
import { readVolume, refuseUnreadable, type Volume } from "./stored.ts";

export type { Volume } from "./stored.ts";

/** No volume's name: a removal that was cut off. */
const GONE = ".removed-";
const valid = /^[a-zA-Z0-9][a-zA-Z0-9_.-]+$/;

export class VolumeStore {
  readonly #dir: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #usersOf: (name: string) => readonly string[];
  readonly #volumes = new Map<string, Volume>();
  readonly #files = new DurableFiles();
  /** Of volumes whose record is on its way to the disk, or has not got there. */
  readonly #making = new Map<string, Promise<void>>();
  readonly #filling = new KeyedMutex();
  /** Held, by its name, while a volume is mounted or unmounted. */
  readonly mounts = new KeyedMutex();

  /** `usersOf` gives the ids of the containers that mount a volume: asked at every removal, whoever wants it. */
  constructor(dir: string, clock: Clock, log: Logger, usersOf: (name: string) => readonly string[]) {
    mkdirSync(dir, { recursive: true, mode: 0o701 });
    // Resolved once: the kernel's list of mounts knows no links.
    this.#dir = realpathSync(dir);
    this.#clock = clock;
    this.#log = log;
    this.#usersOf = usersOf;
    for (const name of readdirSync(this.#dir)) {
      const at = join(this.#dir, name);
      if (name.startsWith(GONE)) {
        void this.#sweep(at);
        continue;
      }
      const volume = readVolume(at, name);
      if (!volume) continue;
      this.#volumes.set(name, volume);
      if (volume.unread) log.error("volume is left as it is", { volume: name, error: volume.unread });
      else if (isCutOff(volume.path)) {
        this.#filling
          .run(name, () => finishPopulate(volume.path))
          .catch((error) => log.error("a volume lacks files of its image", { volume: name, error: messageOf(error) }));
      }
    }
  }

  all(): Volume[] {
    return [...this.#volumes.keys()].flatMap((name) => this.find(name) ?? []);
  }

  find(name: string): Volume | undefined {
    const known = this.#volumes.get(name);
    if (!known?.unread) return known;
    // Mended meanwhile?
    const again = readVolume(join(this.#dir, name), name) ?? known;
    this.#volumes.set(name, again);
    return again;
  }

  get(name: string): Volume {
    const volume = this.find(name);
    if (!volume) throw notFound(`get ${name}: no such volume`);
    return volume;
  }

  /** Gives the volume of that name, made when it is not there. `made` tells which. Nothing is put into it before it is `whole`. */
  create(request: {
    name: string;
    driver?: string;
    labels?: Record<string, string>;
    options?: Record<string, string>;
  }): { volume: Volume; made: boolean } {
    const driver = request.driver || "local";
    if (driver !== "local") {
      throw notFound(`create ${request.name}: error looking up volume plugin ${driver}: plugin "${driver}" not found`);
    }
    const anonymous = request.name === "";
    const name = request.name || hexId();
    if (!valid.test(name)) {
      throw invalid(
        `create ${name}: "${name}" includes invalid characters for a local volume name, only "[a-zA-Z0-9][a-zA-Z0-9_.-]" are allowed. ` +
          "If you intended to pass a host directory, use absolute path",
      );
    }
    const known = this.find(name);
    if (known) return { volume: refuseUnreadable(known, "create"), made: false };
    const options = request.options ?? {};
    verifyOptions(name, options);
    const path = join(this.#dir, name, "_data");
    mkdirSync(path, { recursive: true, mode: 0o755 });
    chmodSync(path, 0o755);
    const labels = { ...request.labels, ...(anonymous && { "com.docker.volume.anonymous": "" }) };
    const record = { name, created: rfc3339Nano(this.#clock.now()), labels, options, anonymous };
    const volume: Volume = { ...record, path, unread: undefined };
    this.#volumes.set(name, volume);
    const making = this.#files.write(join(this.#dir, name, "volume.json"), JSON.stringify(record));
    this.#making.set(name, making);
    making.then(
      () => this.#making.get(name) === making && this.#making.delete(name),
      () => this.#making.get(name) === making && this.#volumes.delete(name),
    );
    return { volume, made: true };
  }

  /** Resolves when a power cut leaves the volume what it is. Throws where its record could not be written: then there is none. */
  async whole(name: string): Promise<void> {
    await this.#making.get(name);
  }

  /**
   * Removes a volume that no container has, with what is in it; what is mounted in it by others is in the way. When not
   * all of it can go, the volume stays, with the rest. Gives false when there is none and `force` takes that for done.
   * `mounts`: for who removes many.
   */
  async remove(name: string, force: boolean, mounts?: MountWatch): Promise<boolean> {
    if (this.find(name)?.options.type) await this.mounts.run(name, () => this.#unmountUnused(name));
    while (this.#making.has(name) && this.#volumes.has(name)) await this.whole(name).catch(() => {});
    const volume = this.find(name);
    if (!volume) {
      if (force) return false;
      throw notFound(`get ${name}: no such volume`);
    }
    const users = this.#usersOf(name);
    if (users.length > 0) throw conflict(`remove ${name}: volume is in use - [${users.join(", ")}]`);
    refuseUnreadable(volume, "remove");
    const dir = join(this.#dir, name);
    const [mounted] = mountPointsIn(dir, mounts?.table());
    if (mounted !== undefined) throw conflict(`remove ${name}: something is mounted at ${mounted}, unmount it first`);
    // All at once first: of a removal that is cut off nothing comes back in a new volume of that name.
    const gone = join(this.#dir, `${GONE}${hexId()}`);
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
      const words = messageOf(error);
      throw new SkeinError("internal", `remove ${name}: ${back ? words.replaceAll(gone, dir) : words}`);
    }
    await this.#sweep(gone);
    return true;
  }

  /** What a daemon that was killed has left mounted. */
  async #unmountUnused(name: string): Promise<void> {
    const volume = this.find(name);
    if (!volume?.options.type || this.#usersOf(name).length > 0) return;
    await unmountInSubprocess(fileSystemOf(volume.options), volume.path);
  }

  /** Gives a volume, or a part, that has no files yet those of a directory. One at a time: of thirty equal containers one copies. */
  fill(name: string, from: string, subpath = ""): Promise<void> {
    return this.#filling.run(name, () => populateVolume(this.get(name).path, from, subpath));
  }

  /** Resolves when no files are on their way into the volume: one that is not empty may have only the first of them. */
  filled(name: string): Promise<void> {
    return this.#filling.run(name, async () => {});
  }

  /** Removes what nobody asks for any more; what cannot go is tried again at the next start. */
  async #sweep(path: string): Promise<void> {
    await removeTreeLater(path).catch((error) =>
      this.#log.warn("files of a removed volume could not be deleted: the next start tries again", {
        error: messageOf(error),
      }),
    );
  }

  isEmpty(volume: Volume): boolean {
    return !existsSync(volume.path) || isEmptyDirectory(volume.path);
  }
}
