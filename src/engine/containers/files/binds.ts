/** Handles bind mount sources that were deleted or recreated on the host after the container was created. */
import { resolve } from "node:path";
import { messageOf } from "../../../base/errors.ts";
import { remount } from "../../../kernel/mounts/mount-process.ts";
import type { EngineContext } from "../../context.ts";
import { provideSource } from "./mounts.ts";
import type { ContainerRecord, MountPoint } from "../../store/container-record.ts";

/**
 * Recreates missing `-v` directories before a start, as Docker does: a reboot removes those in /run and /tmp. Call it
 * once network file systems have responded. Sockets are skipped, because a directory at that path would stop their
 * server from starting.
 */
export function provideSources({ mounts, hostConfig }: ContainerRecord): void {
  const mayCreate = ({ fromMounts, source, target }: MountPoint) =>
    fromMounts
      ? hostConfig.Mounts.some((spec) => spec.BindOptions?.CreateMountpoint && resolve(spec.Target) === target)
      : !source.endsWith(".sock");
  for (const mount of mounts) if (mount.type === "bind") provideSource(mount.source, mayCreate(mount));
}

/**
 * Replaces the previous daemon's API socket with the new one at `path` in running containers that mount it, such as
 * proxies and agents. Containers outlive a daemon restart, but the daemon's socket does not. Never rejects.
 */
export async function renewSocket(ctx: EngineContext, path: string): Promise<void> {
  const binding = ctx.registry.all().filter(({ record }) => record.mounts.some(({ type }) => type === "bind"));
  await Promise.all(
    binding.map((container) =>
      // The lock waits for a start in progress, which may have mounted the old socket.
      ctx.locks.run(container.id, async () => {
        if (!container.up) return;
        await remount(path, container.record.state.pid).catch((error) =>
          ctx.log.warn(
            "failed to remount the API socket in a container; it may keep the previous daemon's socket until it is restarted",
            {
              container: container.id,
              error: messageOf(error),
            },
          ),
        );
      }),
    ),
  );
}
