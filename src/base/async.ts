/** Small tools for asynchronous code. */
import { pushAll } from "./collections/list.ts";

/** A promise with its handles outside. */
export interface Deferred<T> {
  readonly promise: Promise<T>;
  resolve(value: T): void;
  reject(reason: unknown): void;
}

export function deferred<T>(): Deferred<T> {
  return Promise.withResolvers<T>();
}

/** Rejects with the signal's reason when it aborts first; the promise itself is not cancelled. */
export async function orAbort<T>(promise: Promise<T>, signal: AbortSignal): Promise<T> {
  signal.throwIfAborted();
  const { promise: aborted, reject } = Promise.withResolvers<never>();
  const onAbort = () => reject(signal.reason);
  signal.addEventListener("abort", onAbort, { once: true });
  promise.catch(() => {});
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

/** For a job that costs the same for many items as for one: those that come while it is at work are its next batch. */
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

/** So many jobs at a time as `limit` gives when one ends or comes; the others wait in their order. */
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

interface Turns {
  run<T>(job: () => Promise<T>): Promise<T>;
}

/** Turns of their own for each key, forgotten when idle. */
class Keyed {
  readonly #make: () => Turns;
  readonly #keys = new Map<string, { turns: Turns; users: number }>();

  constructor(make: () => Turns) {
    this.#make = make;
  }

  async run<T>(key: string, job: () => Promise<T> | T): Promise<T> {
    const entry = this.#keys.get(key) ?? { turns: this.#make(), users: 0 };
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

  /** Whether somebody waits for the one who holds this key. */
  isAwaited(key: string): boolean {
    return this.users(key) > 1;
  }
}

/** So many jobs at a time for each key. */
export class KeyedSemaphore extends Keyed {
  readonly #limit: number;

  constructor(limit: number) {
    super(() => new Semaphore(() => limit));
    this.#limit = limit;
  }

  /** Takes all slots of the key: after the jobs that came before, and before those that come later. */
  async alone<T>(key: string, job: () => Promise<T>): Promise<T> {
    const [all, done] = [deferred<void>(), deferred<void>()];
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

/** Does `job` for each item, `width` at a time; the first error ends it. */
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

/** Listeners of one kind of event. A listener that throws does not hurt the others. */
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
 * A queue read with `for await`. Ends after `end()` when drained, throws after `fail()`.
 * `limit` bounds what a slow reader may leave unread; past it the queue fails.
 */
export class AsyncQueue<T> implements AsyncIterable<T> {
  #items: T[] = [];
  #wake: Deferred<void> | undefined;
  #ended = false;
  #error: unknown;
  #limit: number;

  constructor(limit = Number.POSITIVE_INFINITY) {
    this.#limit = limit;
  }

  /** How many wait for the reader. */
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
        this.#wake = deferred();
        await this.#wake.promise;
        this.#wake = undefined;
      }
    }
  }
}
