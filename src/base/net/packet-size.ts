/** The search for the largest packet that a path carries. */

/** The number of sizes that are tried at once. Three rounds find an exact size of up to 1,728 bytes. */
const FANOUT = 11;

/**
 * Returns the largest size that passes, given that `low` passes and `high` fails. A size that passes counts even if the
 * probe of a smaller size was lost.
 */
export async function largestPassing(
  low: number,
  high: number,
  passes: (size: number) => Promise<boolean>,
): Promise<number> {
  if (high - low <= 1) return low;
  const stride = Math.ceil((high - low) / (FANOUT + 1));
  const sizes = Array.from({ length: FANOUT }, (_, at) => low + (at + 1) * stride).filter((size) => size < high);
  const last = (await Promise.all(sizes.map((size) => passes(size)))).lastIndexOf(true);
  return largestPassing(sizes[last] ?? low, sizes[last + 1] ?? high, passes);
}
