/** Formats sizes. The web console uses this file too. */
const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Expresses a size in the largest unit that it fills, or, if `isExact`, that divides it. */
export function inLargestUnit(bytes: number, isExact = false): { value: number; unit: string } {
  const fits = (power: number) => bytes >= 1024 ** power && (!isExact || bytes % 1024 ** power === 0);
  const power = Math.max(
    0,
    units.findLastIndex((_, index) => fits(index)),
  );
  return { value: bytes / 1024 ** power, unit: units[power] ?? "B" };
}

/** Formats a number of bytes with up to four significant digits, as "1.5 GiB". */
export function formatSize(bytes: number | bigint): string {
  const { value, unit } = inLargestUnit(Number(bytes));
  return `${Number(value.toPrecision(4))} ${unit}`;
}
