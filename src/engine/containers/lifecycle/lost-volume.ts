/** Handles the containers of a plugin's volume whose mount has died. Only a new start gives them a working one. */
import { messageOf } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { activeUsers } from "../files/volume-mounts.ts";
import { forceKill } from "./stop.ts";

/** Tasks are killed, because one that exits with 0 may not be replaced. Other containers are their user's to restart. */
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
