/** Keeps the files of an image's VOLUME in the pinned volume above it. This applies only to the containers of tasks. */
import { posix } from "node:path";
import { findInRoot } from "../../../runtime/paths/open-in-root.ts";
import { heldImageVolumes, withHeldImageVolume } from "../../../swarm/volumes/image-volumes.ts";
import type { EngineContext } from "../../context.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";
import { hasOptionsOrPlugin } from "../../store/volume-record.ts";
import type { TaskExtras } from "../../types.ts";
import { enclosingMount } from "./mounts.ts";

/** A volume that holds such files continues to do so, even if its pins have ended. */
export const isImageVolumeHolder = (ctx: EngineContext, { pinnedTargets }: TaskExtras, mount: MountPoint): boolean =>
  pinnedTargets?.includes(mount.target) ||
  (mount.type === "volume" && heldImageVolumes(ctx.volumes.find(mount.name)?.labels).length > 0);

/** The image's VOLUMEs that are part of a named volume. */
export const heldPathsOf = ({ config, mounts, task }: ContainerRecord): { path: string; holder: MountPoint }[] =>
  Object.keys(task ? config.Volumes : {}).flatMap((declared) => {
    const path = posix.resolve(declared);
    const holder = enclosingMount(mounts, path);
    return holder?.type === "volume" && holder.target !== path ? { path, holder } : [];
  });

/** Marks the volumes, and gives each path what its anonymous volume would have had. Call this after the copy-up. */
export async function prepareHeldPaths(ctx: EngineContext, record: ContainerRecord): Promise<void> {
  for (const { path, holder } of heldPathsOf(record).sort((a, b) => a.path.length - b.path.length)) {
    const { name } = holder;
    await ctx.volumes.mounts.run(name, async () => {
      const { labels } = ctx.volumes.get(name);
      if (heldImageVolumes(labels).includes(path)) return;
      await ctx.volumes.update(name, { labels: withHeldImageVolume(labels, path) });
    });
    // Other volumes are not mounted yet.
    if (holder.rw && !hasOptionsOrPlugin(ctx.volumes.get(name))) await populate(ctx, record, holder, path);
  }
}

/** The directory may be missing both from the image and from a volume that already had files. */
async function populate(ctx: EngineContext, { id }: ContainerRecord, holder: MountPoint, path: string): Promise<void> {
  const below = posix.relative(holder.target, path);
  using mounted = findInRoot(holder.source, holder.subpath);
  using directory = mounted && findInRoot(mounted.self, below, { make: true });
  if (!directory) return;
  await ctx.runtime.withLayers(id, async (root) => {
    using source = findInRoot(root, path);
    if (source) await ctx.volumes.fill(holder.name, source.shared, posix.join(holder.subpath, below));
  });
}
