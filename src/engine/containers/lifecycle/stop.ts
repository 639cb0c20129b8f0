/**
 * Stop, kill, pause. A stop says first what is wanted (`wantDown`): a start by the restart policy that is under way asks,
 * and gives up. State is looked at, and signals are sent, under the container's lock; the wait for the end is without it.
 */
import { sleep } from "../../../base/time/clock.ts";
import { conflict, messageOf, SkeinError } from "../../../base/errors.ts";
import type { EngineContext } from "../../context.ts";
import { rfc3339Nano } from "../../time.ts";
import { emitContainer } from "../event-attributes.ts";
import type { Container, ContainerRun } from "../container.ts";
import { hasExited, reach, withProcess } from "./exit-race.ts";
import { parseSignal } from "./signals.ts";
import { isMoving, next } from "./states.ts";

const DEFAULT_GRACE = 10;
const SIGKILL = 9;
/** After SIGKILL the kernel may still need a while (uninterruptible I/O); then it is told. */
const KILL_WAIT_MS = 30_000;

export interface StopOptions {
  /** Seconds until SIGKILL; less than 0: never. */
  readonly timeout?: number | undefined;
  readonly signal?: string | undefined;
}

const stopSignal = (container: Container): number => parseSignal(container.record.config.StopSignal || "SIGTERM");

/** No restart policy acts on the coming exit. */
function wantDown(ctx: EngineContext, container: Container): void {
  if (container.record.manuallyStopped || ctx.ending.signal.aborted) return;
  container.record.manuallyStopped = true;
  // Without one, nothing asks before its end is written.
  if (container.record.hostConfig.RestartPolicy.Name !== "no") ctx.registry.note(container);
}

/** A container between two runs of its restart policy comes to rest. Call it under the container's lock. */
export function cancelRestart(ctx: EngineContext, container: Container): void {
  const { state } = container.record;
  if (state.status !== "restarting") return;
  container.cancelRestart?.();
  container.cancelRestart = undefined;
  state.status = next(state.status, "cancelRestart");
  state.finishedAt = rfc3339Nano(ctx.clock.now());
  ctx.registry.note(container);
  container.ends.emit({ what: "exit", exitCode: state.exitCode });
}

/** Call it under the container's lock. */
async function signalProcess(ctx: EngineContext, container: Container, signal: number): Promise<void> {
  const { config, state } = container.record;
  await ctx.runtime.kill(container.id, signal);
  emitContainer(ctx, container, "kill", { signal: String(signal) });
  // A frozen process acts on its signal only when it is thawed. One that the image does not stop by can wait, as Docker's.
  const stops = signal === SIGKILL || config.StopSignal === "" || signal === stopSignal(container);
  if (state.status === "paused" && stops) await thaw(ctx, container);
}

interface Farewell {
  /** Whose end is to be waited for; undefined where nothing runs. */
  readonly run: ContainerRun | undefined;
  /** The signal did not reach it. It may have ended by itself, and its exit is about to be dealt with. */
  readonly failure?: unknown;
}

/** Signals the process that is to end, and keeps the restart policy from starting another. */
async function bringDown(ctx: EngineContext, container: Container, signal: number): Promise<Farewell> {
  if (isMoving(container.record.state.status)) wantDown(ctx, container);
  return await ctx.locks.run(container.id, async () => {
    cancelRestart(ctx, container);
    if (!container.up) return { run: undefined };
    wantDown(ctx, container);
    // Or a daemon that is killed now would leave its end to the restart policy.
    await ctx.registry.written(container.id);
    const { run } = container;
    try {
      await signalProcess(ctx, container, signal);
      return { run };
    } catch (failure) {
      ctx.log.info("a signal did not reach a container", {
        container: container.id,
        signal,
        error: messageOf(failure),
      });
      return { run, failure };
    }
  });
}

/** Waits for a run to be over. False when the time ran out. */
async function awaitOver(ctx: EngineContext, run: ContainerRun, ms: number): Promise<boolean> {
  if (ms < 0) {
    await run.over.promise;
    return true;
  }
  const timer = new AbortController();
  const over = await Promise.race([
    run.over.promise.then(() => true),
    sleep(ctx.clock, ms, timer.signal).then(
      () => false,
      () => false,
    ),
  ]);
  timer.abort();
  return over;
}

export async function stop(ctx: EngineContext, container: Container, options: StopOptions = {}): Promise<void> {
  const { config, state } = container.record;
  const moving = isMoving(state.status);
  const signal = options.signal ? parseSignal(options.signal) : stopSignal(container);
  const grace = options.timeout ?? config.StopTimeout ?? DEFAULT_GRACE;
  const { run } = await bringDown(ctx, container, signal);
  if (!run && !moving) throw new SkeinError("notModified", "");
  if (run && !(await awaitOver(ctx, run, grace < 0 ? -1 : grace * 1000))) await forceKill(ctx, container);
  emitContainer(ctx, container, "stop");
}

/** SIGKILL, and the wait until the exit has been dealt with. False where nothing ran. */
export async function forceKill(ctx: EngineContext, container: Container): Promise<boolean> {
  const moving = isMoving(container.record.state.status);
  const { run } = await bringDown(ctx, container, SIGKILL);
  if (run && !(await awaitOver(ctx, run, KILL_WAIT_MS))) {
    throw new SkeinError("internal", `tried to kill container, but did not receive an exit event`);
  }
  return moving || run !== undefined;
}

/** Only SIGKILL and the signal that the container stops by say that it is wanted down: nginx reloads by SIGHUP. */
export async function kill(ctx: EngineContext, container: Container, signal = "SIGKILL"): Promise<void> {
  const number = parseSignal(signal);
  const refuse = (why: string) => conflict(`cannot kill container: ${container.name}: ${why}`);
  const notRunning = () => refuse(`container ${container.id} is not running`);
  if (number === SIGKILL) {
    if (!(await forceKill(ctx, container))) throw notRunning();
    return;
  }
  const { state } = container.record;
  if (number === stopSignal(container)) {
    const moving = isMoving(state.status);
    const { run, failure } = await bringDown(ctx, container, number);
    if (!run && !moving) throw notRunning();
    if (run && failure !== undefined && !(await hasExited(ctx, run))) throw failure;
    return;
  }
  await withProcess(ctx, container, async () => {
    if (state.status === "restarting") {
      throw refuse(`Container ${container.id} is restarting, wait until the container is running`);
    }
    if (!container.up) throw notRunning();
    await reach(signalProcess(ctx, container, number));
  });
}

export async function pause(ctx: EngineContext, container: Container): Promise<void> {
  await withProcess(ctx, container, async () => {
    const { state } = container.record;
    if (state.status === "paused") throw conflict(`Container ${container.id} is already paused`);
    if (state.status === "restarting") {
      throw conflict(`Container ${container.id} is restarting, wait until the container is running`);
    }
    if (state.status !== "running") throw conflict(`Container ${container.id} is not running`);
    await reach(ctx.runtime.pause(container.id));
    state.status = next(state.status, "pause");
    ctx.registry.note(container);
    emitContainer(ctx, container, "pause");
  });
}

export async function unpause(ctx: EngineContext, container: Container): Promise<void> {
  await withProcess(ctx, container, async () => {
    if (container.record.state.status !== "paused") throw conflict(`Container ${container.id} is not paused`);
    await thaw(ctx, container);
  });
}

/** Call it under the container's lock. */
async function thaw(ctx: EngineContext, container: Container): Promise<void> {
  await reach(ctx.runtime.unpause(container.id));
  container.thaws++;
  const { state } = container.record;
  state.status = next(state.status, "unpause");
  ctx.registry.note(container);
  emitContainer(ctx, container, "unpause");
}
