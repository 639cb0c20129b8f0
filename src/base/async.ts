/** Concurrency primitives: mutexes, semaphores, batching, an event emitter and a queue. */
import { pushAll } from "./collections/list.ts";

/** Rejects with the signal's reason when it aborts first; the promise itself is not cancelled. */
export async function orAbort<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  promise.catch(() => {});
  signal.throwIfAborted();
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  const onAbort = () => reject(signal.reason);
  signal.addEventListener("abort", onAbort, { once: true });
  try {
    return await Promise.race([promise, aborted]);
  } finally {
    signal.removeEventListener("abort", onAbort);
  }
}

/** Runs jobs one after another; a failed job does not stop the next. */
export class Mutex {
  #tail: Promise<unknown> = Promise.resolve();

  run<T>(job: () => Promise<T> | T): Promise<T> {
    const result = this.#tail.then(job);
    this.#tail = result.catch(() => {});
    return result;
  }
}

/**
 * Batches calls to a job that costs the same for many items as for one. Items that arrive while it runs form its next
 * batch.
 */
export function coalesce<T>(job: (items: T[]) => Promise<void>): (items: readonly T[]) => Promise<void> {
  const turns = new Mutex();
  let next: { readonly items: T[]; readonly done: Promise<void> } | undefined;
  return (more) => {
    if (!next) {
      const items: T[] = [];
      const done = turns.run(() => {
        next = undefined;
        return job(items);
      });
      next = { items, done };
    }
    pushAll(next.items, more);
    return next.done;
  };
}

/**
 * Limits the number of concurrent jobs; the others wait in FIFO order. `limit` is evaluated whenever a job arrives or
 * finishes.
 */
export class Semaphore {
  readonly #limit: () => number;
  readonly #waiting: (() => void)[] = [];
  #busy = 0;

  constructor(limit: () => number) {
    this.#limit = limit;
  }

  async run<T>(job: () => Promise<T>): Promise<T> {
    if (this.#busy >= this.#limit()) await new Promise<void>((resolve) => this.#waiting.push(resolve));
    else this.#busy++;
    try {
      return await job();
    } finally {
      this.#busy--;
      while (this.#waiting.length > 0 && this.#busy < this.#limit()) {
        this.#busy++;
        this.#waiting.shift()?.();
      }
    }
  }
}

interface Limiter {
  run<T>(job: () => Promise<T>): Promise<T>;
}

/** A separate limiter for each key, dropped when it is idle. */
class Keyed {
  readonly #create: () => Limiter;
  readonly #keys = new Map<string, { turns: Limiter; users: number }>();

  constructor(make: () => Limiter) {
    this.#create = make;
  }

  async run<T>(key: string, job: () => Promise<T> | T): Promise<T> {
    const entry = this.#keys.get(key) ?? { turns: this.#create(), users: 0 };
    this.#keys.set(key, entry);
    entry.users++;
    try {
      return await entry.turns.run(async () => await job());
    } finally {
      if (--entry.users === 0) this.#keys.delete(key);
    }
  }

  protected users(key: string): number {
    return this.#keys.get(key)?.users ?? 0;
  }
}

/** One job at a time for each key. */
export class KeyedMutex extends Keyed {
  constructor() {
    super(() => new Mutex());
  }

  /** Whether another job is waiting for the holder of this key. */
  isAwaited(key: string): boolean {
    return this.users(key) > 1;
  }
}

/** Runs at most `limit` concurrent jobs for each key. */
export class KeyedSemaphore extends Keyed {
  readonly #limit: number;

  constructor(limit: number) {
    super(() => new Semaphore(() => limit));
    this.#limit = limit;
  }

  /** Runs a job exclusively by taking all slots of the key: after earlier jobs and before later ones. */
  async runExclusive<T>(key: string, job: () => Promise<T>): Promise<T> {
    const all = Promise.withResolvers<void>();
    const done = Promise.withResolvers<void>();
    let held = 0;
    for (let slot = 0; slot < this.#limit; slot++) {
      void this.run(key, () => {
        if (++held === this.#limit) all.resolve();
        return done.promise;
      });
    }
    await all.promise;
    try {
      return await job();
    } finally {
      done.resolve();
    }
  }
}

/** Runs `job` for each item, `width` at a time. No further item is started after the first error. */
export async function inParallel<T>(
  items: readonly T[],
  width: number,
  job: (item: T, index: number) => Promise<void>,
): Promise<void> {
  const queue = items.entries();
  let failed = false;
  const worker = async () => {
    for (const [index, item] of queue) {
      if (failed) return;
      try {
        await job(item, index);
      } catch (error) {
        failed = true;
        throw error;
      }
    }
  };
  await Promise.all(Array.from({ length: Math.min(width, items.length) }, worker));
}

/** An emitter of one kind of event. A listener that throws does not affect the others. */
export class Emitter<T> {
  #listeners = new Set<(event: T) => void>();
  #onError: (error: unknown) => void;

  constructor(onError: (error: unknown) => void = () => {}) {
    this.#onError = onError;
  }

  /** Adds a listener; the returned function removes it. */
  on(listener: (event: T) => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  emit(event: T): void {
    for (const listener of [...this.#listeners]) {
      try {
        listener(event);
      } catch (error) {
        this.#onError(error);
      }
    }
  }
}

/**
 * A queue that is read with `for await`. Once drained, the iteration finishes if `end()` was called and throws if
 * `fail()` was. The queue fails when more than `limit` items are unread.
 */
export class AsyncQueue<T> implements AsyncIterable<T> {
  #items: T[] = [];
  #wake: PromiseWithResolvers<void> | undefined;
  #ended = false;
  #error: unknown;
  #limit: number;

  constructor(limit = Number.POSITIVE_INFINITY) {
    this.#limit = limit;
  }

  /** The number of unread items. */
  get length(): number {
    return this.#items.length;
  }

  push(item: T): void {
    if (this.#ended) return;
    if (this.#items.length >= this.#limit) {
      this.fail(new Error("queue overflow: its reader is too slow"));
      return;
    }
    this.#items.push(item);
    this.#wake?.resolve();
  }

  end(): void {
    this.#ended = true;
    this.#wake?.resolve();
  }

  fail(error: unknown): void {
    this.#error ??= error;
    this.end();
  }

  async *[Symbol.asyncIterator](): AsyncIterator<T> {
    for (;;) {
      const item = this.#items.shift();
      if (item !== undefined) {
        yield item;
      } else if (this.#ended) {
        if (this.#error !== undefined) throw this.#error;
        return;
      } else {
        this.#wake = Promise.withResolvers();
        await this.#wake.promise;
        this.#wake = undefined;
      }
    }
  }
}
