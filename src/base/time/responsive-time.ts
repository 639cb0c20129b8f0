/**
 * Timeouts that decide whether another process is unresponsive. An ordinary timer also counts the time in which this
 * process was frozen or starved of CPU, and then fires before the response that arrived meanwhile is read.
 */
import type { Clock } from "./clock.ts";

const STEPS = 10;

/** Like `clock.after`, but a stall of any length counts as a tenth of `ms` at most, and pending input is read before `fn` runs. */
export function afterResponsive(clock: Pick<Clock, "after">, ms: number, fn: () => void): () => void {
  let left = STEPS;
  const step = () => {
    // Even a zero delay lets the event loop poll for input first.
    cancel = --left > 0 ? clock.after(ms / STEPS, step) : clock.after(0, fn);
  };
  let cancel = clock.after(ms / STEPS, step);
  return () => cancel();
}

/** Like `timeLimit`, measured by `afterResponsive`. */
export function responsiveLimit(clock: Clock, ms: number): Disposable & { readonly signal: AbortSignal } {
  const limit = new AbortController();
  const cancel = afterResponsive(clock, ms, () => limit.abort(new Error("context deadline exceeded")));
  return { signal: limit.signal, [Symbol.dispose]: cancel };
}
