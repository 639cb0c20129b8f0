/** Waits for the health status of a task's container, driven by its events. */
import { orAbort } from "../../base/async.ts";
import type { ContainerStatus, Events } from "../types.ts";

export type Verdict = "healthy" | "unhealthy" | "ended";

/** Returns undefined while the health check is still starting. A container without a check is healthy. */
function verdictOf(state: ContainerStatus | undefined): Verdict | undefined {
  if (!state || (state.status !== "running" && state.status !== "paused")) return "ended";
  if (state.health === "healthy" || state.health === undefined) return "healthy";
  return state.health === "unhealthy" ? "unhealthy" : undefined;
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
