/** The `Clock` interface, its implementation on Node's timers, and the sleeps and timeouts that are built on it. */
import { sharedTimer } from "./shared-timer.ts";

/** An injectable clock, so that tests can simulate an hour in a second. */
export interface Clock {
  /**
   * Wall time in milliseconds since the epoch, for timestamps and validity periods. It can jump in either direction,
   * even by hours.
   */
  now(): number;
  /** Monotonic time in milliseconds from an arbitrary origin, for durations and timeouts. */
  steady(): number;
  /** Calls `fn` once after `ms`; the returned function cancels. */
  after(ms: number, fn: () => void): () => void;
  /** Calls `fn` every `ms`; the returned function cancels. */
  every(ms: number, fn: () => void): () => void;
  /** The source of backoff jitter, from 0 to 1. Simulated clocks omit it and so stay deterministic. */
  readonly random?: () => number;
}

const steady = () => performance.timeOrigin + performance.now();

/** The longest delay of a Node.js timer, 24.8 days. Node.js replaces a longer delay with 1 ms. */
const MAX_TIMER_MS = 2 ** 31 - 1;

function after(ms: number, fn: () => void): () => void {
  let timer: NodeJS.Timeout;
  const wait = (left: number) => {
    timer = left > MAX_TIMER_MS ? setTimeout(wait, MAX_TIMER_MS, left - MAX_TIMER_MS) : setTimeout(fn, left);
  };
  wait(ms);
  return () => clearTimeout(timer);
}

function ownTimer(ms: number, fn: () => void): () => void {
  if (ms > MAX_TIMER_MS) {
    const tick = () => {
      cancel = after(ms, tick);
      fn();
    };
    let cancel = after(ms, tick);
    return () => cancel();
  }
  const timer = setInterval(fn, ms);
  return () => clearInterval(timer);
}

const TICK_MS = 500;
const everyTick = sharedTimer({ tickMs: TICK_MS, steady, every: ownTimer });

/**
 * The system clock. A pending timer keeps the process alive. Periods that are multiples of half a second share one timer,
 * so their first call may be a quarter of a second early or late.
 */
export const systemClock: Clock = {
  now: () => Date.now(),
  random: Math.random,
  steady,
  after,
  every: (ms, fn) => (ms > 0 && ms % TICK_MS === 0 ? everyTick : ownTimer)(ms, fn),
};

/** Waits `ms`; rejects with the signal's reason when aborted first. */
export function sleep(clock: Clock, ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal?.aborted) {
      reject(signal.reason);
      return;
    }
    const onAbort = () => {
      cancel();
      reject(signal?.reason);
    };
    const cancel = clock.after(ms, () => {
      signal?.removeEventListener("abort", onAbort);
      resolve();
    });
    signal?.addEventListener("abort", onAbort, { once: true });
  });
}

/**
 * Like `sleep`, but returns early once `holds` is false. `holds` is checked initially and on every change; `onChange`
 * returns a function that unsubscribes.
 */
export async function sleepWhile(
  clock: Clock,
  ms: number,
  holds: () => boolean,
  onChange: (listener: () => void) => () => void,
  signal?: AbortSignal,
): Promise<void> {
  if (!holds()) return;
  const over = new AbortController();
  const stopListening = onChange(() => holds() || over.abort());
  try {
    await sleep(clock, ms, signal ? AbortSignal.any([signal, over.signal]) : over.signal);
  } catch (error) {
    if (!over.signal.aborted) throw error;
  } finally {
    stopListening();
  }
}

/** Returns a signal that aborts after `ms`, with the message of Go's context.WithTimeout, or when `outer` aborts. */
export function timeLimit(
  clock: Clock,
  ms: number,
  outer?: AbortSignal,
): Disposable & { readonly signal: AbortSignal } {
  const timer = new AbortController();
  const done = new AbortController();
  sleep(clock, ms, done.signal).then(
    () => timer.abort(new Error("context deadline exceeded")),
    () => {},
  );
  return {
    signal: outer ? AbortSignal.any([timer.signal, outer]) : timer.signal,
    [Symbol.dispose]: () => done.abort(),
  };
}
