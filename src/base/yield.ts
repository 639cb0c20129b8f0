/** Work that must not hold the daemon up: every few milliseconds others get their turn. */
const SLICE_MS = 8;

/**
 * To be awaited often. It costs nothing but when time is up; throws when `signal` has aborted. Several who share one pause
 * together: one after the other would each take a whole slice before anybody else gets a turn.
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
 * For many jobs that come at once and each work some milliseconds without waiting: who awaits it goes on in a turn of its own, in
 * the order in which they came. Else all of them would be done before anybody else is heard.
 */
export function createTickQueue(): () => Promise<void> {
  let last = Promise.resolve();
  return () => {
    last = last.then(() => new Promise((resolve) => setImmediate(resolve)));
    return last;
  };
}
