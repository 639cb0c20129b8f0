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

export const sameList = <T>(a: readonly T[], b: readonly T[]): boolean =>
  a === b || (a.length === b.length && commonStart(a, b) === a.length);
