/**
 * Handles the race between an operation and the exit of its process. If containerd fails because the process has just
 * exited, the exit is handled first and the operation is retried, so the client gets the response for the new state.
 */
import { sleep } from "../../../base/time/clock.ts";
import type { EngineContext } from "../../context.ts";
import type { Container, ContainerRun } from "../../store/container.ts";

/** How long an exit event may take to arrive after containerd knows of the exit. */
const EXIT_EVENT_TIMEOUT_MS = 1_000;
/** How long a failed start waits for the exit event of a container that it depends on. */
export const EXIT_EVENT_WAIT_MS = 250;

class RuntimeCallFailed extends Error {}

/** Wraps a runtime call inside `withProcess` or `queryProcess`, so that its failure is checked against an exit. */
export async function runtimeCall<T>(call: Promise<T>): Promise<T> {
  try {
    return await call;
  } catch (cause) {
    if (cause instanceof RuntimeCallFailed) throw cause;
    throw new RuntimeCallFailed("the process was not reached", { cause });
  }
}

/** Runs `job` under the container's lock, and retries it if the process turns out to have exited. */
export const withProcess = <T>(ctx: EngineContext, container: Container, job: () => Promise<T>): Promise<T> =>
  queryProcess(ctx, container, () => ctx.locks.run(container.id, job));

/** Like `withProcess` without the lock, for read-only operations. */
export async function queryProcess<T>(ctx: EngineContext, container: Container, job: () => Promise<T>): Promise<T> {
  for (;;) {
    const run = container.run;
    try {
      return await job();
    } catch (error) {
      if (!(error instanceof RuntimeCallFailed)) throw error;
      if (container.run === run && !(run && (await hasExited(ctx, run)))) throw error.cause;
      await run?.over.promise;
    }
  }
}

/** Whether the process has exited, or does within `ms`. */
export async function hasExited(
  ctx: EngineContext,
  run: Pick<ContainerRun, "process">,
  ms = EXIT_EVENT_TIMEOUT_MS,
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
