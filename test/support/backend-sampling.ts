/** Balancers choose at random: twelve connections all reach the same of two tasks once in 2,048 times, forty never. */

/** The different answers to twelve questions, or to as many more as it takes to hear `wanted` of them; sorted. */
export async function answersOf(wanted: number, ask: () => Promise<string>): Promise<string[]> {
  const seen = new Set<string>();
  for (let asked = 0; asked < (seen.size < wanted ? 40 : 12); asked++) seen.add(await ask());
  return [...seen].sort();
}
