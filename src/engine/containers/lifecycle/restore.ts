/**
 * Restores containers after a daemon or host restart: adopts those that still run, and corrects the state of the
 * others.
 */

import { sleep } from "../../../base/time/clock.ts";
import { retryOnError } from "../../../base/time/repeat.ts";
import { messageOf, SkeinError } from "../../../base/errors.ts";
import { waitFor } from "../../../base/time/slow-wait-log.ts";
import type { ListedContainer, StartedProcess } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import { ContainerLog } from "../../logs/log.ts";
import { isPluginContainer } from "../../plugins/spec.ts";
import { parseRfc3339, rfc3339Nano } from "../../time.ts";
import { placeVolumes, unmountVolumes } from "../files/volume-mounts.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../../store/container.ts";
import { adoptEtc } from "../network/etc-files.ts";
import { recoverAfterCrash } from "./crash-recovery.ts";
import { administers, delegateNetwork } from "../network/network-owner.ts";
import { removeNow } from "./remove.ts";
import { remainingDelay, restartDelay, startsAtBoot } from "./restart-policy.ts";
import { rootfsSpec } from "../config/spec.ts";
import { scheduleRestart, watch } from "./run.ts";
import { next } from "../../store/container-states.ts";
import { cancelRestart } from "./stop.ts";

const PARALLEL = 16;
/** Startup continues without a container that takes longer than this to restore. */
const RESTORE_TIMEOUT_MS = 10_000;
/** Retry interval for a shim that does not respond. */
const AGAIN_MS = 5_000;
/** Docker's exit code for a process whose exit was not observed. */
const UNSEEN_EXIT = 255;
const FOREIGN_REASON =
  "it has no directory here; create an empty one of that name to have it removed at the next daemon start";

async function inParallel<T>(items: readonly T[], work: (item: T) => Promise<void>): Promise<void> {
  const rest = [...items];
  const worker = async () => {
    for (let item = rest.shift(); item !== undefined; item = rest.shift()) await work(item);
  };
  await Promise.all(Array.from({ length: Math.min(PARALLEL, rest.length) }, worker));
}

/**
 * Call this before serving the API. Resolves when all containers are restored, except those whose shim or disk does not
 * respond. Those, and restarts, continue in the background.
 */
export async function restoreContainers(ctx: EngineContext): Promise<void> {
  const during = <T>(what: string, work: Promise<T>) => waitFor(what, work, ctx.log, ctx.clock);
  ctx.registry.load();
  placeVolumes(ctx);
  const known = await during("containerd's list of containers", ctx.runtime.list());
  const found = new Map(known.map((runtimeContainer) => [runtimeContainer.id, runtimeContainer]));
  const unread = new Set(ctx.registry.unread().map(({ id }) => id));
  const alive = new Set<string>();
  for (const { id, running, unresponsive } of known) {
    if ((ctx.registry.byId(id)?.up || unread.has(id)) && (running || unresponsive)) alive.add(id);
  }
  await during("the networks of containers", ctx.network.restore(alive));
  const foreign = known.filter(({ id }) => !ctx.registry.byId(id) && !unread.has(id) && !isPluginContainer(id));
  for (const { id } of foreign) {
    // Such a container belongs to another engine on the same containerd, or our containers directory was lost.
    if (!ctx.registry.isUnfinished(id)) ctx.leftovers.note(`container ${id} of containerd`, FOREIGN_REASON);
  }
  await inParallel(
    foreign.filter(({ id }) => ctx.registry.isUnfinished(id)),
    async ({ id }) => {
      ctx.log.info("removing a container whose creation or removal was interrupted", { container: id });
      const removed = ctx.runtime
        .remove(id)
        .then(() => ctx.registry.finish(id))
        .catch((error) =>
          ctx.log.warn("failed to remove an incomplete container; will retry at the next daemon start", {
            container: id,
            error: messageOf(error),
          }),
        );
      await inTime(ctx, during(`the removal of ${id}`, removed));
    },
  );
  for (const id of ctx.registry.unfinished()) if (!found.has(id)) ctx.registry.finish(id);
  for (const { id, running } of known) if (running && unread.has(id)) void drainOutput(ctx, id);
  const late = new Set<Container>();
  await inParallel(ctx.registry.all(), async (container) => {
    const { id } = container;
    const restored = ctx.locks.run(id, () => restoreOne(ctx, container, found.get(id)));
    if (await inTime(ctx, during(`container ${id}`, restored))) return;
    ctx.log.warn("starting without a container that cannot be restored yet", { container: id });
    late.add(container);
    void restored.then(() => boot(ctx, container));
  });
  for (const container of ctx.registry.all()) if (!late.has(container)) boot(ctx, container);
}

/** Whether `work`, which must not reject, finishes within the timeout. It keeps running either way. */
async function inTime(ctx: EngineContext, work: Promise<void>): Promise<boolean> {
  const over = new AbortController();
  const timeout = sleep(ctx.clock, RESTORE_TIMEOUT_MS, over.signal).then(
    () => false,
    () => true,
  );
  const done = await Promise.race([work.then(() => true), timeout]);
  over.abort();
  return done;
}

/** Schedules a restored container's start, if its restart policy calls for one. */
function boot(ctx: EngineContext, container: Container): void {
  const { record } = container;
  const { state } = record;
  if (!wantsStart(container)) {
    cancelRestart(ctx, container);
    return;
  }
  record.manuallyStopped = false;
  if (state.status === "restarting") {
    const now = ctx.clock.now();
    scheduleRestart(ctx, container, remainingDelay(record.restartDelay, parseRfc3339(state.finishedAt) ?? now, now));
    return;
  }
  state.status = next(state.status, "boot");
  record.restartDelay = 0;
  scheduleRestart(ctx, container, 0);
}

async function restoreOne(ctx: EngineContext, container: Container, found: ListedContainer | undefined): Promise<void> {
  const { record } = container;
  const { state } = record;
  try {
    if (state.status === "removing" || state.status === "dead") {
      state.status = "exited";
      await removeNow(ctx, container, { volumes: record.hostConfig.AutoRemove });
      return;
    }
    const process = container.up ? await adopt(ctx, container) : undefined;
    if (process) {
      state.pid = process.pid;
      if (found?.running) {
        await recoverAfterCrash(ctx, container, found.paused).catch((error) =>
          ctx.log.error("failed to roll back an interrupted operation on a container", {
            container: container.id,
            error: messageOf(error),
          }),
        );
      }
      adoptEtc(ctx, container);
      if (administers(container)) delegateNetwork(ctx, container);
      watch(ctx, container, process);
      return;
    }
    // The daemon crashed after starting the containerd task but before recording it. The start was never acknowledged,
    // so undo it.
    if (found?.task && !container.up) await ctx.runtime.end(container.id);
    // The daemon exited before the layer was created.
    if (!found && !record.started) await ctx.runtime.create(rootfsSpec(record));
    if (state.status === "created" || state.status === "exited") {
      void unmountVolumes(ctx, container);
      // The daemon exited in the middle of a `docker restart`.
      if (state.status === "exited" && record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
      return;
    }
    await markLost(ctx, container);
    if (record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
  } catch (error) {
    ctx.log.error("failed to restore a container; it keeps its last saved state", {
      container: container.id,
      error: messageOf(error),
    });
  }
}

/**
 * Logs the output of a running container whose record this version cannot read, so that it does not block on a full
 * pipe.
 */
async function drainOutput(ctx: EngineContext, id: string): Promise<void> {
  try {
    const process = await ctx.runtime.adopt(id);
    if (!process) return;
    const log = new ContainerLog(ctx.registry.logPath(id), { Type: "json-file", Config: {} }, ctx.log);
    process.io.onOutput((chunk) => log.write(chunk));
    await process.exit;
    await process.io.drained;
    log.end();
  } catch (error) {
    ctx.log.error("failed to read a container's output", { container: id, error: messageOf(error) });
  }
}

/**
 * Adopts the process of a container that was running. It counts as running for as long as its shim does not respond.
 */
async function adopt(ctx: EngineContext, { id }: Container): Promise<StartedProcess | undefined> {
  return retryOnError(() => ctx.runtime.adopt(id), {
    clock: ctx.clock,
    delayMs: AGAIN_MS,
    shouldRetry: (error) => error instanceof SkeinError && error.code === "unavailable",
    onRetry: (error) =>
      ctx.log.warn("a container's shim is not responding; assuming that it is running and retrying", {
        container: id,
        error: messageOf(error),
      }),
  });
}

/** Handles a container that was running under the previous daemon and whose exit was not observed. */
async function markLost(ctx: EngineContext, container: Container): Promise<void> {
  const { state } = container.record;
  const ran = container.up;
  state.pid = 0;
  // A container that was waiting for a restart stays in that state and keeps its attempt count and backoff.
  if (ran) {
    state.status = "exited";
    state.exitCode = UNSEEN_EXIT;
    state.finishedAt = rfc3339Nano(ctx.clock.now());
    emitContainer(ctx, container, "die", { exitCode: String(UNSEEN_EXIT) });
  }
  void unmountVolumes(ctx, container);
  for (const use of Object.values(container.record.networks)) use.attachmentId = "";
  await ctx.registry.save(container);
}

function wantsStart(container: Container): boolean {
  const { record } = container;
  if (container.up || record.task || !record.started) return false;
  const policy = record.hostConfig.RestartPolicy;
  if (startsAtBoot(policy, record.started, record.manuallyStopped)) return true;
  if (policy.Name !== "on-failure") return false;
  return (
    record.endedByHost === true ||
    restartDelay(policy, {
      exitCode: record.state.exitCode,
      ran: 0,
      manually: record.manuallyStopped,
      restarts: record.restartCount,
      lastDelay: 0,
    }) !== undefined
  );
}
