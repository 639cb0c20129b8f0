/**
 * Starts a container's process and handles its exit.
 *
 *   start ──▶ sandbox, endpoints, files ──▶ runtime.start ──▶ running ──▶ exit
 *                                                                        │ output drained (bounded)
 *             removed (--rm) ◀── exited ◀──────────────┐                 ▼
 *             start again ◀── delay ◀── restarting ◀── decision ◀── networks released, log closed
 */

import { orAbort } from "../../../base/async.ts";
import { conflict, messageOf, SkeinError } from "../../../base/errors.ts";
import { timeLimit } from "../../../base/time/clock.ts";
import type { ExitStatus, StartedProcess } from "../../../runtime/types.ts";
import { scanCdi } from "../../../runtime/cdi/registry.ts";
import { recordedRuntime } from "../../../runtime/oci.ts";
import { resolveDeviceRequests } from "../config/device-requests.ts";
import type { EngineContext } from "../../context.ts";
import { LogWriteBuffer } from "../../logs/write-buffer.ts";
import { parseRfc3339, rfc3339Nano } from "../../time.ts";
import { emitVolumeEvents, mountVolumes, unmountVolumes } from "../files/volume-mounts.ts";
import { openParts } from "../files/volume-subpath.ts";
import { emitContainer } from "../event-attributes.ts";
import { awaitsCopyUp, copyUp } from "../files/copyup.ts";
import { provideSources } from "../files/binds.ts";
import type { Container, ContainerRun } from "../../store/container.ts";
import { ipcOf, pidOf, withSharedNamespaces } from "../config/shared-namespaces.ts";
import { updateEtc } from "../network/etc-files.ts";
import { startExitCode } from "../io/exec.ts";
import { Backpressure } from "../../logs/backpressure.ts";
import { HealthMonitor, probeCommand } from "../../store/container-health.ts";
import { linkEnv, linkersOf } from "../network/links.ts";
import { administers, delegateNetwork, hostNames } from "../network/network-owner.ts";
import { joinNetworks, leaveNetworks } from "../network/networking.ts";
import { runProbe } from "./probe.ts";
import { checkPropagation } from "../files/propagation.ts";
import { removeNow } from "./remove.ts";
import { restartDelay, restarts } from "./restart-policy.ts";
import { runtimeSpec } from "../config/spec.ts";
import { next } from "../../store/container-states.ts";
import { cancelRestart } from "./stop.ts";

/** A runtime that hangs delays `inspect` by no more than this. */
const LAUNCH_WAIT_MS = 5_000;

/** A start in progress was cancelled. */
class StartCancelled extends Error {}

/**
 * Starts a stopped container. Call it under the container's lock. `isDesired` is checked just before the process
 * starts: a start by the restart policy takes time, and a user may stop the container meanwhile.
 */
export async function startNow(
  ctx: EngineContext,
  container: Container,
  isDesired: () => boolean = () => true,
): Promise<void> {
  const { record } = container;
  const { state } = record;
  if (container.writes.size > 0) {
    // Wait for `docker cp` uploads that still use the previous run's mount of the layers. A second mount would not see
    // all of their writes.
    container.awaitsWrites = true;
    await Promise.allSettled(container.writes);
    container.awaitsWrites = false;
  }
  ctx.ending.signal.throwIfAborted();
  if (container.removal || state.status === "removing" || state.status === "dead") {
    throw conflict("container is marked for removal and cannot be started");
  }
  container.cancelRestart?.();
  container.cancelRestart = undefined;
  let process: StartedProcess;
  let mounted = false;
  try {
    record.hostConfig.Runtime &&= recordedRuntime(ctx.runtime.ociRuntimes, record.hostConfig.Runtime);
    const requests = record.hostConfig.DeviceRequests;
    const cdiEdits =
      requests.length > 0 ? resolveDeviceRequests(requests, await scanCdi(ctx.defaults.cdiSpecDirs)) : undefined;
    await mountVolumes(ctx, container);
    if (awaitsCopyUp(container)) await copyUp(ctx, container);
    provideSources(record);
    checkPropagation(record.mounts);
    emitVolumeEvents(ctx, container, "mount");
    mounted = true;
    const place = await joinNetworks(ctx, container);
    try {
      if (administers(container)) delegateNetwork(ctx, container);
      using parts = openParts(ctx.paths.run);
      await parts.openImages(record.mounts, (image, path) => ctx.runtime.mountImage(record.id, image, path));
      const spec = runtimeSpec(record, {
        ...place,
        partOf: parts.partOf,
        extraMounts: (record.task?.files ?? []).map(({ target, path }) => ({
          type: "bind",
          source: path,
          target,
          readonly: true,
          options: [],
        })),
        pidOf: (ref) => pidOf(ctx, ref),
        ipcOf: (ref) => ipcOf(ctx, ref),
        linkEnv: linkEnv(ctx, container),
        defaults: ctx.defaults,
        cdiEdits,
        size: container.size,
        names: hostNames(ctx, container),
      });
      if (!isDesired()) throw new StartCancelled("it was stopped meanwhile");
      const activity = record.task || !place.own ? undefined : ctx.network.setActivity(record.id, "active");
      container.isLaunching = true;
      [process] = await Promise.all([withSharedNamespaces(ctx, container, () => ctx.runtime.start(spec)), activity]);
    } catch (error) {
      container.isLaunching = false;
      await leaveNetworks(ctx, container);
      throw error;
    }
  } catch (error) {
    if (mounted) emitVolumeEvents(ctx, container, "unmount");
    await failStart(ctx, container, error);
    throw startError(error);
  }
  container.isLaunching = false;
  state.status = next(state.status, "start");
  state.pid = process.pid;
  state.exitCode = 0;
  state.error = "";
  state.oomKilled = false;
  state.startedAt = rfc3339Nano(ctx.clock.now());
  record.started = true;
  record.endedByHost = undefined;
  watch(ctx, container, process);
  ctx.registry.saveInBackground(container);
  for (const other of linkersOf(ctx, container)) updateEtc(ctx, other);
  emitContainer(ctx, container, "start");
}

/**
 * Waits for a start that has reached the runtime. A client that has seen the container's cgroup or process expects
 * `inspect` to report it as running: cAdvisor asks once, and ignores the container otherwise.
 */
export async function launched(ctx: EngineContext, container: Container): Promise<void> {
  if (!container.isLaunching) return;
  const over = Promise.withResolvers<void>();
  using limit = timeLimit(ctx.clock, LAUNCH_WAIT_MS);
  const stopListening = container.runs.on(() => over.resolve());
  await orAbort(over.promise, limit.signal).catch(() => {});
  stopListening();
}

async function failStart(ctx: EngineContext, container: Container, error: unknown): Promise<void> {
  const { state } = container.record;
  await unmountVolumes(ctx, container);
  state.status = next(state.status, "startFailed");
  if (!(error instanceof StartCancelled)) {
    state.exitCode = startExitCode(messageOf(error));
    state.error = messageOf(error);
  }
  container.runs.emit("end");
  container.ends.emit({ what: "exit", exitCode: state.exitCode });
  if (container.record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
  else ctx.registry.saveInBackground(container);
}

/** A command that cannot be executed is a client error (400), as in dockerd. */
function startError(error: unknown): unknown {
  if (error instanceof SkeinError && error.code !== "internal") return error;
  const message = messageOf(error);
  return startExitCode(message) === 128 ? error : new SkeinError("invalid", message, { cause: error });
}

/** Connects a started or adopted process to its container: output, health checks and exit handling. */
export function watch(ctx: EngineContext, container: Container, process: StartedProcess): void {
  const backpressure = new Backpressure(process.io);
  const run: ContainerRun = {
    process,
    over: Promise.withResolvers(),
    backpressure,
    logBuffer: new LogWriteBuffer(container.log, backpressure),
    logged: container.log.notifier.run,
  };
  container.run = run;
  process.io.onOutput((chunk) => {
    run.logBuffer.take(chunk);
    container.output.emit(chunk);
  });
  process.onOomKill?.(() => {
    run.oomKills = { count: (run.oomKills?.count ?? 0) + 1, lastAt: ctx.clock.steady() };
    if (!container.record.state.oomKilled) {
      container.record.state.oomKilled = true;
      ctx.registry.saveInBackground(container);
    }
    emitContainer(ctx, container, "oom");
  });
  container.runs.emit("begin");
  if (container.size && container.record.config.Tty) {
    void ctx.runtime.resize(container.id, container.size.width, container.size.height).catch(() => {});
  }
  beginHealth(ctx, container);
  void process.exit
    .then((status) => handleExit(ctx, container, run, status))
    .catch((error) => ctx.log.error("failed to handle a container's exit", { container: container.id, error }));
}

function beginHealth(ctx: EngineContext, container: Container): void {
  container.health?.stop();
  container.health = undefined;
  const { Healthcheck: check, Shell } = container.record.config;
  const command = probeCommand(check, Shell);
  if (!check || !command) return;
  container.health = new HealthMonitor({
    containerId: container.id,
    check,
    clock: ctx.clock,
    probe: (signal, progress) => ctx.counters.probe(runProbe(ctx, container, command, signal, progress)),
    thaws: () => (container.frozen ? undefined : container.thaws),
    onChange: (status) => emitContainer(ctx, container, `health_status: ${status}`),
  });
}

async function handleExit(
  ctx: EngineContext,
  container: Container,
  run: ContainerRun,
  status: ExitStatus,
): Promise<void> {
  run.backpressure.open();
  await run.process.io.drained;
  await run.logBuffer.written;
  try {
    await ctx.locks.run(container.id, () => settle(ctx, container, run, status));
  } finally {
    run.over.resolve();
  }
}

/** Records a run's exit, releases its networks and volumes, and applies the restart policy. Runs under the lock. */
async function settle(ctx: EngineContext, container: Container, run: ContainerRun, status: ExitStatus): Promise<void> {
  if (container.run !== run) return;
  const { record } = container;
  const { state } = record;
  container.health?.stop();
  run.logBuffer.finish();
  // An unfinished last line normally stays unfinished. It gets a newline if it will be merged with other tasks' lines
  // or forwarded.
  if (!record.task && !container.log.forwarder) container.log.writeUnfinished();
  container.log.end();
  const began = parseRfc3339(state.startedAt) ?? ctx.clock.now();
  const ran = ctx.clock.now() - began;
  await leaveNetworks(ctx, container);
  // There must be no await between reading `manuallyStopped` and setting the new state.
  const delay = restartDelay(record.hostConfig.RestartPolicy, {
    exitCode: status.exitCode,
    ran,
    manually: record.manuallyStopped || ctx.ending.signal.aborted,
    restarts: record.restartCount,
    lastDelay: record.restartDelay,
  });
  record.endedByHost = (ctx.ending.signal.aborted && !record.manuallyStopped) || undefined;
  state.status = next(state.status, delay === undefined ? "exit" : "exitToRestart");
  state.pid = 0;
  state.exitCode = status.exitCode;
  state.oomKilled ||= status.oomKilled;
  state.finishedAt = parseRfc3339(status.exitedAt) === undefined ? rfc3339Nano(ctx.clock.now()) : status.exitedAt;
  record.restartDelay = delay ?? 0;
  container.run = undefined;
  const unmounted = unmountVolumes(ctx, container);
  container.runs.emit("end");
  if (status.oomKilled && !run.oomKills) emitContainer(ctx, container, "oom");
  const willRestart = delay !== undefined || (container.restarts > 0 && !ctx.ending.signal.aborted);
  emitContainer(ctx, container, "die", {
    exitCode: String(status.exitCode),
    execDuration: String(Math.max(0, Math.floor(ran / 1000))),
    ...(willRestart && { restarting: "true" }),
  });
  emitVolumeEvents(ctx, container, "unmount");
  const last = delay === undefined && container.restarts === 0;
  if (delay !== undefined) scheduleRestart(ctx, container, delay);
  if (last && record.hostConfig.AutoRemove) await removeNow(ctx, container, { volumes: true });
  else ctx.registry.saveInBackground(container);
  container.ends.emit({ what: "exit", exitCode: status.exitCode });
  await unmounted;
}

/** Restarts the container after `delay`. A failed start is retried as the restart policy allows. */
export function scheduleRestart(ctx: EngineContext, container: Container, delay: number): void {
  container.cancelRestart?.();
  container.cancelRestart = ctx.clock.after(delay, () => {
    container.cancelRestart = undefined;
    const restart = () => ctx.locks.run(container.id, () => restartNow(ctx, container));
    const isLocal = Object.keys(container.record.networks).every(
      (key) => ctx.networks.recorded(key)?.scope === "local",
    );
    void (isLocal ? restart() : ctx.swarmRestored.then(restart));
  });
}

async function restartNow(ctx: EngineContext, container: Container): Promise<void> {
  const { record } = container;
  const { state } = record;
  if (state.status !== "restarting") return;
  const isDesired = () =>
    !record.manuallyStopped &&
    !container.removal &&
    (record.endedByHost || restarts(record.hostConfig.RestartPolicy, { exitCode: state.exitCode, restarts: tried }));
  const tried = record.restartCount;
  if (!isDesired()) {
    cancelRestart(ctx, container);
    return;
  }
  // A start at boot does not count as a restart.
  if (record.restartDelay > 0) record.restartCount++;
  try {
    await startNow(ctx, container, isDesired);
  } catch (error) {
    if (ctx.registry.byId(container.id) !== container || !isDesired()) return;
    retryStart(ctx, container, error);
  }
}

/** Schedules the next attempt after a failed start, if the restart policy allows one. */
export function retryStart(ctx: EngineContext, container: Container, error: unknown): void {
  const { record } = container;
  const { state, hostConfig } = record;
  ctx.log.warn("failed to restart a container; will retry if its restart policy allows", {
    container: container.id,
    error: messageOf(error),
  });
  state.finishedAt = rfc3339Nano(ctx.clock.now());
  const delay = restartDelay(hostConfig.RestartPolicy, {
    exitCode: state.exitCode,
    ran: 0,
    manually: record.manuallyStopped,
    restarts: record.restartCount,
    lastDelay: record.restartDelay,
  });
  if (delay === undefined) return;
  record.restartDelay = delay;
  state.status = "restarting";
  ctx.registry.saveInBackground(container);
  scheduleRestart(ctx, container, delay);
}
