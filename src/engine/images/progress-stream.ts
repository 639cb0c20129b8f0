import { AsyncQueue } from "../../base/async.ts";

/** Adapts work that reports progress through a callback to an async stream. */
export async function* progressStream<T>(work: (report: (item: T) => void) => Promise<void>): AsyncGenerator<T> {
  const queue = new AsyncQueue<T>();
  work((item) => queue.push(item)).then(
    () => queue.end(),
    (error) => queue.fail(error),
  );
  yield* queue;
}
