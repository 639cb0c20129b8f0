/** Implements the `docker volume` commands, for local volumes and for the volumes of plugins. */
import { join } from "node:path";
import { messageOf, notImplemented } from "../../base/errors.ts";
import { readFileIfAny, writeFileAtomic } from "../../base/storage/file.ts";
import { MountWatch } from "../../kernel/mounts/mount-watch.ts";
import { layerSize } from "../../runtime/layer-size.ts";
import type { EngineContext } from "../context.ts";
import { emitPrune } from "../events.ts";
import { exact, flag, knownFilters, labels, pattern, withoutLabels } from "../filters.ts";
import type { PluginListing } from "../plugins/listings.ts";
import type { RemoteVolume } from "../plugins/volume-driver.ts";
import { usersOfVolumes, volumeUsers } from "../store/containers.ts";
import { driverOf, sealOf, type Volume, volumeFilesPath } from "../store/volume-record.ts";
import type { Json, Volumes } from "../types.ts";
import type { DeletionHost, DeletionReports } from "./deletion-reports.ts";
import type { DirectoryRecords } from "./directory-records.ts";

export function volumeDocument(volume: Volume): Json {
  return {
    CreatedAt: volume.created.replace(/\.\d+Z$/, "Z"),
    Driver: driverOf(volume),
    Labels: Object.keys(volume.labels).length ? volume.labels : null,
    Mountpoint: volumeFilesPath(volume),
    Name: volume.name,
    Options: Object.keys(volume.options).length ? volume.options : null,
    Scope: "local",
    ...(volume.held && { Status: { prune: "skipped: a task used it before the takeover" } }),
    ...(volume.sealed && {
      Status: { move: sealOf(volume), ...(volume.sealed.movedTo !== undefined && { movedTo: volume.sealed.movedTo }) },
    }),
    ...(volume.unread !== undefined && { Status: { error: volume.unread } }),
  };
}

/** Builds the JSON of a plugin's volume. `record` exists only if this host has created or used the volume. */
function remoteDocument(record: Volume | undefined, driver: string, scope: string, remote: RemoteVolume): Json {
  const { Name, Mountpoint, CreatedAt, Status } = remote;
  return {
    ...(record ? volumeDocument(record) : { Labels: null, Mountpoint: "", Name, Options: null }),
    ...(CreatedAt && { CreatedAt }),
    ...(Mountpoint && { Mountpoint }),
    ...(Object.keys(Status).length > 0 && { Status }),
    Driver: driver,
    Scope: scope,
  };
}

interface ListedVolume {
  readonly name: string;
  readonly driver: string;
  readonly record: Volume | undefined;
  readonly document: () => Json;
}

/**
 * Merges this host's volume records with the plugins' listings. A volume that its plugin no longer lists is included
 * only while a container uses it.
 */
function merged(records: readonly Volume[], listings: readonly PluginListing[], isUsed: (name: string) => boolean) {
  const byName = new Map(records.map((record) => [record.name, record]));
  const current = new Set(listings.flatMap(({ driver, problem }) => (problem ? [] : driver)));
  const listed = new Map<string, ListedVolume>();
  for (const record of records) {
    const { name } = record;
    const driver = driverOf(record);
    if (!current.has(driver) || isUsed(name))
      listed.set(name, { name, driver, record, document: () => volumeDocument(record) });
  }
  for (const { driver, scope, volumes } of listings) {
    for (const remote of volumes) {
      const name = remote.Name;
      const record = byName.get(remote.Name);
      if (record ? driverOf(record) === driver : !listed.has(name))
        listed.set(name, { name, driver, record, document: () => remoteDocument(record, driver, scope, remote) });
    }
  }
  return [...listed.values()];
}

export function localDeletionHost(ctx: EngineContext, records: DirectoryRecords): DeletionHost {
  const path = join(ctx.paths.root, "deleted-volumes.json");
  return {
    hasVolume: (name) => ctx.volumes.find(name) !== undefined,
    describePinned(name) {
      const volume = ctx.volumes.find(name);
      const record = records.recordedDirectory(name);
      // Deleting the record of a volume that has moved away deletes no data.
      if (!volume || volume.sealed || !record) return undefined;
      const { dataId = "", generation = 1 } = volume.identity ?? {};
      return { name, checkId: record.checkId, dataId, generation, wasInUse: ctx.pruneExemptions.hasVolume(name) };
    },
    readReports: () => readFileIfAny(path),
    writeReports: (text) => writeFileAtomic(path, text),
  };
}

export function createVolumes(ctx: EngineContext, deletions: DeletionReports): Volumes {
  const inPlugins = ctx.plugins.volumes;
  const emit = (action: string, name: string, driver = "local") =>
    ctx.events.emit({ type: "volume", action, id: name, attributes: { driver } });
  return {
    async create(request) {
      if (request.ClusterVolumeSpec) throw notImplemented("cluster volumes");
      const wanted = {
        name: request.Name,
        driver: request.Driver,
        labels: request.Labels,
        options: request.DriverOpts,
      };
      const provided = inPlugins.mayHave(wanted) ? await inPlugins.provide(wanted) : undefined;
      const { volume, made } = provided ?? ctx.volumes.create(wanted);
      if (made) emit("create", volume.name, driverOf(volume));
      await ctx.volumes.durable(volume.name);
      return {
        ...volumeDocument(volume),
        Scope: (volume.plugin && ctx.plugins.drivers.find(driverOf(volume))?.scope) ?? "local",
      };
    },
    async list(filters) {
      knownFilters(filters, ["dangling", "driver", "label", "name"]);
      const dangling = flag(filters, "dangling");
      const isLocalOnly = filters.get("driver")?.every((driver) => driver === "local");
      const listings = isLocalOnly ? [] : await ctx.plugins.listings.all();
      const users = usersOfVolumes(ctx);
      const isUsed = (name: string) => users(name).length > 0;
      const isNeeded = (name: string) => isUsed(name) || ctx.pruneExemptions.hasVolume(name);
      const Volumes = merged(ctx.volumes.all(), listings, isUsed)
        .filter(
          ({ name, driver, record }) =>
            pattern(filters, "name", name) &&
            [driver, driver.replace(/:latest$/, "")].some((driverName) => exact(filters, "driver", driverName)) &&
            labels(filters, record?.labels ?? {}) &&
            (dangling === undefined || dangling === (!record?.held && !record?.sealed && !isNeeded(name))),
        )
        .map(({ document }) => document());
      const problems = listings.flatMap(({ problem }) => problem ?? []);
      return { Volumes, Warnings: problems.length > 0 ? problems : null };
    },
    async inspect(name) {
      const driver = inPlugins.mayHave({ name }) ? await inPlugins.driverOf(name) : undefined;
      if (driver === undefined) return volumeDocument(ctx.volumes.get(name));
      const { remote, scope } = await inPlugins.inspect(name, driver);
      return remoteDocument(ctx.volumes.find(name), driver, scope, { ...remote, Name: name });
    },
    async remove(name, force) {
      const driver = inPlugins.mayHave({ name }) ? await inPlugins.driverOf(name) : undefined;
      await deletions.record(name, async () => {
        if (driver !== undefined) await inPlugins.remove(name, driver, force);
        if (driver !== undefined || (await ctx.volumes.remove(name, force))) emit("destroy", name, driver);
      });
      await deletions.deliver([name]);
    },
    async prune(filters) {
      knownFilters(filters, ["all", "label", "label!"]);
      const all = flag(filters, "all") ?? false;
      const VolumesDeleted: string[] = [];
      let SpaceReclaimed = 0;
      const users = usersOfVolumes(ctx);
      using mounts = new MountWatch();
      for (const volume of ctx.volumes.all()) {
        if ((!all && !volume.anonymous) || volume.unread || volume.held || users(volume.name).length > 0) continue;
        // Spare sealed volumes. The record of a moved volume keeps a stale task from starting on a new, empty volume.
        if (volume.sealed) continue;
        // As in Docker, skip a volume with mount options or a plugin: it uses no local space, and its options may
        // not be recorded anywhere else.
        if (volume.options.type || volume.plugin) continue;
        if (!labels(filters, volume.labels) || !withoutLabels(filters, volume.labels)) continue;
        if (ctx.pruneExemptions.hasVolume(volume.name)) continue;
        const size = await layerSize(volume.path);
        // The volume may have been removed or come into use while it was measured.
        if (ctx.volumes.find(volume.name) !== volume || volumeUsers(ctx, volume.name).length > 0) continue;
        if (ctx.pruneExemptions.hasVolume(volume.name)) continue;
        try {
          if (!(await deletions.record(volume.name, () => ctx.volumes.remove(volume.name, true, mounts)))) continue;
        } catch (error) {
          ctx.log.warn("failed to prune a volume; skipping it", {
            volume: volume.name,
            error: messageOf(error),
          });
          continue;
        }
        emit("destroy", volume.name);
        SpaceReclaimed += size;
        VolumesDeleted.push(volume.name);
      }
      await deletions.deliver(VolumesDeleted);
      emitPrune(ctx, "volume", SpaceReclaimed);
      return { VolumesDeleted, SpaceReclaimed };
    },
  };
}
