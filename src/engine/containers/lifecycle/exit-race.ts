/**
 * What is done to a process that may end at any moment. Where containerd cannot do it because the process has just ended,
 * the exit is dealt with first, and the user gets the answer of the state after it.
 */
import { sleep } from "../../../base/time/clock.ts";
import type { EngineContext } from "../../context.ts";
import type { Container, ContainerRun } from "../container.ts";

/** So long an exit may take to be told after containerd knows of it, ms. */
const TOLD_MS = 1_000;
/** How long a process that could not be started waits for news of the end of a container that it needs. */
export const EXIT_EVENT_WAIT_MS = 250;

class Missed extends Error {}

/** Wraps a call of the runtime within `withProcess` or `queryProcess`. */
export async function reach<T>(call: Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (cause) {
    if (cause instanceof Missed) throw cause;
    throw new Missed("the process was not reached", { cause });
  }
}

/** Runs `job` under the container's lock, and again where the process that it was about had ended. */
export const withProcess = <T>(ctx: EngineContext, container: Container, job: () => Promise<T>): Promise<T> =>
  queryProcess(ctx, container, () => ctx.locks.run(container.id, job));

/** The same without the lock, for what changes no state. */
export async function queryProcess<T>(ctx: EngineContext, container: Container, job: () => Promise<T>): Promise<T> {
  for (;;) {
    const run = container.run;
    try {
      return await job();
    } catch (error) {
      if (!(error instanceof Missed)) throw error;
      if (container.run === run && !(run && (await hasExited(ctx, run)))) throw error.cause;
      await run?.over.promise;
    }
  }
}

/** Whether the process is known to have ended, or is within a moment. */
export async function hasExited(
  ctx: EngineContext,
  run: Pick<ContainerRun, "process">,
  ms = TOLD_MS,
): Promise<boolean> {
  const timer = new AbortController();
  const late = sleep(ctx.clock, ms, timer.signal).then(
    () => false,
    () => false,
  );
  const ended = await Promise.race([run.process.exit.then(() => true), late]);
  timer.abort();
  return ended;
}
