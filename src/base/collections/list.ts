/** Long lists. None is spread into a call: its entries would go onto the stack, which ends at some 120,000. */

export function pushAll<T>(list: T[], more: Iterable<T>): void {
  for (const one of more) list.push(one);
}

export function maxOf(numbers: Iterable<number>, least = Number.NEGATIVE_INFINITY): number {
  let max = least;
  for (const one of numbers) max = Math.max(max, one);
  return max;
}

export function minOf(numbers: Iterable<number>, most = Number.POSITIVE_INFINITY): number {
  let min = most;
  for (const one of numbers) min = Math.min(min, one);
  return min;
}

/** How many entries two lists begin with alike. */
export function commonStart<T>(from: readonly T[], to: readonly T[]): number {
  let n = 0;
  while (n < from.length && n < to.length && from[n] === to[n]) n++;
  return n;
}

/** How many they end with alike. */
export function commonEnd<T>(from: readonly T[], to: readonly T[]): number {
  let n = 0;
  while (n < from.length && n < to.length && from[from.length - 1 - n] === to[to.length - 1 - n]) n++;
  return n;
}

export const sameList = <T>(a: readonly T[], b: readonly T[]): boolean =>
  a === b || (a.length === b.length && commonStart(a, b) === a.length);

export interface ListChanges<T> {
  readonly gone: readonly T[];
  readonly came: readonly T[];
}

/**
 * What makes one list of another: `now` is `before` without `gone`, and then `came`. Entries count by identity. Both are short where
 * entries go anywhere and come at the end, as those of a map do; what follows one that came in the middle is in both.
 */
export function changesBetween<T>(before: readonly T[], now: readonly T[]): ListChanges<T> {
  if (before === now) return { gone: [], came: [] };
  const gone: T[] = [];
  let kept = 0;
  for (const one of before) {
    if (one === now[kept]) kept++;
    else gone.push(one);
  }
  return { gone, came: now.slice(kept) };
}
