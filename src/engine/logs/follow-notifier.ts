/** What who follows a log waits for: more of it, or the end of the process whose output it is. */
import { Emitter } from "../../base/async.ts";

/** A place in a log: the file by how many were rotated away before it, and bytes into it. */
export interface LogLocation {
  readonly turn: number;
  readonly at: number;
}

/** One run of the process. */
export interface LoggedRun {
  /** Where its last line ends. */
  end?: LogLocation;
}

export class FollowNotifier {
  readonly #changes = new Emitter<void>();
  /** How many files were rotated away. */
  turns = 0;
  run: LoggedRun = {};
  /** How often something was told: who was busy meanwhile sees that there is more. */
  told = 0;

  /** There is more to read. */
  tell(): void {
    this.told++;
    this.#changes.emit();
  }

  /** The process is done, and what it said written up to here. */
  endRun(at: number): void {
    this.run.end = { turn: this.turns, at };
    this.run = {};
    this.tell();
  }

  /** Resolves at the next change, or when the signal aborts. */
  next(signal: AbortSignal): Promise<void> {
    if (signal.aborted) return Promise.resolve();
    return new Promise((resolve) => {
      const done = () => {
        off();
        signal.removeEventListener("abort", done);
        resolve();
      };
      const off = this.#changes.on(done);
      signal.addEventListener("abort", done);
    });
  }
}
