/**
 * Creates, finds and removes plugins' volumes. The plugin has the files; this host's record has the labels and options,
 * and keeps the name from becoming a local volume. No record is dropped because a plugin is down.
 */
import { conflict, invalid, messageOf, notFound, SkeinError } from "../../base/errors.ts";
import { hexId } from "../../base/id.ts";
import { refuseUnreadable, type Volume } from "../store/volume-record.ts";
import type { VolumeRequest, VolumeStore } from "../store/volumes.ts";
import { PluginRefusal } from "./client.ts";
import type { VolumeDrivers } from "./drivers.ts";
import type { Listings } from "./listings.ts";
import type { PluginMounts } from "./plugin-mounts.ts";
import type { RemoteVolume, VolumeDriver } from "./volume-driver.ts";

export interface PluginVolumeHost {
  readonly store: VolumeStore;
  readonly drivers: VolumeDrivers;
  readonly listings: Listings;
  readonly mounts: PluginMounts;
  /** The IDs of the containers that mount the volume, running or not. */
  usersOf(name: string): readonly string[];
}

const during = (action: string, name: string, error: unknown): SkeinError =>
  new SkeinError(error instanceof SkeinError ? error.code : "internal", `${action} ${name}: ${messageOf(error)}`);

const isDriver = (actual: string, requested: string): boolean => [requested, `${requested}:latest`].includes(actual);

export class PluginVolumes {
  readonly #host: PluginVolumeHost;

  constructor(host: PluginVolumeHost) {
    this.#host = host;
  }

  /**
   * Whether the request may concern a plugin's volume. The check is synchronous, so that requests for local volumes
   * need not wait and take effect in the order of their arrival.
   */
  mayHave({ name, driver = "" }: VolumeRequest): boolean {
    const known = this.#host.store.find(name);
    if (driver !== "" && driver !== "local") return true;
    if (known) return known.plugin !== undefined;
    return driver === "" && name !== "" && this.#host.listings.mayHaveVolumes();
  }

  /** Finds or creates the volume if it is a plugin's. Returns undefined for a local one, which the caller creates. */
  async provide(request: VolumeRequest): Promise<{ volume: Volume; made: boolean } | undefined> {
    const { store } = this.#host;
    const known = store.find(request.name);
    if (known) refuseUnreadable(known, "create");
    const name = request.name || hexId();
    try {
      return await store.mounts.run(name, () => this.#provide(name, request));
    } catch (error) {
      throw during("create", name, error);
    }
  }

  /** Like `provide`, but creates nothing. Returns whether the volume is a plugin's. */
  async check({ name, driver }: VolumeRequest): Promise<boolean> {
    const { store, drivers } = this.#host;
    const known = store.find(name);
    const wanted = driver || (await this.driverOf(name)) || "local";
    if (wanted === "local") return false;
    if (known && !known.plugin) throw conflict(`a volume named ${name} already exists with the "local" driver`);
    // Only check that the plugin responds. A missing volume is created along with the container.
    await (await drivers.get(wanted, false)).get(name || hexId());
    return true;
  }

  async #provide(name: string, request: VolumeRequest): Promise<{ volume: Volume; made: boolean } | undefined> {
    const { store, drivers, listings, mounts } = this.#host;
    const known = store.find(name);
    const current = known && (known.plugin?.driver ?? "local");
    const wanted = request.driver || current || (await listings.ownerOf(name)) || "local";
    if (known && current && !isDriver(current, wanted)) {
      if (wanted !== "local") await drivers.get(wanted, false);
      const owner = known.plugin && this.#host.usersOf(name).length === 0 && drivers.find(current);
      if (!owner || !(await this.#isGone(owner, name)))
        throw conflict(`a volume named ${name} already exists with the "${current}" driver`);
      await this.#forget(name, current);
    }
    if (wanted === "local") return undefined;
    if (/\p{Cc}/u.test(name)) throw invalid("a volume's name must not contain control characters");
    const kept = store.find(name);
    // A mounted volume certainly exists, so further containers can use it even while the plugin is down.
    if (kept && (await mounts.check(name)) !== undefined) return { volume: kept, made: false };
    const driver = await drivers.get(wanted, kept !== undefined || !request.driver);
    const given = request.options ?? {};
    const options = kept && Object.keys(given).length === 0 ? kept.options : given;
    const isNew = (await driver.get(name)) === undefined;
    if (isNew) await driver.create(name, options);
    if (kept) return { volume: isNew ? await store.update(name, { options }) : kept, made: isNew };
    // Check again, because creating a local volume does not take this lock.
    if (store.find(name)) throw conflict(`a volume named ${name} already exists with the "local" driver`);
    const created = store.create({ ...request, options }, { name, driver: driver.name });
    await store.durable(name);
    return created;
  }

  /** Whether the plugin no longer has the volume. A failed `Get` is no proof, because its backend may be down. */
  async #isGone(driver: VolumeDriver, name: string): Promise<boolean> {
    const listed = await this.#host.listings.list(driver).catch(() => undefined);
    return listed !== undefined && !listed.some(({ Name }) => Name === name) && !(await driver.get(name));
  }

  async #forget(name: string, driver: string): Promise<void> {
    this.#host.listings.forget(driver, name);
    await this.#host.store.remove(name, true);
  }

  /** The plugin that has the volume; undefined if it is local or does not exist. */
  async driverOf(name: string): Promise<string | undefined> {
    const known = this.#host.store.find(name);
    return known ? known.plugin?.driver : await this.#host.listings.ownerOf(name);
  }

  async inspect(name: string, driverName: string): Promise<{ remote: RemoteVolume; scope: string }> {
    try {
      const driver = await this.#host.drivers.get(driverName, true);
      const remote = await driver.get(name);
      if (!remote) throw notFound("no such volume");
      return { remote, scope: driver.scope };
    } catch (error) {
      throw during("get", name, error);
    }
  }

  /** With `force`, if the plugin is missing or disabled, only this host's record is removed and the files remain. */
  async remove(name: string, driverName: string, force: boolean): Promise<void> {
    const { store, drivers, mounts } = this.#host;
    const removeNow = async () => {
      const users = this.#host.usersOf(name);
      if (users.length > 0) throw conflict(`volume is in use - [${users.join(", ")}]`);
      if (!force || drivers.find(driverName)) {
        const driver = await drivers.get(driverName, true);
        await mounts.unmount(name);
        await driver.remove(name).catch(async (error) => {
          if (!(error instanceof PluginRefusal && (await this.#isGone(driver, name)))) throw error;
        });
      }
      if (store.find(name)?.plugin) await this.#forget(name, driverName);
      else this.#host.listings.forget(driverName, name);
    };
    try {
      await store.mounts.run(name, removeNow);
    } catch (error) {
      throw during("remove", name, error);
    }
  }
}
