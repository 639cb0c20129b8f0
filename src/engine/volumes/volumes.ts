/** `docker volume`. */
import { messageOf, notImplemented } from "../../base/errors.ts";
import { MountWatch } from "../../kernel/mounts/mount-watch.ts";
import { layerSize } from "../../runtime/layer-size.ts";
import { usersOfVolumes, volumeUsers } from "../store/containers.ts";
import type { EngineContext } from "../context.ts";
import { emitPrune } from "../events.ts";
import { exact, flag, knownFilters, labels, pattern, withoutLabels } from "../filters.ts";
import type { Json, Volumes } from "../types.ts";
import { sealOf, type Volume } from "../store/volume-record.ts";

export function volumeDocument(volume: Volume): Json {
  return {
    CreatedAt: volume.created.replace(/\.\d+Z$/, "Z"),
    Driver: "local",
    Labels: Object.keys(volume.labels).length ? volume.labels : null,
    Mountpoint: volume.path,
    Name: volume.name,
    Options: Object.keys(volume.options).length ? volume.options : null,
    Scope: "local",
    ...(volume.held && { Status: { prune: "skipped: a task used it before the takeover" } }),
    ...(volume.sealed && { Status: { move: sealOf(volume) } }),
    ...(volume.unread !== undefined && { Status: { error: volume.unread } }),
  };
}

export function createVolumes(ctx: EngineContext): Volumes {
  const emit = (action: string, name: string) =>
    ctx.events.emit({ type: "volume", action, id: name, attributes: { driver: "local" } });
  return {
    async create(request) {
      if (request.ClusterVolumeSpec) throw notImplemented("cluster volumes");
      const { volume, made } = ctx.volumes.create({
        name: request.Name,
        driver: request.Driver,
        labels: request.Labels,
        options: request.DriverOpts,
      });
      if (made) emit("create", volume.name);
      await ctx.volumes.durable(volume.name);
      return volumeDocument(volume);
    },
    async list(filters) {
      knownFilters(filters, ["dangling", "driver", "label", "name"]);
      const dangling = flag(filters, "dangling");
      const users = usersOfVolumes(ctx);
      const Volumes = ctx.volumes
        .all()
        .filter(
          (volume) =>
            pattern(filters, "name", volume.name) &&
            exact(filters, "driver", "local") &&
            labels(filters, volume.labels) &&
            (dangling === undefined ||
              dangling === (!volume.held && !volume.sealed && users(volume.name).length === 0)),
        )
        .map(volumeDocument);
      return { Volumes, Warnings: null };
    },
    async inspect(name) {
      return volumeDocument(ctx.volumes.get(name));
    },
    async remove(name, force) {
      if (await ctx.volumes.remove(name, force)) emit("destroy", name);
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
        // A tombstone keeps a stale task from starting on an empty volume.
        if (volume.sealed) continue;
        // As in Docker, skip a volume with mount options: it uses no local space, and its options may not be recorded
        // anywhere else.
        if (volume.options.type) continue;
        if (!labels(filters, volume.labels) || !withoutLabels(filters, volume.labels)) continue;
        const size = await layerSize(volume.path);
        // The volume may have been removed or come into use while it was measured.
        if (ctx.volumes.find(volume.name) !== volume || volumeUsers(ctx, volume.name).length > 0) continue;
        try {
          if (!(await ctx.volumes.remove(volume.name, true, mounts))) continue;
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
      emitPrune(ctx, "volume", SpaceReclaimed);
      return { VolumesDeleted, SpaceReclaimed };
    },
  };
}
