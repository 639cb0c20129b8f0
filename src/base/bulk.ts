/**
 * Schedules the work of bulk streams: container output, logs, archives and image layers. However many there are, they
 * share one time slice per event-loop iteration, so requests and timers wait for one slice at most. An idle loop iterates
 * immediately, and the streams then get nearly all of its time.
 *
 * Within the slice, the stream that has used the least time runs first (start-time fair queueing). A stream that has to
 * wait does not read, which slows its sender.
 */

/** The slice is half as long as the rest of the iteration, within these bounds, so that a busy loop does not starve streams. */
const MIN_SLICE_MS = 1;
const MAX_SLICE_MS = 20;
/** A longer turn was probably interrupted by the kernel or the garbage collector, which is not the stream's fault. */
const MAX_CHARGE_MS = 8;
const MAX_TURNS_PER_SLICE = 256;

/** A stream awaits its yielder before each small piece of work. Returns undefined while the stream's turn lasts. */
export type BulkYielder = () => Promise<void> | undefined;

interface Stream {
  /** Virtual time: the milliseconds that the stream has used. */
  used: number;
  next: PromiseWithResolvers<void> | undefined;
}

export class BulkScheduler {
  readonly #now: () => number;
  /** Ordered by `used`. */
  readonly #waiting: Stream[] = [];
  /** The virtual time of the latest turn. A stream that was idle resumes here, and so saves up no credit. */
  #virtualTime = 0;
  #running: { readonly stream: Stream; readonly since: number } | undefined;
  #isScheduled = false;
  #deadline = 0;

  constructor(now: () => number = () => performance.now()) {
    this.#now = now;
  }

  /** Adds a stream. Its yielder rejects at the next turn after `signal` has aborted. */
  yielder(signal?: AbortSignal): BulkYielder {
    const stream: Stream = { used: 0, next: undefined };
    return () => {
      if (this.#running?.stream === stream && this.#now() < this.#deadline) return undefined;
      const turn = stream.next?.promise ?? this.#enqueue(stream);
      return signal ? turn.then(() => signal.throwIfAborted()) : turn;
    };
  }

  #enqueue(stream: Stream): Promise<void> {
    if (this.#running?.stream === stream) this.#endTurn();
    stream.used = Math.max(stream.used, this.#virtualTime);
    stream.next = Promise.withResolvers();
    this.#waiting.splice(this.#waiting.findLastIndex(({ used }) => used <= stream.used) + 1, 0, stream);
    if (!this.#isScheduled) this.#scheduleSlice();
    return stream.next.promise;
  }

  /**
   * Each turn has an immediate of its own. Node runs all promise reactions between two immediates, so the time between
   * them is everything that the turn has caused, however many generators and streams its data has passed.
   */
  #scheduleSlice(): void {
    this.#isScheduled = true;
    const scheduledAt = this.#now();
    setImmediate(() => {
      const now = this.#now();
      this.#deadline = now + Math.min(MAX_SLICE_MS, Math.max(MIN_SLICE_MS, (now - scheduledAt) / 2));
      this.#beginTurn();
    });
    for (let turn = 1; turn < Math.min(this.#waiting.length, MAX_TURNS_PER_SLICE); turn++) {
      setImmediate(() => {
        this.#endTurn();
        if (this.#now() < this.#deadline) this.#beginTurn();
      });
    }
    setImmediate(() => {
      this.#endTurn();
      this.#isScheduled = false;
      if (this.#waiting.length > 0) this.#scheduleSlice();
    });
  }

  #beginTurn(): void {
    const stream = this.#waiting.shift();
    if (!stream) return;
    this.#virtualTime = stream.used;
    this.#running = { stream, since: this.#now() };
    stream.next?.resolve();
    stream.next = undefined;
  }

  #endTurn(): void {
    if (!this.#running) return;
    this.#running.stream.used += Math.min(MAX_CHARGE_MS, this.#now() - this.#running.since);
    this.#running = undefined;
  }
}

const scheduler = new BulkScheduler();

/** Returns the yielder for one stream of this process. */
export const createBulkYielder = (signal?: AbortSignal): BulkYielder => scheduler.yielder(signal);

/**
 * Passes the items on as a bulk stream. The time that the consumer spends on an item, up to its next I/O, is charged to
 * the stream too.
 */
export async function* paced<T>(source: AsyncIterable<T>): AsyncGenerator<T> {
  const maybeYield = createBulkYielder();
  for await (const item of source) {
    await maybeYield();
    yield item;
  }
}
