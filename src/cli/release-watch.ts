/**
 * Waits for a deploy to finish. It polls the manager's verdict on each service until all are ready, one has failed, or
 * there has been no progress for too long.
 */
import { SkeinError } from "../base/errors.ts";
import { type Clock, sleep } from "../base/time/clock.ts";
import type { NamedVerdict } from "../diagnostics/rows/types.ts";

const POLL_MS = 500;
export const DEFAULT_WAIT_MS = 600_000;
/**
 * How long crashes are tolerated after the last service was starting. An application often keeps exiting until its
 * database accepts connections, which is some time after the database has started.
 */
const CRASH_PATIENCE_MS = 30_000;

export interface ReleaseOutcome {
  readonly result: "ready" | "failed" | "timeout";
  readonly services: readonly NamedVerdict[];
}

export interface ReleaseWatch {
  readonly read: () => Promise<readonly NamedVerdict[]>;
  readonly show: (services: readonly NamedVerdict[]) => void;
  /** The longest time without progress; 0 for no limit. */
  readonly timeoutMs: number | undefined;
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
}

const mayRecover = ({ cause }: NamedVerdict): boolean => cause === "crashing" || cause === "rerunning";
const isComingUp = ({ cause }: NamedVerdict): boolean => ["starting", "proving", "completing"].includes(cause);

/** Tracks each service's best state so far. Only an improvement on it is progress, so a restart loop does not count. */
class Progress {
  readonly #best = new Map<string, number>();

  hasAdvanced(services: readonly NamedVerdict[]): boolean {
    let hasAdvanced = false;
    for (const { id, version, done, state } of services) {
      const key = `${id} ${version}`;
      const score = done + Number(state === "ready");
      if (score <= (this.#best.get(key) ?? -1)) continue;
      this.#best.set(key, score);
      hasAdvanced = true;
    }
    return hasAdvanced;
  }
}

export async function watchRelease({ read, show, timeoutMs, clock, signal }: ReleaseWatch): Promise<ReleaseOutcome> {
  const progress = new Progress();
  let progressAt = clock.steady();
  let comingUpAt = progressAt;
  let services = await read();
  let previous = services;
  let outage: unknown;
  while (true) {
    const now = clock.steady();
    show(services);
    if (services.every(({ state }) => state === "ready")) return { result: "ready", services };
    if (progress.hasAdvanced(services)) progressAt = now;
    if (services.some(isComingUp)) comingUpAt = now;

    // A task that still runs may be the one that recovers, so only a further failure ends the wait.
    const failsAgain = ({ id, failedTask }: NamedVerdict) =>
      failedTask === undefined || previous.find((service) => service.id === id)?.failedTask !== failedTask;
    const isPatient = now - comingUpAt < CRASH_PATIENCE_MS;
    const failed = services.filter(({ state }) => state === "failed");
    const hasFailed = failed.some((service) => !mayRecover(service) || (!isPatient && failsAgain(service)));
    if (hasFailed && !outage) return { result: "failed", services };

    const limitMs = timeoutMs ?? DEFAULT_WAIT_MS + Math.max(...services.map(({ delayMs }) => delayMs));
    if (limitMs > 0 && now - progressAt >= limitMs) {
      if (outage) throw outage;
      return { result: failed.length > 0 ? "failed" : "timeout", services };
    }

    await sleep(clock, POLL_MS, signal);
    previous = services;
    try {
      services = await read();
      outage = undefined;
    } catch (error) {
      // A release continues through an election or a restart of the manager.
      if (error instanceof SkeinError && error.code === "notFound") throw error;
      outage = error;
    }
  }
}
