/** Copy-up: populates a new volume with the image's files at the mount point, including owners and modes. */
import { createYielder } from "../../../base/yield.ts";
import { findInRoot, openInRoot } from "../../../runtime/paths/open-in-root.ts";
import type { EngineContext } from "../../context.ts";
import { borrowVolumes } from "./volume-mounts.ts";
import type { Container } from "../../store/container.ts";
import type { MountPoint } from "../../store/container-record.ts";

/** Whether the container mounts a plugin's volume that still has to be populated. */
export const awaitsCopyUp = ({ record }: Container): boolean =>
  record.mounts.some((mount) => mount.copyUp && mount.driver);

export async function copyUp(
  ctx: EngineContext,
  container: Container,
  isDue = (mount: MountPoint) => mount.copyUp,
): Promise<void> {
  const { record } = container;
  const fresh = record.mounts.filter(isDue);
  if (fresh.length === 0) return;
  // Mount read-only: unmounting a writable overlay waits until the whole disk is flushed.
  await ctx.runtime.withLayers(record.id, async (root) => {
    const sources: MountPoint[] = [];
    const maybeYield = createYielder();
    for (const mount of fresh) {
      await maybeYield();
      using directory = findInRoot(root, mount.target);
      if (directory) sources.push(mount);
    }
    // Mount only the volumes that need a copy, so that an unreachable network file system does not block the others.
    await using _ = await borrowVolumes(ctx, container, new Set(sources.map(({ name }) => name)));
    for (const { name, target, subpath } of sources) {
      await maybeYield();
      using directory = openInRoot(root, target);
      await ctx.volumes.fill(name, directory.shared, subpath);
    }
  });
  for (const mount of fresh) mount.copyUp = false;
}
