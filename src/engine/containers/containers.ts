/**
 * Implements the `Containers` interface: resolves the container reference and delegates to the file for each operation.
 */
import { SkeinError } from "../../base/errors.ts";
import { mentions } from "../../base/storage/unreadable-records.ts";
import type { EngineContext } from "../context.ts";
import { emitPrune } from "../events.ts";
import { knownFilters, labels, pruneLimit, withoutLabels } from "../filters.ts";
import { parseRfc3339 } from "../time.ts";
import type { Containers } from "../types.ts";
import { emitContainer } from "./event-attributes.ts";
import { archives } from "./files/archive.ts";
import { classifyMounts } from "./files/mount-kinds.ts";
import { nestedVolumes } from "./files/nested-volumes.ts";
import { inspectContainer } from "./inspect.ts";
import { attach } from "./io/attach.ts";
import {
  claimExec,
  createExec,
  execDocument,
  execSession,
  findExec,
  launchDetached,
  requireRunning,
} from "./io/exec.ts";
import { connectToPort, portTarget } from "./io/port.ts";
import { checkedSize, terminalSizeOf } from "./io/terminal.ts";
import { checkContainer } from "./lifecycle/check.ts";
import { createContainer } from "./lifecycle/create.ts";
import { hasExited, queryProcess, runtimeCall } from "./lifecycle/exit-race.ts";
import { claimContainerId, remove } from "./lifecycle/remove.ts";
import { launched } from "./lifecycle/run.ts";
import { type ManualStartCheck, restart, startContainer } from "./lifecycle/start.ts";
import { kill, pause, stopContainer, unpause } from "./lifecycle/stop.ts";
import { rename, update } from "./lifecycle/update.ts";
import { waitForContainer } from "./lifecycle/wait.ts";
import { listContainers, writeContainers } from "./list.ts";
import { attached, connectContainer, disconnect, leaveSwarm, reattach } from "./network/connect.ts";
import { updateEtc } from "./network/etc-files.ts";
import { linked, removeLink } from "./network/links.ts";
import { networkToJoin } from "./network/networking.ts";
import { setTaskPolicy } from "./network/policy.ts";
import { streamStats, top } from "./stats.ts";

export function createContainers(
  ctx: EngineContext,
  checkStart: ManualStartCheck,
): Omit<Containers, "databases" | "serversBeside"> {
  const get = (ref: string) => linked(ctx, ref) ?? ctx.registry.get(ref);
  return {
    check: (request, options) => checkContainer(ctx, request, options),
    nestedVolumes: () => nestedVolumes(ctx),
    create: (request) => createContainer(ctx, request),
    start: async (ref, options) => startContainer(ctx, get(ref), options?.isChecked ? undefined : checkStart),
    async stop(ref, options) {
      const container = get(ref);
      if (options?.isTaskShutdown) container.isTaskShutdown = true;
      await stopContainer(ctx, container, options);
    },
    restart: async (ref, options = {}) => restart(ctx, get(ref), options, checkStart),
    kill: async (ref, signal) => kill(ctx, get(ref), signal || undefined),
    pause: async (ref) => pause(ctx, get(ref)),
    unpause: async (ref) => unpause(ctx, get(ref)),
    rename: async (ref, name) => rename(ctx, get(ref), name),
    async remove(ref, options) {
      if (options.link) {
        updateEtc(ctx, await removeLink(ctx, ref));
        return;
      }
      await remove(ctx, get(ref), options);
    },
    wait(ref, condition, signal) {
      const container = get(ref);
      const end = waitForContainer(container, condition, signal).finally(() => {
        const written = ctx.registry.written(container.id);
        return container.unmounting ? Promise.all([written, container.unmounting]) : written;
      });
      return { exit: end.then(({ exitCode }) => ({ StatusCode: exitCode })), processExit: container.run?.process.exit };
    },
    update: async (ref, change) => update(ctx, get(ref), change),
    async prune(filters) {
      knownFilters(filters, ["label", "label!", "until"]);
      const before = pruneLimit(filters, ctx.clock.now());
      const ContainersDeleted: string[] = [];
      let SpaceReclaimed = 0;
      for (const container of ctx.registry.all()) {
        const { record } = container;
        if (container.up || record.state.status === "restarting" || (parseRfc3339(record.created) ?? 0) > before)
          continue;
        if (!labels(filters, record.config.Labels) || !withoutLabels(filters, record.config.Labels)) continue;
        const size = await ctx.runtime.writableSize(record.id).catch(() => 0);
        // Spare a container that `docker restart` has stopped and is about to start again.
        if (container.restarts > 0) continue;
        try {
          await remove(ctx, container, { force: false, volumes: false });
        } catch (error) {
          ctx.log.debug("container not pruned", { container: record.id, error });
          continue;
        }
        ContainersDeleted.push(record.id);
        SpaceReclaimed += size;
      }
      emitPrune(ctx, "container", SpaceReclaimed);
      return { ContainersDeleted: ContainersDeleted.length ? ContainersDeleted : null, SpaceReclaimed };
    },

    resolve: (ref) => get(ref).id,
    networkToJoin: (ref) => networkToJoin(ctx, ref),
    async inspect(ref, options = {}) {
      const container = get(ref);
      await launched(ctx, container);
      const document = await inspectContainer(ctx, container, options.size ?? false);
      // Only report state that would survive a crash.
      await ctx.registry.written(container.id);
      return document;
    },
    list: (options) => listContainers(ctx, options),
    written: (options) => writeContainers(ctx, options),
    state: (ref) => get(ref).status(),
    mounts: async (ref) => classifyMounts(ctx.volumes, get(ref).record),

    logs(ref, options) {
      const container = get(ref);
      const { log, record, run } = container;
      const isLogging = run !== undefined && run.logged.end === undefined;
      return { tty: record.config.Tty, entries: log.readSome(options, isLogging), attributes: log.attributes };
    },
    attach: (ref, options) => attach(ctx, get(ref), options),
    async resize(ref, width, height) {
      const container = get(ref);
      const size = checkedSize(width, height);
      container.size = size;
      await queryProcess(ctx, container, () => {
        if (!container.up) throw new SkeinError("conflict", `container ${container.id} is not running`);
        return runtimeCall(ctx.runtime.resize(container.id, size.width, size.height));
      });
      emitContainer(ctx, container, "resize", { height: String(height), width: String(width) });
    },
    top: async (ref, psArgs) => top(ctx, get(ref), psArgs),
    stats: (ref, options) => streamStats(ctx, get(ref), options),

    portTarget: (ref, port) => portTarget(get(ref), port),
    connectToPort: async (ref, port) => connectToPort(ctx, get(ref), port),

    async execCreate(ref, config) {
      const container = get(ref);
      requireRunning(container, "exec");
      if (config.User) await ctx.runtime.userOf(container.id, config.User);
      return { Id: createExec(ctx, container, config).id };
    },
    async execStart(id, options) {
      const { container, exec } = findExec(ctx, id);
      requireRunning(container, "exec");
      const refusal = claimExec(exec, options);
      if (refusal) return refusal;
      if (exec.config.Tty) exec.size = terminalSizeOf(options.consoleSize ?? exec.config.ConsoleSize) ?? exec.size;
      const { detach, tty, detachKeys = "", hangsUp = false } = options;
      if (!detach) return execSession(ctx, container, exec, { tty, detachKeys, hangsUp });
      await launchDetached(ctx, container, exec);
      return { tty, run: async () => {} };
    },
    execInspect(id) {
      const { container, exec } = findExec(ctx, id);
      return execDocument(container, exec);
    },
    async execResize(id, width, height) {
      const { container, exec } = findExec(ctx, id);
      const size = checkedSize(width, height);
      exec.size = size;
      const { state, process } = exec;
      if (state !== "running" || !process) return;
      try {
        await ctx.runtime.resize(container.id, size.width, size.height, id);
      } catch (error) {
        if (!(await hasExited(ctx, { process }))) throw error;
      }
    },

    ...archives(ctx),

    connect: async (ref, networkRef, settings) => connectContainer(ctx, get(ref), networkRef, settings),
    async disconnect(ref, networkRef, force) {
      const container = ctx.registry.find(ref);
      if (!container) {
        // Docker's --force removes the stale endpoint of a deleted container. Skein never has one.
        if (force) return;
        get(ref);
        return;
      }
      await disconnect(ctx, container, networkRef);
    },
    claim: (id) => claimContainerId(ctx, id),
    isAttached: (id) =>
      ctx.registry.all().some(({ record }) => Object.values(record.networks).some((use) => use.attachmentId === id)) ||
      ctx.registry.unread().some((unreadable) => mentions(unreadable, id)),
    attached: () => attached(ctx),
    reattach: (id, networkId, address) => reattach(ctx, id, networkId, address),
    leaveSwarm: () => leaveSwarm(ctx),
    setPolicy: (ref, policy) => setTaskPolicy(ctx, get(ref), policy),
    async setActivity(ref, activity, generation) {
      const container = get(ref);
      if (ctx.network.sandbox(container.id)) await ctx.network.setActivity(container.id, activity, generation);
    },
  };
}
