/**
 * Polls the server with hedged requests until it responds. Requests sent during an outage are lost or delayed, and a
 * browser is not notified when the network recovers. So new requests start while earlier ones are still pending.
 */
const INTERVAL_MS = 200;
/** Stays below a browser's limit of six connections per host. */
const MAX_IN_FLIGHT = 4;
/**
 * The timeout of the oldest request, which is the one that succeeds on a slow link. Newer ones are aborted to free
 * slots.
 */
const TIMEOUT_MS = 10_000;

export const pause = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

/** Returns the first response, or undefined once `isNeeded` returns false. */
export async function fetchWithRetry<T>(path: string, isNeeded = () => true): Promise<T | undefined> {
  const waiting = new Set<AbortController>();
  const { promise: responded, resolve } = Promise.withResolvers<{ readonly value: T }>();
  const attempt = async () => {
    const stop = new AbortController();
    const timer = setTimeout(() => stop.abort(), TIMEOUT_MS);
    waiting.add(stop);
    try {
      // Bypass the cache: browsers serialize cacheable requests for one URL, so all would wait for a lost one.
      const response = await fetch(path, { cache: "no-store", signal: stop.signal });
      resolve({ value: await response.json() });
    } catch {
      // Ignore the error; the next request is already scheduled.
    }
    clearTimeout(timer);
    waiting.delete(stop);
  };
  let result: { readonly value: T } | undefined;
  while (!result && isNeeded()) {
    const [, second] = waiting;
    if (waiting.size >= MAX_IN_FLIGHT) second?.abort();
    void attempt();
    result = await Promise.race([responded, pause(INTERVAL_MS).then(() => undefined)]);
  }
  for (const stop of waiting) stop.abort();
  return result?.value;
}
