/** Notifies the followers of a log when it grows or its process exits. */
import { Emitter } from "../../base/async.ts";

/** A position in a log: the number of rotations before its file, and the byte offset in that file. */
export interface LogLocation {
  readonly rotation: number;
  readonly at: number;
}

/** One run of the process. */
export interface LoggedRun {
  /** The position after its last line. */
  end?: LogLocation;
}

export class FollowNotifier {
  readonly #changes = new Emitter<void>();
  /** Number of rotations so far. */
  rotations = 0;
  run: LoggedRun = {};
  /** Counts notifications, so that a follower that was busy can detect that it missed one. */
  notifications = 0;

  /** Signals that there is more to read. */
  notify(): void {
    this.notifications++;
    this.#changes.emit();
  }

  /** Marks the end of the current run at offset `at`. */
  endRun(at: number): void {
    this.run.end = { rotation: this.rotations, at };
    this.run = {};
    this.notify();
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
