/** After a restart of the daemon or the host: what still runs is adopted, what does not is brought to its true state. */
import { sleep } from "../../../base/time/clock.ts";
import { messageOf, SkeinError } from "../../../base/errors.ts";
import { waitFor } from "../../../base/time/slow-wait-log.ts";
import type { ListedContainer, StartedProcess } from "../../../runtime/types.ts";
import type { EngineContext } from "../../context.ts";
import { ContainerLog } from "../../logs/log.ts";
import { parseRfc3339, rfc3339Nano } from "../../time.ts";
import { placeVolumes, unmountVolumes } from "../../volumes/mounting.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container } from "../container.ts";
import { adoptEtc } from "../network/etc-files.ts";
import { recoverAfterCrash } from "./crash-recovery.ts";
import { administers, delegateNetwork } from "../network/network-owner.ts";
import { removeNow } from "./remove.ts";
import { restartDelay, remainingDelay, startsAtBoot } from "./restart-policy.ts";
import { rootfsSpec } from "../config/spec.ts";
import { scheduleRestart, watch } from "./run.ts";
import { next } from "./states.ts";
import { cancelRestart } from "./stop.ts";

const PARALLEL = 16;
/** A container that takes longer does not keep the others from being reached, ms. */
const PATIENCE_MS = 10_000;
/** How often one is tried whose shim does not answer, ms. */
const AGAIN_MS = 5_000;
/** Docker's exit code of a process whose end nobody saw. */
const UNSEEN_EXIT = 255;
const STRANGER = "it has no directory here; an empty one of that name gives it up at the next start";

async function inParallel<T>(items: readonly T[], work: (item: T) => Promise<void>): Promise<void> {
  const rest = [...items];
  const worker = async () => {
    for (let item = rest.shift(); item !== undefined; item = rest.shift()) await work(item);
  };
  await Promise.all(Array.from({ length: Math.min(PARALLEL, rest.length) }, worker));
}

/**
 * Call before the API is served. Resolves when adopted containers are true again, but for those whose shims or disks do
 * not answer; they and restarts go on behind it.
 */
export async function restoreContainers(ctx: EngineContext): Promise<void> {
  const during = <T>(what: string, work: Promise<T>) => waitFor(what, work, ctx.log, ctx.clock);
  ctx.registry.load();
  placeVolumes(ctx);
  const known = await during("containerd's list of containers", ctx.runtime.list());
  const found = new Map(known.map((one) => [one.id, one]));
  const unread = new Set(ctx.registry.unread().map(({ id }) => id));
  const alive = new Set<string>();
  for (const { id, running, silent } of known) {
    if ((ctx.registry.byId(id)?.up || unread.has(id)) && (running || silent)) alive.add(id);
  }
  await during("the networks of containers", ctx.network.restore(alive));
  const strangers = known.filter(({ id }) => !ctx.registry.byId(id) && !unread.has(id));
  for (const { id } of strangers) {
    // Another engine's on the same containerd, or what is left where the directory of containers was lost.
    if (!ctx.registry.isUnfinished(id)) ctx.leftovers.note(`container ${id} of containerd`, STRANGER);
  }
  await inParallel(
    strangers.filter(({ id }) => ctx.registry.isUnfinished(id)),
    async ({ id }) => {
      ctx.log.info("removing a container that was left half-made or half-removed", { container: id });
      const removed = ctx.runtime
        .remove(id)
        .then(() => ctx.registry.finish(id))
        .catch((error) =>
          ctx.log.warn("a half-made container could not be removed: the next start tries again", {
            container: id,
            error: messageOf(error),
          }),
        );
      await inTime(ctx, during(`the end of ${id}`, removed));
    },
  );
  for (const id of ctx.registry.unfinished()) if (!found.has(id)) ctx.registry.finish(id);
  for (const { id, running } of known) if (running && unread.has(id)) void keepGoing(ctx, id);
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

/** Whether `work`, which does not reject, is done before patience ends. It goes on in any case. */
async function inTime(ctx: EngineContext, work: Promise<void>): Promise<boolean> {
  const over = new AbortController();
  const patience = sleep(ctx.clock, PATIENCE_MS, over.signal).then(
    () => false,
    () => true,
  );
  const done = await Promise.race([work.then(() => true), patience]);
  over.abort();
  return done;
}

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
          ctx.log.error("what an interrupted command left of a container could not be undone", {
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
    // The daemon was killed between the task and its own word of it: what was promised to nobody does not run on.
    if (found?.task && !container.up) await ctx.runtime.end(container.id);
    // The daemon ended before its layer was there.
    if (!found && !record.started) await ctx.runtime.create(rootfsSpec(record));
    if (state.status === "created" || state.status === "exited") {
      void unmountVolumes(ctx, container);
      // The daemon ended in the middle of its `docker restart`.
      if (state.status === "exited" && record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
      return;
    }
    await lost(ctx, container);
    if (record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
  } catch (error) {
    ctx.log.error("a container could not be restored: its state is the one last written", {
      container: container.id,
      error: messageOf(error),
    });
  }
}

/** A container that runs by a record which this version cannot read: what it says is kept, lest it waits for a reader. */
async function keepGoing(ctx: EngineContext, id: string): Promise<void> {
  try {
    const process = await ctx.runtime.adopt(id);
    if (!process) return;
    const log = new ContainerLog(ctx.registry.logPath(id), { Type: "json-file", Config: {} }, ctx.log);
    process.io.onOutput((chunk) => log.write(chunk));
    await process.exit;
    await process.io.drained;
    log.end();
  } catch (error) {
    ctx.log.error("a container's output is not read", { container: id, error: messageOf(error) });
  }
}

/** The process of a container that ran. As long as its shim does not answer it is taken for one that runs. */
async function adopt(ctx: EngineContext, { id }: Container): Promise<StartedProcess | undefined> {
  for (;;) {
    try {
      return await ctx.runtime.adopt(id);
    } catch (error) {
      if (!(error instanceof SkeinError && error.code === "unavailable")) throw error;
      ctx.log.warn("a container's shim does not answer: it counts as running, and is asked again", {
        container: id,
        error: error.message,
      });
      await sleep(ctx.clock, AGAIN_MS);
    }
  }
}

/** It ran when the daemon was last here; nobody saw its end. */
async function lost(ctx: EngineContext, container: Container): Promise<void> {
  const { state } = container.record;
  const ran = container.up;
  state.pid = 0;
  // Between two runs of its restart policy it stays there: attempts and pauses go on.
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
