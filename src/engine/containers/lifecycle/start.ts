/** `docker start` and `docker restart`. */
import { conflict, SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../container.ts";
import { removeNow } from "./remove.ts";
import { startNow } from "./run.ts";
import { isMoving } from "./states.ts";
import { type StopOptions, stop } from "./stop.ts";

/** Docker's answers where there is nothing to start. */
function refuseMoving({ record }: Container): void {
  const { status } = record.state;
  if (status === "paused") throw conflict("cannot start a paused container, try unpause instead");
  if (isMoving(status)) throw new SkeinError("notModified", "");
}

/** The user wants it up: its restart policy counts from here. Call it under the container's lock. */
async function begin(ctx: EngineContext, container: Container): Promise<void> {
  const { record } = container;
  record.manuallyStopped = false;
  record.restartCount = 0;
  record.restartDelay = 0;
  await startNow(ctx, container);
}

export async function start(ctx: EngineContext, container: Container): Promise<void> {
  await ctx.locks.run(container.id, async () => {
    refuseMoving(container);
    await begin(ctx, container);
  });
}

export async function restart(ctx: EngineContext, container: Container, options: StopOptions): Promise<void> {
  const { record } = container;
  container.restarts++;
  try {
    if (isMoving(record.state.status)) await stop(ctx, container, options);
    await ctx.locks.run(container.id, async () => {
      // Another restart was quicker: its process began after both were asked for.
      if (!container.up) await begin(ctx, container);
    });
  } finally {
    container.restarts--;
    await removeLeft(ctx, container);
  }
  emitContainer(ctx, container, "restart");
}

/** A --rm container that was stopped to be started again, and was not. */
async function removeLeft(ctx: EngineContext, container: Container): Promise<void> {
  const left = () =>
    container.restarts === 0 && container.record.hostConfig.AutoRemove && container.record.state.status === "exited";
  if (!left()) return;
  await ctx.locks.run(container.id, async () => {
    if (left()) await removeNow(ctx, container, { volumes: true });
  });
}
