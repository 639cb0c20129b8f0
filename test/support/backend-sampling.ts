/**
 * Sampling of random load balancers. With two tasks, 12 connections all reach the same one once in 2,048 runs; 40
 * practically never do.
 */

/** Returns the sorted distinct responses to 12 requests, or to more if that is needed to see `expected` distinct ones. */
export async function answersOf(expected: number, ask: () => Promise<string>): Promise<string[]> {
  const seen = new Set<string>();
  for (let asked = 0; asked < (seen.size < expected ? 40 : 12); asked++) seen.add(await ask());
  return [...seen].sort();
}
