/** Waits for the health status of a task's container, driven by its events. */
import { orAbort } from "../../base/async.ts";
import type { Clock } from "../../base/time/clock.ts";
import type { ContainerStatus, Events } from "../types.ts";

const PROBE_POLL_MS = 1_000;
/** Each report is a write to the swarm's store, and a check's output may differ every time. */
const REPORT_INTERVAL_MS = 15_000;

export type Verdict = "healthy" | "unhealthy" | "ended";

/** Returns undefined while the health check is still starting. A container without a check is healthy. */
function verdictOf(state: ContainerStatus | undefined): Verdict | undefined {
  if (!state || (state.status !== "running" && state.status !== "paused")) return "ended";
  if (state.health === "healthy" || state.health === undefined) return "healthy";
  return state.health === "unhealthy" ? "unhealthy" : undefined;
}

/** Reports the result of the latest check whenever it is a new failure, until the returned object is disposed. */
export function watchFailingCheck(
  clock: Clock,
  getState: () => ContainerStatus | undefined,
  report: (probe: NonNullable<ContainerStatus["lastProbe"]>) => void,
): Disposable {
  let last = { result: "", at: Number.NEGATIVE_INFINITY };
  const stop = clock.every(PROBE_POLL_MS, () => {
    const probe = clock.steady() - last.at >= REPORT_INTERVAL_MS ? getState()?.lastProbe : undefined;
    if (!probe || probe.exitCode === 0 || JSON.stringify(probe) === last.result) return;
    last = { result: JSON.stringify(probe), at: clock.steady() };
    report(probe);
  });
  return { [Symbol.dispose]: stop };
}

/** Resolves with the first verdict on container `id` that `accepts` matches. `getState` returns its current state. */
export async function verdict(
  events: Events,
  id: string,
  getState: () => ContainerStatus | undefined,
  accepts: (verdict: Verdict) => boolean,
  signal: AbortSignal,
): Promise<Verdict> {
  let change = Promise.withResolvers<void>();
  const off = events.stream.on((event) => {
    if (event.type === "container" && event.id === id) change.resolve();
  });
  try {
    for (;;) {
      const found = verdictOf(getState());
      if (found !== undefined && accepts(found)) return found;
      await orAbort(change.promise, signal);
      change = Promise.withResolvers<void>();
    }
  } finally {
    off();
  }
}
