/** `docker start` and `docker restart`. */
import { conflict, SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../../store/container.ts";
import { removeNow } from "./remove.ts";
import { retryStart, startNow } from "./run.ts";
import { isActiveStatus } from "../../store/container-states.ts";
import { type StopOptions, stopContainer } from "./stop.ts";

/** Rejects if a user must not start this container, because a swarm task's data is at risk. */
export type ManualStartCheck = (container: Container) => Promise<void>;

/** Throws Docker's error if the container is already running, paused or restarting. */
function rejectIfActive({ record }: Container): void {
  const { status } = record.state;
  if (status === "paused") throw conflict("cannot start a paused container, try unpause instead");
  if (isActiveStatus(status)) throw new SkeinError("notModified", "");
}

/**
 * Starts the container on a user's request, which resets its restart policy state. Call it under the container's lock.
 */
async function startManually(ctx: EngineContext, container: Container): Promise<void> {
  const { record } = container;
  record.manuallyStopped = false;
  record.restartCount = 0;
  record.restartDelay = 0;
  await startNow(ctx, container);
}

export async function startContainer(
  ctx: EngineContext,
  container: Container,
  check?: ManualStartCheck,
): Promise<void> {
  await ctx.locks.run(container.id, async () => {
    rejectIfActive(container);
    await check?.(container).catch(async (error) => {
      // After a failed start, `docker run --rm` waits for the removal.
      if (container.record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
      throw error;
    });
    await startManually(ctx, container).catch((error) => {
      // A container that the host stopped, rather than a user, is retried as it would be at boot. The start may fail
      // only temporarily, because a node that was drained has no overlay networks yet.
      if (container.record.endedByHost && ctx.registry.byId(container.id) === container)
        retryStart(ctx, container, error);
      throw error;
    });
  });
}

export async function restart(
  ctx: EngineContext,
  container: Container,
  options: StopOptions,
  check: ManualStartCheck,
): Promise<void> {
  const { record } = container;
  // Check before stopping, so that a refusal leaves the container running. It keeps access to its files even if their
  // disk was unmounted on the host.
  if (container.up) await check(container);
  container.restarts++;
  try {
    if (isActiveStatus(record.state.status)) await stopContainer(ctx, container, options);
    await ctx.locks.run(container.id, async () => {
      // If it is running, a concurrent restart has started it after this request arrived, which is sufficient.
      if (container.up) return;
      await check(container);
      await startManually(ctx, container);
    });
  } finally {
    container.restarts--;
    await removeIfAbandoned(ctx, container);
  }
  emitContainer(ctx, container, "restart");
}

/** Removes a --rm container that a restart stopped but did not start again. */
async function removeIfAbandoned(ctx: EngineContext, container: Container): Promise<void> {
  const left = () =>
    container.restarts === 0 && container.record.hostConfig.AutoRemove && container.record.state.status === "exited";
  if (!left()) return;
  await ctx.locks.run(container.id, async () => {
    if (left()) await removeNow(ctx, container, { volumes: true });
  });
}
