/** Output of the takeover commands: progress lines and problems. */

export interface TakeoverOutput {
  say(line: string): void;
  /** Reports something that went wrong without stopping the conversion. The command then exits with status 1. */
  problem(line: string): void;
}
