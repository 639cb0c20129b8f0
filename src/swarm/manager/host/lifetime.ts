/** How a manager ends: it is closed once, and its parts stop in the reverse order of their start. */
import { deferred } from "../../../base/async.ts";
import { unavailable } from "../../../base/errors.ts";

export class ManagerLifetime {
  readonly #undo = new AsyncDisposableStack();
  readonly #closing = new AbortController();
  readonly #failed = deferred<never>();
  #closed: Promise<void> | undefined;

  constructor() {
    this.#failed.promise.catch(() => {});
  }

  get closing(): AbortSignal {
    return this.#closing.signal;
  }

  get failed(): Promise<never> {
    return this.#failed.promise;
  }

  /** Ignored while the manager is closing, which makes work in progress fail. */
  fail(error: unknown): void {
    if (!this.closing.aborted) this.#failed.reject(error);
  }

  /** Throws once the parts are being stopped. */
  defer(stop: () => void | Promise<void>): void {
    this.#undo.defer(stop);
  }

  /** `handOver` runs while all parts still work. */
  close(handOver: () => Promise<void>): Promise<void> {
    this.#closed ??= (async () => {
      this.#closing.abort(unavailable("the manager is stopping"));
      await handOver();
      await this.#undo.disposeAsync();
    })();
    return this.#closed;
  }
}
