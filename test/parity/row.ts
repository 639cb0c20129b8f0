/**
 * A row: a promise, the shell that puts it to the test, and the answer that keeps it: the last line that the last step
 * prints. `$data` is where the engine keeps its files, `$runs` where it runs, `$config` what it reads at its start, `$second`
 * the words that start another engine on the same files, `$nobody` those that run a command as a user without rights.
 */
export interface Stop {
  /** Run while the engine is down. */
  readonly down: string;
  /** The engine is killed, not stopped. */
  readonly killed?: boolean;
  /** Its files are moved, and it is told where they are. */
  readonly moved?: boolean;
  /** What puts right what keeps the engine from starting. */
  readonly mend?: string;
}

export interface Row {
  readonly what: string;
  /** Skein's answer. */
  readonly right: string;
  readonly steps: readonly (string | Stop)[];
  /** Clears away what the row made outside the engine. */
  readonly tidy?: string;
}
