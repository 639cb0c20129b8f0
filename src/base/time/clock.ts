/**
 * Time comes from outside, so that a test can run an hour in a second.
 */
export interface Clock {
  /** Wall time, milliseconds since the epoch: for stamps and validities. It may be set, by an hour and in both directions. */
  now(): number;
  /** Milliseconds that only ever go by, from no particular moment: for how long something took or has to wait. */
  steady(): number;
  /** Calls `fn` once after `ms`; the returned function cancels. */
  after(ms: number, fn: () => void): () => void;
  /** Calls `fn` every `ms`; the returned function cancels. */
  every(ms: number, fn: () => void): () => void;
  /** The source of backoff jitter, from 0 to 1. Simulated clocks omit it and so stay deterministic. */
  readonly random?: () => number;
}

/** The machine's clock. A timer that is not cancelled keeps the process alive. */
export const systemClock: Clock = {
  now: () => Date.now(),
  random: Math.random,
  steady: () => performance.timeOrigin + performance.now(),
  after(ms, fn) {
    const timer = setTimeout(fn, ms);
    return () => clearTimeout(timer);
  },
  every(ms, fn) {
    const timer = setInterval(fn, ms);
    return () => clearInterval(timer);
  },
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

/** As `sleep`, but no longer than `holds`, which is asked at once and at every change. `onChange` gives how to stop listening. */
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

/** A signal that ends after `ms` as Go's contexts do, or with `outer`. */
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
