/** Assembles the plugins of one engine. Start reading here. */
import { join } from "node:path";
import { messageOf } from "../../base/errors.ts";
import type { Logger } from "../../base/log.ts";
import { realPath } from "../../base/storage/file.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { Runtime } from "../../runtime/types.ts";
import type { VolumeStore } from "../store/volumes.ts";
import type { PluginDirectories } from "./discovery.ts";
import { VolumeDrivers } from "./drivers.ts";
import { Listings } from "./listings.ts";
import { PluginMounts } from "./plugin-mounts.ts";
import { PluginVolumes } from "./plugin-volumes.ts";
import { type PluginRecord, PluginStore } from "./store.ts";
import { ManagedPlugin } from "./supervisor.ts";

export interface PluginHostOptions {
  readonly runtime: Runtime;
  readonly clock: Clock;
  readonly log: Logger;
  readonly paths: { readonly root: string; readonly run: string; readonly dockerRoot: string };
  readonly directories: PluginDirectories;
  readonly store: VolumeStore;
  hostname(): string;
  /** Whether a container runs, starts or copies files with the volume. */
  isInUse(name: string): boolean;
  /** The IDs of the containers that mount the volume, running or not. */
  usersOf(name: string): readonly string[];
}

export class PluginHost implements AsyncDisposable {
  readonly drivers: VolumeDrivers;
  readonly listings: Listings;
  readonly mounts: PluginMounts;
  readonly volumes: PluginVolumes;
  readonly store: PluginStore;
  readonly managed = new Set<ManagedPlugin>();
  /** Why the directories of some managed plugins cannot be used. They are left untouched. */
  readonly unread: readonly string[];
  readonly #options: PluginHostOptions;
  readonly #closed = new AbortController();

  constructor(options: PluginHostOptions) {
    const { clock, log, paths, store } = options;
    const { signal } = this.#closed;
    this.#options = options;
    // The kernel's mount table has only real paths.
    this.store = new PluginStore(realPath(join(paths.root, "plugins")));
    const drivers = new VolumeDrivers(options.directories, () => [...this.managed], clock, signal);
    const listings = new Listings(drivers, join(this.store.dir, "listings.json"), clock, log, signal);
    const mounts = new PluginMounts({ ...options, drivers, dir: join(paths.run, "plugin-mounts"), signal });
    [this.drivers, this.listings, this.mounts] = [drivers, listings, mounts];
    this.volumes = new PluginVolumes({ store, drivers, listings, mounts, usersOf: options.usersOf });
    const { records, unread } = this.store.load();
    for (const record of records) this.add(record);
    for (const error of unread) log.error("failed to read a plugin; leaving it untouched", { error });
    this.unread = unread;
  }

  add(record: PluginRecord): ManagedPlugin {
    const { paths } = this.#options;
    const plugin = new ManagedPlugin(record, {
      ...this.#options,
      dir: this.store.dir,
      socketDir: join(paths.run, "plugins"),
      dockerRoot: paths.dockerRoot,
      signal: this.#closed.signal,
      exited: (name) => this.#eachVolume((volume) => this.mounts.check(volume), name),
    });
    this.managed.add(plugin);
    return plugin;
  }

  /** The names of this host's volumes that belong to the plugin `driver`, or to any plugin if it is omitted. */
  volumesOf(driver?: string): string[] {
    const isOf = (actual: string) => driver === undefined || actual === driver;
    return this.#options.store.all().flatMap(({ name, plugin }) => (plugin && isOf(plugin.driver) ? name : []));
  }

  #eachVolume(job: (name: string) => Promise<unknown>, driver?: string): void {
    const { store, log } = this.#options;
    for (const volume of this.volumesOf(driver)) {
      store.mounts
        .run(volume, () => job(volume))
        .catch((error) => log.warn("failed to check a plugin's volume", { volume, error: messageOf(error) }));
    }
  }

  /**
   * Starts the enabled plugins and unmounts unused volumes, in the background. Call it after the containers have been
   * restored, so that their volumes count as used.
   */
  start(): void {
    // Stop disabled plugins too, because a crash may have interrupted `docker plugin disable`.
    for (const plugin of this.managed) plugin.isEnabled ? plugin.supervise() : void this.#stop(plugin);
    void this.listings.all();
    this.#eachVolume((name) => this.mounts.release(name));
  }

  #stop(plugin: ManagedPlugin): Promise<void> {
    return plugin.lock
      .run(() => plugin.stop())
      .catch((error) =>
        this.#options.log.warn("failed to stop a plugin", { plugin: plugin.name, error: messageOf(error) }),
      );
  }

  /** Stops the plugins for a host shutdown, but leaves them enabled. Call it after the containers have stopped. */
  async powerOff(): Promise<void> {
    await Promise.all([...this.managed].map((plugin) => this.#stop(plugin)));
  }

  /** Leaves the plugins running. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.#closed.abort(new Error("the daemon is stopping"));
    await this.listings.written();
  }
}
