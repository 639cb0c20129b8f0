/** Restart policies: decides for each exit whether to restart, with exponential backoff. Pure. */
import { invalid } from "../../../base/errors.ts";
import type { RestartPolicy } from "../../request-schemas.ts";

const FIRST_DELAY = 100;
const MAX_DELAY = 60_000;
/** A run of at least this many milliseconds resets the backoff. */
const GOOD_RUN = 10_000;

export function checkRestartPolicy(policy: RestartPolicy): void {
  switch (policy.Name) {
    case "always":
    case "unless-stopped":
    case "no":
      if (policy.MaximumRetryCount > 0) {
        throw invalid("invalid restart policy: maximum retry count can only be used with 'on-failure'");
      }
      return;
    case "on-failure":
      if (policy.MaximumRetryCount < 0) {
        throw invalid("invalid restart policy: maximum retry count cannot be negative");
      }
      return;
    case "":
      return;
    default:
      throw invalid(
        `invalid restart policy: unknown policy '${policy.Name}'; use one of 'no', 'always', 'on-failure', or 'unless-stopped'`,
      );
  }
}

export interface Exit {
  readonly exitCode: number;
  /** Milliseconds the process ran. */
  readonly ran: number;
  /** Stopped or killed by a user. */
  readonly manually: boolean;
  /** Restarts so far. */
  readonly restarts: number;
  /** The delay before this run, 0 for the first. */
  readonly lastDelay: number;
}

/** Milliseconds until the next start, or undefined if the container stays stopped. */
export function restartDelay(policy: RestartPolicy, exit: Exit): number | undefined {
  if (exit.manually || !restarts(policy, exit)) return undefined;
  if (exit.ran >= GOOD_RUN || exit.lastDelay === 0) return FIRST_DELAY;
  return Math.min(exit.lastDelay * 2, MAX_DELAY);
}

/** Whether the policy restarts the container after this exit. */
export function restarts(policy: RestartPolicy, exit: Pick<Exit, "exitCode" | "restarts">): boolean {
  switch (policy.Name) {
    case "always":
    case "unless-stopped":
      return true;
    case "on-failure":
      return exit.exitCode !== 0 && (policy.MaximumRetryCount === 0 || exit.restarts < policy.MaximumRetryCount);
    default:
      return false;
  }
}

/** Whether a container that does not run is started when the daemon starts. */
export function startsAtBoot(policy: RestartPolicy, wasStarted: boolean, manually: boolean): boolean {
  if (!wasStarted) return false;
  return policy.Name === "always" || (policy.Name === "unless-stopped" && !manually);
}

/**
 * The remaining restart delay in milliseconds after a daemon restart. Clamped, because the clock may have been changed.
 */
export function remainingDelay(delay: number, finishedAt: number, now: number): number {
  return Math.min(Math.max(finishedAt + delay - now, 0), delay);
}
