/**
 * A missed deadline is the only failure after which `test/run.ts` reruns a file: a machine that stalls can cause one.
 * It cannot cause a wrong value or a lost request, so those are final.
 */

/** The error for a wait that timed out. Only its message reaches the runner. */
export const missedDeadline = (limitMs: number, what: string, options?: ErrorOptions): Error =>
  new Error(`not within ${limitMs} ms: ${what}`, options);

export function assertWithin(limitMs: number, tookMs: number, what: string): void {
  if (tookMs > limitMs) throw missedDeadline(limitMs, `${what} took ${Math.round(tookMs)} ms`);
}

const timeouts = [
  /^not within \d+ m?s: /,
  // Playwright, waiting for the page.
  /^[\w.]+: Timeout \d+ms exceeded/,
];

/** `error` is the `details.error` of a `test:fail` event of node:test. */
export function isMissedDeadline(error: Error & { readonly failureType?: string }): boolean {
  if (error.failureType === "testTimeoutFailure") return true;
  const { message } = error.cause instanceof Error ? error.cause : error;
  return timeouts.some((pattern) => pattern.test(message));
}
