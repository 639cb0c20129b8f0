/**
 * Logs rejected calls with caller, method and reason, rate-limited to one line per ten seconds for each status code.
 */
import type { Clock } from "../../../../base/time/clock.ts";
import { status } from "../../../../base/grpc/grpc.ts";
import type { CallContext, Failure } from "../../../../base/grpc/grpc-server.ts";
import type { Logger } from "../../../../base/log.ts";
import type { Identity } from "../../../ca/certificates.ts";
import { RateLimitedWarning } from "../../common/unauthenticated-limits.ts";

/** Codes that well-behaved nodes get during a leader change (NOT_FOUND, ABORTED, UNAVAILABLE, …) are not logged. */
const kinds = {
  [status.PERMISSION_DENIED]: "refused a call: permission denied",
  [status.INVALID_ARGUMENT]: "refused a call: invalid argument",
  [status.INTERNAL]: "refused a call: malformed message",
  [status.RESOURCE_EXHAUSTED]: "refused a call: resource limit exceeded",
  [status.UNKNOWN]: "a call failed",
} as const;

/** A reason may quote what the caller sent. */
const MAX_REASON = 200;

/** Stops logging when `closing` is aborted. */
export function refusalLog(
  log: Logger,
  clock: Clock,
  closing: AbortSignal,
  callerOf: (context: CallContext) => Identity | undefined,
): (failure: Failure) => void {
  const warnings = new Map(
    Object.entries(kinds).map(([code, message]) => [Number(code), new RateLimitedWarning(log, clock, message)]),
  );
  const close = () => {
    for (const warning of warnings.values()) warning.close();
  };
  closing.addEventListener("abort", close, { once: true });
  return ({ code, context, error, path }) => {
    const warning = warnings.get(code);
    if (!warning) return;
    // Log the original error, since the caller gets no details of an unknown one.
    const reason = (error instanceof Error ? error.message : String(error)).slice(0, MAX_REASON);
    warning.warn({
      method: path.slice(path.lastIndexOf(".") + 1),
      peer: context.peer,
      node: callerOf(context)?.cn,
      reason,
    });
  };
}
