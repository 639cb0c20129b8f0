/** Cooperative scheduling: long-running work yields to the event loop every few milliseconds. */
const SLICE_MS = 8;

/**
 * Returns a function to await frequently. It yields only when the time slice is used up, and then throws if `signal`
 * has aborted. Jobs that share a yielder pause together; otherwise each would use a whole slice before the event loop
 * could run.
 */
export function createYielder(signal?: AbortSignal): () => Promise<void> | undefined {
  let began = performance.now();
  let pause: Promise<void> | undefined;
  return () => {
    if (pause || performance.now() - began < SLICE_MS) return pause;
    pause = new Promise((resolve, reject) => {
      setImmediate(() => {
        pause = undefined;
        began = performance.now();
        if (signal?.aborted) reject(signal.reason);
        else resolve();
      });
    });
    return pause;
  };
}

/**
 * Returns a function that resumes each caller in its own event-loop iteration, in FIFO order. Without it, a burst of
 * jobs that each compute for a few milliseconds would all run before any I/O is handled.
 */
export function createTickQueue(): () => Promise<void> {
  let last = Promise.resolve();
  return () => {
    last = last.then(() => new Promise((resolve) => setImmediate(resolve)));
    return last;
  };
}
