/** Retries of registry requests: which failures are transient, and how long to wait. */
import { type Clock, sleep } from "../../base/time/clock.ts";
import { errnoOf } from "../../base/errors.ts";
import type { Response } from "./http.ts";

export interface RetryPolicy {
  /** One retry after each of these delays. */
  readonly delaysMs: readonly number[];
  /** No retry is scheduled once the attempts and delays have taken this long. */
  readonly deadlineMs: number;
}

export const noRetries: RetryPolicy = { delaysMs: [], deadlineMs: 0 };

/** Long enough for a registry to restart, short enough to report a wrong port soon. A connect timeout is retried once. */
export const requestRetries: RetryPolicy = { delaysMs: [250, 750, 1_500, 2_500], deadlineMs: 55_000 };

/** Waits as long as Docker does between `attempts` downloads of a layer: 5 s, 10 s, 15 s and so on. */
export function layerRetries(attempts: number): RetryPolicy {
  const later = Array.from({ length: Math.max(0, attempts - 2) }, (_, index) => (index + 2) * 5_000);
  return { delaysMs: [...requestRetries.delaysMs, ...later], deadlineMs: attempts * 60_000 };
}

/** A longer `Retry-After`, such as the hours of Docker Hub's rate limit, is reported instead of waited for. */
const MAX_RETRY_AFTER_MS = 60_000;

/** The errors that are worth a retry. An unknown host name or an untrusted certificate is permanent. */
const transientCodes = new Set([
  "ECONNREFUSED",
  "ECONNRESET",
  "EPIPE",
  "ETIMEDOUT",
  "EHOSTUNREACH",
  "ENETUNREACH",
  "EAI_AGAIN",
]);

/** The `cause` of an error whose request may succeed after `waitMs`. */
class Transient extends Error {
  readonly waitMs: number;

  constructor(waitMs: number) {
    super("transient failure");
    this.waitMs = waitMs;
  }
}

/** Options for an error that is transient if `waitMs` is defined. */
export const transientAfter = (waitMs: number | undefined): ErrorOptions =>
  waitMs === undefined ? {} : { cause: new Transient(waitMs) };

/**
 * Converts the `Retry-After` header, seconds or a date, to a delay. A date is compared with the response's `Date`
 * header, because the server's clock may differ from ours.
 */
export function retryAfterMs({ headers }: Pick<Response, "headers">): number | undefined {
  const text = headers["retry-after"]?.trim() ?? "";
  if (/^\d+$/.test(text)) return Number(text) * 1_000;
  const until = /^[A-Z][a-z]{2}/.test(text) ? Date.parse(text) : Number.NaN;
  if (Number.isNaN(until)) return undefined;
  return Math.max(0, until - (Date.parse(headers.date ?? "") || Date.now()));
}

/** The minimum wait before a request with this response is retried; undefined if the response is final. */
export function waitAfterResponse(response: Pick<Response, "status" | "headers">): number | undefined {
  if (![408, 429, 500, 502, 503, 504].includes(response.status)) return undefined;
  const requested = retryAfterMs(response) ?? 0;
  return requested > MAX_RETRY_AFTER_MS ? undefined : requested;
}

/** Like `waitAfterResponse`, for a thrown error. */
export function waitAfterError(error: unknown): number | undefined {
  if (error instanceof Error && error.cause instanceof Transient) return error.cause.waitMs;
  return transientCodes.has(errnoOf(error) ?? "") ? 0 : undefined;
}

export interface RetryOptions {
  readonly policy: RetryPolicy;
  readonly clock: Clock;
  readonly signal?: AbortSignal | undefined;
  readonly onRetry?: ((delayMs: number) => void) | undefined;
}

/** Runs `job` until it succeeds, fails permanently or the policy is exhausted; the last error is thrown. */
export async function retry<T>(job: () => Promise<T>, { policy, clock, signal, onRetry }: RetryOptions): Promise<T> {
  const deadline = clock.steady() + policy.deadlineMs;
  for (let attempt = 0; ; attempt++) {
    try {
      return await job();
    } catch (error) {
      const wait = waitAfterError(error);
      const backoff = policy.delaysMs[attempt];
      if (wait === undefined || backoff === undefined || clock.steady() >= deadline) throw error;
      const delayMs = Math.max(wait, backoff);
      onRetry?.(delayMs);
      await sleep(clock, delayMs, signal);
    }
  }
}

/** Retries a request after transient errors and responses. The last response is returned whatever its status. */
export async function retryRequest(request: () => Promise<Response>, options: RetryOptions): Promise<Response> {
  let failed: Response | undefined;
  try {
    return await retry(
      async () => {
        const response = await request();
        const wait = waitAfterResponse(response);
        if (wait === undefined) return response;
        failed = response;
        throw new Error(`status ${response.status}`, transientAfter(wait));
      },
      {
        ...options,
        onRetry(delayMs) {
          failed?.body.resume();
          failed = undefined;
          options.onRetry?.(delayMs);
        },
      },
    );
  } catch (error) {
    if (failed) return failed;
    throw error;
  }
}
