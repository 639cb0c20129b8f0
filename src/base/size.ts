const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Formats a number of bytes with up to four significant digits, as "1.5 GiB". */
export function formatSize(bytes: number | bigint): string {
  const power = Math.min(Math.floor(Math.log2(Math.max(1, Number(bytes))) / 10), units.length - 1);
  return `${Number((Number(bytes) / 1024 ** power).toPrecision(4))} ${units[power]}`;
}
