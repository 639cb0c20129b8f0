/** Handles running containers whose plugin volume has lost its mount. Only a restart gives them a working mount. */
import { messageOf } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { activeUsers } from "../files/volume-mounts.ts";
import { forceKill } from "./stop.ts";

/**
 * A task is killed rather than stopped gracefully, because a task that exits with status 0 may not be replaced. A
 * standalone container only causes a warning, and its user must restart it.
 */
export function handleLostVolume(ctx: EngineContext, volume: string): void {
  for (const container of activeUsers(ctx, volume).filter(({ up }) => up)) {
    const fields = { volume, container: container.id };
    if (!container.record.task) {
      ctx.log.warn("a container has lost the mount of a plugin's volume; restart the container", fields);
      continue;
    }
    ctx.log.warn("a task has lost the mount of a plugin's volume; killing it so that it is replaced", fields);
    forceKill(ctx, container).catch((error) =>
      ctx.log.warn("failed to kill a task", { ...fields, error: messageOf(error) }),
    );
  }
}
