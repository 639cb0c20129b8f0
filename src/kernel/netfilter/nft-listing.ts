/**
 * Recognizes inconsistent listings of sets. Pure.
 *
 * The kernel dumps a set in several messages, and resumes by skipping as many elements as it has sent (`nft_rhash_walk`).
 * A set without a `size` is a hash table that a worker resizes and reorders some time after the transaction that filled it.
 * A dump at that moment is torn: it repeats some elements in place of others. The generation is unchanged, so libnftables
 * does not notice. Sets that packets fill always have a `size`, and repeat an element if one is inserted ahead of it.
 */

interface ListedSet {
  readonly size?: number;
  elem?: unknown[];
}

const setsIn = (listing: readonly unknown[]): ListedSet[] =>
  (listing as readonly { set?: ListedSet; map?: ListedSet }[]).flatMap(({ set, map }) => set ?? map ?? []);

/** Extracts an element's key. nft lists a map's element as a pair, and wraps a key that has a counter or a timeout. */
function keyOf(element: unknown): string {
  const key = (Array.isArray(element) ? element[0] : element) as { elem?: { val: unknown } };
  return JSON.stringify(key.elem?.val ?? key);
}

const hasRepeats = (keys: readonly string[]): boolean => new Set(keys).size < keys.length;

/** Whether a JSON listing has a set that was resized while it was dumped. */
export const isTorn = (listing: readonly unknown[]): boolean =>
  setsIn(listing).some(({ size, elem = [] }) => size === undefined && hasRepeats(elem.map(keyOf)));

/** Like `isTorn`, for a listing in nft's text format. */
export const isTornText = (listing: string): boolean =>
  (listing.match(/^\t(?:set|map) [\s\S]*?^\t\}$/gm) ?? []).some(
    (set) =>
      !/^\t\tsize /m.test(set) && hasRepeats(/^\t\telements = \{ ([^}]*) \}/m.exec(set)?.[1]?.split(/,\s+/) ?? []),
  );

/** Keeps the last of each repeated element, so that no counter is added twice. */
export function dropRepeats(listing: readonly unknown[]): void {
  for (const set of setsIn(listing)) {
    set.elem &&= [...new Map(set.elem.map((element) => [keyOf(element), element])).values()];
  }
}
