/** `docker rm`, and the automatic removal of --rm containers. */

import { createYielder } from "../../../base/yield.ts";
import { sleep } from "../../../base/time/clock.ts";
import { conflict, messageOf } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../../store/container.ts";
import { ownVolumes } from "../files/mounts.ts";
import { volumeUsers } from "../../store/containers.ts";
import { isActiveStatus, next } from "../../store/container-states.ts";
import { retainedTaskOf } from "../../store/retained-task.ts";
import { forceKill } from "./stop.ts";
import { removeTaskFiles } from "../files/task-files.ts";

/** Retry delays for a layer that could not be removed. The last one repeats until the removal succeeds. */
const removeAgainMs = [2_000, 10_000, 60_000];

export async function remove(
  ctx: EngineContext,
  container: Container,
  options: { force: boolean; volumes: boolean; keptVolumes?: readonly string[] },
): Promise<void> {
  const { state } = container.record;
  const refuse = (why: string) => conflict(`cannot remove container "${container.name}": ${why}`);
  if (container.removal || state.status === "removing") {
    throw conflict(`removal of container ${container.name} is already in progress`);
  }
  const rejectIfActive = () => {
    if (state.status === "paused") throw refuse("container is paused and must be unpaused first");
    if (isActiveStatus(state.status)) {
      throw refuse(`container is ${state.status}: stop the container before removing or force remove`);
    }
  };
  if (!options.force) rejectIfActive();
  // This flag blocks all starts, so a forced removal always succeeds.
  container.removal = true;
  try {
    if (options.force) await forceKill(ctx, container);
    await ctx.locks.run(container.id, async () => {
      // --rm has already removed it.
      if (ctx.registry.byId(container.id) !== container) return;
      rejectIfActive();
      await removeNow(ctx, container, options);
    });
  } finally {
    container.removal = false;
  }
}

/**
 * Removes a stopped container. Call it under the container's lock. The record is deleted first and the writable layer
 * in the background, so a busy disk neither delays the caller nor leaves half a container. Failures are retried, and
 * the next daemon cleans up after a crash.
 */
export async function removeNow(
  ctx: EngineContext,
  container: Container,
  options: { volumes: boolean; keptVolumes?: readonly string[] },
): Promise<void> {
  const { record } = container;
  record.state.status = next(record.state.status, "remove");
  container.cancelRestart?.();
  if (record.task) removeTaskFiles(ctx, record.id);
  const task = retainedTaskOf(container, ctx.clock.now());
  if (task) ctx.retainedLogs.add(record.id, container.log.path, task);
  const dropped = ctx.registry.drop(container);
  // Emit before any event of a new container that reuses the name.
  emitContainer(ctx, container, "destroy");
  await dropped;
  void removeInBackground(ctx, record.id);
  const isKept = (name: string) => options.keptVolumes?.includes(name) || ctx.pruneExemptions.hasVolume(name);
  if (options.volumes)
    await removeVolumes(
      ctx,
      ownVolumes(record).filter((name) => !isKept(name)),
    );
  container.ends.emit({ what: "removed", exitCode: record.state.exitCode });
}

/** Reserves an ID for a container that exists only in the runtime. Disposal removes it. See `Containers.claim`. */
export function claimContainerId(ctx: EngineContext, id: string): AsyncDisposable {
  ctx.registry.claim(id);
  return {
    [Symbol.asyncDispose]: () =>
      ctx.runtime.remove(id).then(
        () => ctx.registry.finish(id),
        () => void removeInBackground(ctx, id),
      ),
  };
}

/**
 * Retries until the layer is removed: containerd may be down, or the disk busy for a long time. After a shutdown the
 * next daemon continues.
 */
async function removeInBackground(ctx: EngineContext, id: string): Promise<void> {
  let lastReason = "";
  for (let tries = 0; ; tries++) {
    try {
      await ctx.runtime.remove(id);
      return ctx.registry.finish(id);
    } catch (error) {
      const reason = messageOf(error);
      if (reason !== lastReason)
        ctx.log.warn("failed to delete a removed container's layer; will retry", { container: id, reason });
      lastReason = reason;
      const { signal } = ctx.ending;
      await sleep(ctx.clock, removeAgainMs[tries] ?? removeAgainMs.at(-1) ?? 0, signal).catch(() => {});
      if (signal.aborted) return;
    }
  }
}

/**
 * Removes the anonymous volumes of a container that was removed or failed to be created, except those that other
 * containers use.
 */
export async function removeVolumes(ctx: EngineContext, own: readonly string[]): Promise<void> {
  const yieldIfDue = createYielder();
  for (const name of own) {
    await yieldIfDue();
    if (volumeUsers(ctx, name).length > 0) continue;
    try {
      const driver = ctx.volumes.find(name)?.plugin?.driver;
      if (driver) await ctx.plugins.volumes.remove(name, driver, false);
      if (driver || (await ctx.volumes.remove(name, true))) {
        ctx.events.emit({ type: "volume", action: "destroy", id: name, attributes: { driver: driver ?? "local" } });
      }
    } catch (error) {
      ctx.log.warn("failed to delete a removed container's anonymous volume", {
        volume: name,
        error: messageOf(error),
      });
    }
  }
}
