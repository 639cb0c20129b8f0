/**
 * Asks the console until it answers. What is sent into a dead wire is lost or comes late, and nobody tells a browser when the
 * wire lives again: so it is asked anew all the time, beside what still waits.
 */
const EVERY_MS = 200;
/** A browser sends six requests at a time to one place. */
const AT_ONCE = 4;
/** For the oldest of them, which is the one that is answered where a line is slow. The others make room for new ones. */
const PATIENCE_MS = 10_000;

export const pause = (ms: number) => new Promise<void>((resolve) => setTimeout(resolve, ms));

/** The first answer that comes; undefined when it is not wanted any more. */
export async function answerOf<T>(path: string, isWanted = () => true): Promise<T | undefined> {
  const waiting = new Set<AbortController>();
  const { promise: answered, resolve } = Promise.withResolvers<{ readonly value: T }>();
  const ask = async () => {
    const stop = new AbortController();
    const late = setTimeout(() => stop.abort(), PATIENCE_MS);
    waiting.add(stop);
    try {
      // Of requests that its cache may answer, a browser sends one at a time: all would wait for the one that is lost.
      const response = await fetch(path, { cache: "no-store", signal: stop.signal });
      resolve({ value: await response.json() });
    } catch {
      // The next one is on its way.
    }
    clearTimeout(late);
    waiting.delete(stop);
  };
  let answer: { readonly value: T } | undefined;
  while (!answer && isWanted()) {
    const [, second] = waiting;
    if (waiting.size >= AT_ONCE) second?.abort();
    void ask();
    answer = await Promise.race([answered, pause(EVERY_MS).then(() => undefined)]);
  }
  for (const stop of waiting) stop.abort();
  return answer?.value;
}
