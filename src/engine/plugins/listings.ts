/**
 * Queries all plugins for their volumes, for requests that name no driver, such as `docker volume ls`. A hung plugin
 * must not delay such requests, which may not concern it at all. After one timeout, the plugin is therefore skipped
 * until it responds again, and its last listing is used instead. Listings are stored on disk to survive a reboot.
 */
import { orAbort } from "../../base/async.ts";
import { messageOf } from "../../base/errors.ts";
import { dict, list, str } from "../../base/go-json.ts";
import type { Logger } from "../../base/log.ts";
import { DurableFiles } from "../../base/storage/durable-files.ts";
import { readFileIfAny } from "../../base/storage/file.ts";
import { type Clock, sleep, timeLimit } from "../../base/time/clock.ts";
import { PluginRefusal } from "./client.ts";
import type { VolumeDrivers } from "./drivers.ts";
import type { RemoteVolume, VolumeDriver } from "./volume-driver.ts";

const TIMEOUT_MS = 10_000;
const RETRY_MS = 1_000;

export interface PluginListing {
  readonly driver: string;
  readonly scope: string;
  readonly volumes: readonly RemoteVolume[];
  /** Set if the plugin could not be queried, in which case `volumes` is its last stored listing. */
  readonly problem?: string;
}

export class Listings {
  readonly #drivers: VolumeDrivers;
  readonly #file: string;
  readonly #clock: Clock;
  readonly #log: Logger;
  readonly #signal: AbortSignal;
  readonly #files = new DurableFiles();
  /** Volume names by driver. */
  readonly #last = new Map<string, readonly string[]>();
  readonly #silent = new Set<VolumeDriver>();

  constructor(drivers: VolumeDrivers, file: string, clock: Clock, log: Logger, signal: AbortSignal) {
    this.#drivers = drivers;
    this.#file = file;
    this.#clock = clock;
    this.#log = log;
    this.#signal = signal;
    try {
      const stored = dict(list(str))(JSON.parse(readFileIfAny(file) ?? "{}"), "");
      for (const [driver, names] of Object.entries(stored)) this.#last.set(driver, names);
    } catch (error) {
      log.warn("failed to read the plugins' last listings; they are asked again", { file, error: messageOf(error) });
    }
  }

  #remember(driver: string, names: readonly string[]): void {
    if (JSON.stringify(this.#last.get(driver) ?? []) === JSON.stringify(names) || this.#signal.aborted) return;
    if (names.length > 0) this.#last.set(driver, names);
    else this.#last.delete(driver);
    this.#files
      .write(this.#file, JSON.stringify(Object.fromEntries(this.#last)))
      .catch((error) => this.#log.warn("failed to save the plugins' listings", { error: messageOf(error) }));
  }

  /** Removes a volume from a driver's stored listing, or all of its volumes if `name` is omitted. */
  forget(driver: string, name?: string): void {
    this.#remember(
      driver,
      this.#last.get(driver)?.filter((volumeName) => name !== undefined && volumeName !== name) ?? [],
    );
  }

  /** False on a host without plugins. */
  mayHaveVolumes(): boolean {
    return this.#last.size > 0 || this.#drivers.present().length > 0;
  }

  written(): Promise<void> {
    return this.#files.allWritten();
  }

  async list(driver: VolumeDriver): Promise<RemoteVolume[]> {
    const volumes = await driver.list();
    this.#remember(driver.name, volumes.map(({ Name }) => Name).sort());
    return volumes;
  }

  async #ask<T>(driver: VolumeDriver, question: () => Promise<T>): Promise<T> {
    const silence = new Error(`plugin ${driver.name} is not responding`);
    if (this.#silent.has(driver)) throw silence;
    using limit = timeLimit(this.#clock, TIMEOUT_MS, this.#signal);
    try {
      return await orAbort(question(), limit.signal);
    } catch (error) {
      if (!limit.signal.aborted) throw error;
      void this.#awaitAnswer(driver);
      throw silence;
    }
  }

  /** Marks a plugin as unresponsive, and polls it in the background until it responds or disappears. */
  async #awaitAnswer(driver: VolumeDriver): Promise<void> {
    if (this.#silent.has(driver) || this.#signal.aborted) return;
    this.#log.warn("a volume plugin is not responding; only its own volumes wait for it", { plugin: driver.name });
    this.#silent.add(driver);
    while (!this.#signal.aborted && this.#drivers.present().includes(driver)) {
      const hasAnswered = await this.list(driver).then(
        () => true,
        (error) => error instanceof PluginRefusal,
      );
      if (hasAnswered) break;
      await sleep(this.#clock, RETRY_MS, this.#signal).catch(() => {});
    }
    this.#silent.delete(driver);
  }

  /** One listing for each plugin that is present or has listed volumes before. */
  async all(): Promise<PluginListing[]> {
    const last = (driver: string, problem: string): PluginListing => ({
      driver,
      scope: "local",
      volumes: (this.#last.get(driver) ?? []).map((Name) => ({ Name, Mountpoint: "", CreatedAt: "", Status: {} })),
      problem: `list ${driver}: ${problem}`,
    });
    const present = this.#drivers.present();
    const missing = [...this.#last.keys()].filter((name) => !present.some((driver) => driver.name === name));
    const current = present.map((driver) =>
      this.#ask(driver, () => this.list(driver)).then(
        (volumes) => [{ driver: driver.name, scope: driver.scope, volumes }],
        (error) => (driver.isOtherType ? [] : [last(driver.name, messageOf(error))]),
      ),
    );
    return [...(await Promise.all(current)).flat(), ...missing.map((name) => last(name, "it is disabled or missing"))];
  }

  /** The driver that has a volume of this name, or had it when it last listed its volumes. */
  async ownerOf(name: string): Promise<string | undefined> {
    const holds = (driver: VolumeDriver) =>
      this.#ask(driver, () => driver.get(name)).then((volume) => (volume ? driver : Promise.reject()));
    const found = await Promise.any(this.#drivers.present().map(holds)).catch(() => undefined);
    if (found) return found.name;
    for (const [owner, names] of this.#last) {
      if (!names.includes(name)) continue;
      // An error from `Get` may only mean that the plugin's backend is down. Only a listing proves the volume gone.
      const driver = this.#drivers.find(owner);
      const now = driver && (await this.#ask(driver, () => this.list(driver)).catch(() => undefined));
      if (!now || now.some(({ Name }) => Name === name)) return owner;
    }
    return undefined;
  }
}
