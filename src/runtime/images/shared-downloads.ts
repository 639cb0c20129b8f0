/** Lets concurrent pulls and transfers download a blob once, whichever sources they have. */
import { orAbort } from "../../base/async.ts";
import { type Clock, timeLimit } from "../../base/time/clock.ts";

/** A download is no longer waited for after this long without progress, because the waiter's source may be working. */
const STALL_MS = 15_000;

interface Download {
  readonly ended: Promise<unknown>;
  progressAt: number;
}

export class SharedDownloads {
  readonly #clock: Clock;
  readonly #running = new Map<string, Download>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Runs `download` after the other downloads of this blob. It must do nothing if the blob is stored by then. */
  async run(
    digest: string,
    signal: AbortSignal,
    download: (onProgress: () => void) => Promise<unknown>,
  ): Promise<void> {
    const clock = this.#clock;
    for (let other = this.#running.get(digest); other; other = this.#running.get(digest)) {
      const leftMs = other.progressAt + STALL_MS - clock.steady();
      if (leftMs <= 0) break;
      using limit = timeLimit(clock, leftMs, signal);
      await orAbort(other.ended, limit.signal).catch(() => signal.throwIfAborted());
    }
    const ended = Promise.withResolvers<void>();
    const own = { ended: ended.promise, progressAt: clock.steady() };
    this.#running.set(digest, own);
    try {
      await download(() => {
        own.progressAt = clock.steady();
      });
    } finally {
      if (this.#running.get(digest) === own) this.#running.delete(digest);
      ended.resolve();
    }
  }
}
