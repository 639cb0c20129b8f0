/** Files of the host that containers mount, and that have gone or were made anew since. */
import { resolve } from "node:path";
import { messageOf } from "../../../base/errors.ts";
import { remount } from "../../../kernel/mounts/mount-process.ts";
import type { EngineContext } from "../../context.ts";
import { provideSource } from "./mounts.ts";
import type { ContainerRecord, MountPoint } from "../record.ts";

/**
 * Before a start, when file servers have answered. As Docker makes the directories of `-v` that a reboot has taken from /run or
 * /tmp. Not for a socket: its server may be about to start, and could not with a directory in its place.
 */
export function provideSources({ mounts, hostConfig }: ContainerRecord): void {
  const mayMake = ({ fromMounts, source, target }: MountPoint) =>
    fromMounts
      ? hostConfig.Mounts.some((spec) => spec.BindOptions?.CreateMountpoint && resolve(spec.Target) === target)
      : !source.endsWith(".sock");
  for (const mount of mounts) if (mount.type === "bind") provideSource(mount.source, mayMake(mount));
}

/**
 * Containers outlive a daemon, and its socket does not. Those that have an earlier one's mounted, as proxies and agents do, get the
 * one that is at this path now. Never rejects.
 */
export async function renewSocket(ctx: EngineContext, path: string): Promise<void> {
  const binding = ctx.registry.all().filter(({ record }) => record.mounts.some(({ type }) => type === "bind"));
  await Promise.all(
    binding.map((container) =>
      // Behind a start that is under way, which may have found the old one.
      ctx.locks.run(container.id, async () => {
        if (!container.up) return;
        await remount(path, container.record.state.pid).catch((error) =>
          ctx.log.warn(
            "a container may have the socket of an earlier daemon: it gets this one's when it is restarted",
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
