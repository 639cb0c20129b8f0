/** `docker rm` and the end of --rm containers. */
import { createYielder } from "../../../base/yield.ts";
import { sleep } from "../../../base/time/clock.ts";
import { conflict, messageOf } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../container.ts";
import { ownVolumes } from "../files/mounts.ts";
import { volumeUsers } from "../store.ts";
import { isMoving, next } from "./states.ts";
import { forceKill } from "./stop.ts";
import { removeTaskFiles } from "../files/task-files.ts";

/** When a layer that could not be removed is tried again, the last of them until it is gone. */
const removeAgainMs = [2_000, 10_000, 60_000];

export async function remove(
  ctx: EngineContext,
  container: Container,
  options: { force: boolean; volumes: boolean },
): Promise<void> {
  const { state } = container.record;
  const refuse = (why: string) => conflict(`cannot remove container "${container.name}": ${why}`);
  if (container.removal || state.status === "removing") {
    throw conflict(`removal of container ${container.name} is already in progress`);
  }
  const refuseMoving = () => {
    if (state.status === "paused") throw refuse("container is paused and must be unpaused first");
    if (isMoving(state.status)) {
      throw refuse(`container is ${state.status}: stop the container before removing or force remove`);
    }
  };
  if (!options.force) refuseMoving();
  // From here on nothing starts it, so with force it goes whatever it does.
  container.removal = true;
  try {
    if (options.force) await forceKill(ctx, container);
    await ctx.locks.run(container.id, async () => {
      // --rm was quicker.
      if (ctx.registry.byId(container.id) !== container) return;
      refuseMoving();
      await removeNow(ctx, container, { volumes: options.volumes });
    });
  } finally {
    container.removal = false;
  }
}

/**
 * Removes a container that does not run. Call it under the container's lock. Its record goes first; nobody waits for the
 * writable layer, and nobody keeps half a container because a disk is busy: what cannot be removed now is tried again, and
 * what a crash leaves is swept.
 */
export async function removeNow(
  ctx: EngineContext,
  container: Container,
  options: { volumes: boolean },
): Promise<void> {
  const { record } = container;
  record.state.status = next(record.state.status, "remove");
  container.cancelRestart?.();
  if (record.task) removeTaskFiles(ctx, record.id);
  const dropped = ctx.registry.drop(container);
  // Before whatever takes its name.
  emitContainer(ctx, container, "destroy");
  await dropped;
  void removeBehind(ctx, record.id);
  if (options.volumes) await removeVolumes(ctx, ownVolumes(record));
  container.ends.emit({ what: "removed", exitCode: record.state.exitCode });
}

/** See `Containers.claim`. */
export function claim(ctx: EngineContext, id: string): AsyncDisposable {
  ctx.registry.claim(id);
  return {
    [Symbol.asyncDispose]: () =>
      ctx.runtime.remove(id).then(
        () => ctx.registry.finish(id),
        () => void removeBehind(ctx, id),
      ),
  };
}

/** containerd may be away for the moment, and a disk busy for long. What is left when the daemon ends is for the next one. */
async function removeBehind(ctx: EngineContext, id: string): Promise<void> {
  let told = "";
  for (let tries = 0; ; tries++) {
    try {
      await ctx.runtime.remove(id);
      return ctx.registry.finish(id);
    } catch (error) {
      const reason = messageOf(error);
      if (reason !== told)
        ctx.log.warn("a removed container's layer stays, and is tried again", { container: id, reason });
      told = reason;
      const { signal } = ctx.ending;
      await sleep(ctx.clock, removeAgainMs[tries] ?? removeAgainMs.at(-1) ?? 0, signal).catch(() => {});
      if (signal.aborted) return;
    }
  }
}

/** Removes volumes of a container that is gone, or never came to be; those that others have come to use stay. */
export async function removeVolumes(ctx: EngineContext, own: readonly string[]): Promise<void> {
  const breath = createYielder();
  for (const name of own) {
    await breath();
    if (volumeUsers(ctx, name).length > 0) continue;
    try {
      if (await ctx.volumes.remove(name, true)) {
        ctx.events.emit({ type: "volume", action: "destroy", id: name, attributes: { driver: "local" } });
      }
    } catch (error) {
      ctx.log.warn("a removed container's anonymous volume could not be removed", {
        volume: name,
        error: messageOf(error),
      });
    }
  }
}
