/**
 * Looks up this host's volume plugins by name. Managed plugins are installed and run by the engine. Legacy plugins run
 * independently, and are found through their socket or spec file.
 */
import { Emitter } from "../../base/async.ts";
import { notFound } from "../../base/errors.ts";
import { Backoff } from "../../base/time/backoff.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";
import { CONNECT_TIMEOUT_MS, connectBackoff, type PluginAddress, PluginUnreachable } from "./client.ts";
import {
  addressIn,
  findPluginFile,
  hasPluginDirectory,
  type PluginDirectories,
  scanPlugins,
  watchPlugins,
} from "./discovery.ts";
import { VolumeDriver } from "./volume-driver.ts";

export interface ManagedDriver {
  /** The plugin's name, including its tag. */
  readonly name: string;
  readonly isEnabled: boolean;
  readonly address: PluginAddress;
  hostPath(path: string): string;
}

export class VolumeDrivers {
  /** Emits when a managed plugin is enabled or disabled. */
  readonly changes = new Emitter<void>();
  readonly #dirs: PluginDirectories;
  readonly #managed: () => readonly ManagedDriver[];
  readonly #clock: Clock;
  readonly #signal: AbortSignal;
  /**
   * Every legacy plugin seen since the daemon started. Entries stay, because a plugin has no socket while it restarts.
   */
  readonly #legacy = new Map<string, VolumeDriver>();
  readonly #ofManaged = new WeakMap<ManagedDriver, VolumeDriver>();

  constructor(dirs: PluginDirectories, managed: () => readonly ManagedDriver[], clock: Clock, signal: AbortSignal) {
    this.#dirs = dirs;
    this.#managed = managed;
    this.#clock = clock;
    this.#signal = signal;
  }

  #managedDriver(plugin: ManagedDriver): VolumeDriver {
    const endpoint = { name: plugin.name, address: () => plugin.address, clock: this.#clock, signal: this.#signal };
    const driver = this.#ofManaged.get(plugin) ?? new VolumeDriver(endpoint, (path) => plugin.hostPath(path));
    this.#ofManaged.set(plugin, driver);
    return driver;
  }

  #legacyDriver(name: string): VolumeDriver {
    const address = () => {
      const file = findPluginFile(this.#dirs, name);
      if (file === undefined) throw new Error("its socket or spec file is missing");
      return addressIn(file);
    };
    const driver =
      this.#legacy.get(name) ?? new VolumeDriver({ name, address, clock: this.#clock, signal: this.#signal });
    this.#legacy.set(name, driver);
    return driver;
  }

  #findManaged(name: string): ManagedDriver | undefined {
    return this.#managed().find((driver) => driver.name === name || driver.name === `${name}:latest`);
  }

  /** Returns the enabled managed plugins, and the legacy plugins whose socket or spec file exists. */
  present(): VolumeDriver[] {
    return [
      ...this.#managed().flatMap((plugin) => (plugin.isEnabled ? this.#managedDriver(plugin) : [])),
      ...scanPlugins(this.#dirs).map((name) => this.#legacyDriver(name)),
    ].filter(({ name, isOtherType }) => !isOtherType && name !== "local");
  }

  /**
   * The plugin names for the node description. Legacy plugins that are down stay listed, because each change of the
   * description restarts the node's session.
   */
  names(): string[] {
    const all = [...this.present(), ...this.#legacy.values()];
    return [...new Set(all.flatMap(({ name, isOtherType }) => (isOtherType || name === "local" ? [] : name)))].sort();
  }

  onNamesChange(listener: () => void): () => void {
    let known = this.names().join();
    const check = () => {
      const before = known;
      known = this.names().join();
      if (known !== before) listener();
    };
    const stops = [this.changes.on(check), watchPlugins(this.#dirs, this.#clock, check)];
    return () => {
      for (const stop of stops) stop();
    };
  }

  find(name: string): VolumeDriver | undefined {
    const managed = this.#findManaged(name);
    if (managed) return managed.isEnabled ? this.#managedDriver(managed) : undefined;
    return findPluginFile(this.#dirs, name) === undefined ? undefined : this.#legacyDriver(name);
  }

  /**
   * Like `find`, but waits for a legacy plugin that may be starting, and throws if the plugin stays unavailable.
   * `isKnown` means that the plugin is known to have the volume in question.
   */
  async get(name: string, isKnown: boolean): Promise<VolumeDriver> {
    using limit = timeLimit(this.#clock, CONNECT_TIMEOUT_MS, this.#signal);
    const backoff = new Backoff(this.#clock, connectBackoff);
    for (;;) {
      const driver = this.find(name);
      if (driver) return driver;
      const managed = this.#findManaged(name);
      if (managed || limit.signal.aborted || !(isKnown || hasPluginDirectory(this.#dirs))) {
        const problem = managed ? `plugin ${managed.name} found but disabled` : `plugin "${name}" not found`;
        const message = `error looking up volume plugin ${name}: ${problem}`;
        // For a known volume, avoid a 404, which clients would take to mean that the volume is gone.
        throw isKnown ? new PluginUnreachable(message) : notFound(message);
      }
      await backoff.wait(limit.signal).catch(() => {});
    }
  }
}
