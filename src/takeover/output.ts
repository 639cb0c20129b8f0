/** Output of the takeover commands: progress lines, problems and readable byte counts. */

export interface TakeoverOutput {
  say(line: string): void;
  /** Reports something that went wrong without stopping the conversion. The command then exits with status 1. */
  problem(line: string): void;
}

export function byteCountText(count: number): string {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, count)) / 3));
  return `${Number((count / 1000 ** power).toPrecision(3))} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}
